//! XML and JSON request bodies: verifies their declared checksums, and normalizes them so that `s3s` can
//! parse them.
//!
//! `s3s` reads a body only after the request is authorized, and acts only once it has the whole body.
//! Unauthorized clients therefore cannot make the server buffer a body, and a body that was corrupted in
//! transit changes nothing.

use std::{
    mem,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::stream;
use http::{Method, Request, Uri};
use lightningstor_sigv4::{Algorithm, Checksum, decode_value};
use s3s::{S3Error, S3ErrorCode, S3Result, dto::StreamingBlob};
use sync_wrapper::SyncStream;

use super::incoming::parse_checksum;
use crate::{
    s3::{XML_BYTES_MAX, normalize::decode_path, payload::Outcome, unsupported},
    storage::digests::compute,
};

/// The object subresources whose PUT body is a document instead of object data.
const OBJECT_SUBRESOURCES: [&str; 4] = ["acl", "legal-hold", "retention", "tagging"];

/// A request's document, available once `s3s` has read it. Carried in the request's extensions.
#[derive(Debug, Clone, Default)]
pub(in crate::s3) struct RequestDocument(Arc<OnceLock<Result<Bytes, DocumentError>>>);

/// The reason why a document was rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::s3) enum DocumentError {
    /// The body could not be read. If payload verification failed, the verifier has the details.
    #[error("the request body is incomplete or exceeds {XML_BYTES_MAX} bytes")]
    Unreadable,
    #[error("the request body does not match its {0:?} checksum")]
    ChecksumMismatch(Algorithm),
    #[error("{} is not implemented", .0.header())]
    UnsupportedChecksum(Algorithm),
    #[error("CDATA is not supported; use escaped text")]
    Cdata,
    #[error("the element {0} is not implemented")]
    UnsupportedElement(String),
}

impl RequestDocument {
    /// If the request has a document, wraps its body so that it is verified and recorded when `s3s` reads it.
    pub(in crate::s3) fn intercept(
        request: &mut Request<s3s::Body>,
        outcome: &Outcome,
    ) -> S3Result<Option<Self>> {
        if !has_document(request) {
            return Ok(None);
        }
        let document = Self::default();
        let declared = declared_checksums(request)?;
        let body = mem::take(request.body_mut());
        let slot = document.clone();
        let outcome = outcome.clone();
        let read = async move {
            let result = read_and_verify(body, &declared, &outcome).await;
            // The body is read only once, so the slot is still empty.
            drop(slot.0.set(result.clone()));
            result
        };
        *request.body_mut() = StreamingBlob::wrap(SyncStream::new(stream::once(read))).into();
        request.extensions_mut().insert(document.clone());
        Ok(Some(document))
    }

    /// The normalized document, or an empty slice if it has not been read successfully.
    pub(super) fn text(&self) -> &[u8] {
        match self.0.get() {
            Some(Ok(text)) => text,
            _ => &[],
        }
    }

    /// The error for a rejected document. `s3s` itself only sees that reading the body failed.
    pub(in crate::s3) fn failure(&self) -> Option<S3Error> {
        let error = self.0.get()?.as_ref().err()?;
        let code = match error {
            DocumentError::Unreadable => S3ErrorCode::MaxMessageLengthExceeded,
            DocumentError::ChecksumMismatch(_) => S3ErrorCode::BadDigest,
            DocumentError::UnsupportedChecksum(_) | DocumentError::UnsupportedElement(_) => {
                S3ErrorCode::NotImplemented
            }
            DocumentError::Cdata => S3ErrorCode::MalformedXML,
        };
        Some(S3Error::with_message(code, error.to_string()))
    }
}

/// Whether the body is a document, decoding the URI as `s3s` does. Any other PUT to an object is an upload or
/// a copy.
fn has_document(request: &Request<s3s::Body>) -> bool {
    match *request.method() {
        Method::POST => true,
        Method::PUT => targets_bucket(request.uri()) || has_parameter(request.uri(), &OBJECT_SUBRESOURCES),
        _ => false,
    }
}

fn has_parameter(uri: &Uri, names: &[&str]) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| {
        let name = decode_value(pair.split('=').next().unwrap_or_default());
        name.is_some_and(|name| names.contains(&&*name))
    })
}

fn targets_bucket(uri: &Uri) -> bool {
    let path = decode_path(uri.path()).unwrap_or_default();
    path.trim_start_matches('/').split_once('/').is_none_or(|(_, key)| key.is_empty())
}

/// The checksums that the request headers declare for the document.
fn declared_checksums(request: &Request<s3s::Body>) -> S3Result<Vec<Checksum>> {
    // In `CompleteMultipartUpload`, the checksum headers describe the object, not the body.
    let is_completion = request.method() == Method::POST && !targets_bucket(request.uri());
    let mut declared = Vec::new();
    for (name, value) in request.headers() {
        let value = value.to_str().unwrap_or_default();
        if name.as_str() == "content-md5" {
            let md5 = Algorithm::Md5.parse(value);
            declared.push(md5.ok_or_else(|| S3Error::new(S3ErrorCode::InvalidDigest))?);
        } else if let Some(algorithm) = Algorithm::of_header(name.as_str()).filter(|_| !is_completion) {
            declared.push(parse_checksum(algorithm, value)?);
        }
    }
    Ok(declared)
}

async fn read_and_verify(
    mut body: s3s::Body,
    declared: &[Checksum],
    outcome: &Outcome,
) -> Result<Bytes, DocumentError> {
    let document =
        body.store_all_limited(XML_BYTES_MAX).await.map_err(|_broken| DocumentError::Unreadable)?;
    let trailers = outcome.received().into_iter().flat_map(|received| &received.checksums);
    for declared in declared.iter().chain(trailers) {
        match compute(declared.algorithm, &document) {
            None => return Err(DocumentError::UnsupportedChecksum(declared.algorithm)),
            Some(value) if value != declared.value => {
                return Err(DocumentError::ChecksumMismatch(declared.algorithm));
            }
            Some(_) => {}
        }
    }
    normalize_document(document)
}

/// Rewrites or rejects XML that `s3s` would misread.
pub(in crate::s3) fn normalize_document(document: Bytes) -> Result<Bytes, DocumentError> {
    let text = std::str::from_utf8(&document).unwrap_or_default();
    // Policies are in JSON.
    if text.trim_start().starts_with('{') {
        return Ok(document);
    }
    // `s3s` skips CDATA, so `<Key>logs/<![CDATA[a]]></Key>` would delete the wrong object.
    if text.contains("<![CDATA[") {
        return Err(DocumentError::Cdata);
    }
    if let Some(name) = unsupported::find_element(text) {
        return Err(DocumentError::UnsupportedElement(name));
    }
    if !text.contains("&#") {
        return Ok(document);
    }
    let mut output = expand_supplementary_references(text).into_bytes();
    // `s3s` checks the body against `Content-Length`, so pad it. Trailing spaces are insignificant in XML.
    output.resize(document.len(), b' ');
    Ok(output.into())
}

/// Expands references to characters beyond U+FFFF, such as `&#128512;`, because `s3s` rejects most of them.
fn expand_supplementary_references(text: &str) -> String {
    let mut parts = text.split("&#");
    let mut output = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let reference =
            part.split_once(';').and_then(|(number, rest)| Some((supplementary_character(number)?, rest)));
        if let Some((character, rest)) = reference {
            output.push(character);
            output.push_str(rest);
        } else {
            output.push_str("&#");
            output.push_str(part);
        }
    }
    output
}

/// The character beyond U+FFFF that a reference names: `128512` or `x1F600` (XML 1.0 §4.1).
fn supplementary_character(number: &str) -> Option<char> {
    let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |digits| (digits, 16));
    let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    char::from_u32(code).filter(|character| *character > '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_supplementary_references_are_expanded() {
        for (text, expected) in [
            ("<Key>a&#128512;&#x1F600;</Key>", "<Key>a\u{1f600}\u{1f600}</Key>"),
            ("&#65536;&#x0010ffff;", "\u{10000}\u{10ffff}"),
            ("&#13;&#xFFFD;&#x26;&amp;#128512;", "&#13;&#xFFFD;&#x26;&amp;#128512;"),
            ("&#1114112;&#xD83D;&#+128512;&#X1F600;&#;", "&#1114112;&#xD83D;&#+128512;&#X1F600;&#;"),
            ("&#128512&#128512;&#", "&#128512\u{1f600}&#"),
        ] {
            assert_eq!(expand_supplementary_references(text), expected);
        }
    }

    #[test]
    fn has_document_excludes_object_data_in_any_uri_encoding() {
        for (method, uri, expected) in [
            ("POST", "/photos?delete", true),
            ("PUT", "/photos", true),
            ("PUT", "/photos/?policy", true),
            ("PUT", "/photos/a?versionId=1&tagging", true),
            ("PUT", "/photos/a?%74agging=", true),
            ("PUT", "/photos/a", false),
            ("PUT", "/photos%2Fa", false),
            ("PUT", "/photos/a?partNumber=1&uploadId=tagging", false),
            ("GET", "/photos?tagging", false),
        ] {
            let request = Request::builder().method(method).uri(uri).body(s3s::Body::empty()).unwrap();
            assert_eq!(has_document(&request), expected, "{method} {uri}");
        }
    }
}
