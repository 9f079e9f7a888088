//! Builds the canonical request, which is independent of how the client encoded the request. See "Create a
//! canonical request" in the AWS guide, including its exceptions for S3.

use crate::{
    AuthError, Request,
    query::Query,
    signed_headers::SignedHeaders,
    uri::{self, Part},
};

/// What a signer does with tabs in header values. Clients disagree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tabs {
    Preserved,
    AsSpaces,
}

/// Returns the canonical request. `payload` is the value of `x-amz-content-sha256`.
pub(crate) fn request(
    request: &Request<'_>,
    query: &Query,
    signed: SignedHeaders<'_>,
    payload: &str,
    tabs: Tabs,
) -> Result<Vec<u8>, AuthError> {
    let path = uri::canonical(request.path, Part::Path)?;
    let path = if path.is_empty() { "/" } else { &path };
    let mut text = Vec::with_capacity(1024);
    for line in [request.method, path, &query.canonical()] {
        text.extend_from_slice(line.as_bytes());
        text.push(b'\n');
    }
    for name in signed.names() {
        text.extend_from_slice(name.as_bytes());
        let mut separator = b':';
        for value in request.values(name) {
            text.push(separator);
            put_value(&mut text, value, tabs);
            separator = b',';
        }
        if separator == b':' {
            return Err(AuthError::Missing { name: name.to_owned() });
        }
        text.push(b'\n');
    }
    for part in ["\n", signed.as_str(), "\n", payload] {
        text.extend_from_slice(part.as_bytes());
    }
    Ok(text)
}

/// Appends a header value with spaces trimmed and runs of spaces collapsed.
fn put_value(text: &mut Vec<u8>, value: &[u8], tabs: Tabs) {
    let is_space = |byte: &u8| *byte == b' ' || (*byte == b'\t' && tabs == Tabs::AsSpaces);
    let tokens = value.split(is_space).filter(|token| !token.is_empty());
    for (index, token) in tokens.enumerate() {
        if index > 0 {
            text.push(b' ');
        }
        text.extend_from_slice(token);
    }
}
