//! The HTTP instance metadata service, compatible with EC2 and OpenStack. Pure.
//!
//! A token is optional, because OpenStack clients send none. If a request has one, it must be valid.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE, RETRY_AFTER},
};

use super::{
    directory::Guest,
    identity::{self, Pages},
    instances::InstanceLookup,
    tokens::Tokens,
};

const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";
const TOKEN_TTL_HEADER: &str = "x-aws-ec2-metadata-token-ttl-seconds";
/// As in EC2.
const TOKEN_TTL_MAX_S: u64 = 21_600;
/// Identifies requests that were relayed by a proxy.
const FORWARDED_FOR_HEADER: &str = "x-forwarded-for";

/// Handles metadata requests.
pub(super) struct Metadata {
    tokens: Tokens,
}

impl Metadata {
    pub(super) fn new(secret: [u8; 32]) -> Self {
        Self { tokens: Tokens::new(secret) }
    }

    /// Returns the response to a guest's request.
    pub(super) fn respond<B>(
        &self,
        (guest, lookup): (&Guest, &InstanceLookup),
        request: &Request<B>,
        unix_s: u64,
    ) -> Response<Bytes> {
        let path = request.uri().path();
        match *request.method() {
            Method::PUT if normalize_path(path) == "latest/api/token" => {
                self.issue_token(guest, request, unix_s)
            }
            Method::GET | Method::HEAD => {
                let token = request.headers().get(TOKEN_HEADER).map(HeaderValue::to_str);
                let is_valid = |token: &str| self.tokens.is_valid(token, guest.port, unix_s);
                if token.is_some_and(|token| !token.is_ok_and(is_valid)) {
                    return response(StatusCode::UNAUTHORIZED, "the token is invalid or has expired\n");
                }
                let pages = identity::pages(guest, lookup);
                page_response(&pages, lookup, &normalize_path(path))
            }
            _ => {
                let mut rejection = response(StatusCode::METHOD_NOT_ALLOWED, "");
                rejection.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
                rejection
            }
        }
    }

    fn issue_token<B>(&self, guest: &Guest, request: &Request<B>, unix_s: u64) -> Response<Bytes> {
        if request.headers().contains_key(FORWARDED_FOR_HEADER) {
            return response(StatusCode::FORBIDDEN, "tokens are not issued to forwarded requests\n");
        }
        let ttl = request.headers().get(TOKEN_TTL_HEADER);
        let ttl_s: Option<u64> = ttl.and_then(|ttl| ttl.to_str().ok()?.parse().ok());
        match ttl_s.filter(|ttl_s| (1..=TOKEN_TTL_MAX_S).contains(ttl_s)) {
            Some(ttl_s) => {
                let mut token_response =
                    response(StatusCode::OK, self.tokens.issue(guest.port, unix_s.saturating_add(ttl_s)));
                token_response.headers_mut().insert(TOKEN_TTL_HEADER, ttl_s.into());
                token_response
            }
            None => response(
                StatusCode::BAD_REQUEST,
                format!("{TOKEN_TTL_HEADER}: expected 1 to {TOKEN_TTL_MAX_S}\n"),
            ),
        }
    }
}

/// Responds with a page or a directory listing.
fn page_response(pages: &Pages, lookup: &InstanceLookup, path: &str) -> Response<Bytes> {
    let content = pages.get(path).cloned();
    if content.is_none()
        && matches!(lookup, InstanceLookup::Unavailable)
        && !is_complete_without_instance(path)
    {
        let mut unavailable =
            response(StatusCode::SERVICE_UNAVAILABLE, "metadata is temporarily unavailable; try again\n");
        unavailable.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        return unavailable;
    }
    let Some(text) = content.or_else(|| list_dir(pages, path).map(Bytes::from)) else {
        return response(StatusCode::NOT_FOUND, "not found\n");
    };
    let mut page = response(StatusCode::OK, text);
    if path.ends_with(".json") {
        page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    page
}

/// Whether a directory can be listed completely without PlasmaVMC. Clients assume that a listing is complete,
/// so a partial one could make a guest boot without its SSH keys.
fn is_complete_without_instance(dir: &str) -> bool {
    matches!(dir, "" | "openstack") || dir.starts_with("latest/meta-data/network")
}

/// Converts a request path to a key of [`Pages`]. All API versions, which are dates, map to `latest`.
fn normalize_path(path: &str) -> String {
    let path = percent_decode(path);
    let parts = path.split('/').filter(|part| !part.is_empty()).enumerate();
    let is_version =
        |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'.'));
    let parts = parts.map(|(depth, part)| if depth < 2 && is_version(part) { "latest" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

/// Decodes percent-encoding, which cloud-init uses to request tags such as `a@b`.
fn percent_decode(path: &str) -> String {
    let mut parts = path.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part.get(..2).and_then(|code| u8::from_str_radix(code, 16).ok());
        let (code, rest) = code.zip(part.get(2..)).unwrap_or((b'%', part));
        bytes.push(code);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Lists a directory, one entry per line.
fn list_dir(pages: &Pages, dir: &str) -> Option<String> {
    let prefix = if dir.is_empty() { String::new() } else { format!("{dir}/") };
    // Versions get no trailing slash, because clients compare them with the versions that they support.
    let dir_suffix = if matches!(dir, "" | "openstack") { "" } else { "/" };
    let descendants = pages.keys().filter_map(|path| path.strip_prefix(&prefix));
    let names: BTreeSet<String> = descendants
        .map(|rest| match rest.split_once('/') {
            Some((name, _)) => format!("{name}{dir_suffix}"),
            None => rest.to_owned(),
        })
        .collect();
    // An entry that is both a page and a directory is listed only as a directory.
    let entries = names.iter().filter(|name| !names.contains(&format!("{name}/")));
    (!names.is_empty()).then(|| entries.map(String::as_str).collect::<Vec<_>>().join("\n"))
}

fn response(status: StatusCode, text: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

#[cfg(test)]
mod tests;
