//! Metadata: what guests are told by HTTP about themselves, as EC2 and OpenStack do it. Pure.
//!
//! A guest that shows a token has to show a good one. Without any, it finds the same, as OpenStack's clients know none.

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

const TOKEN: &str = "x-aws-ec2-metadata-token";
const TOKEN_LIFE: &str = "x-aws-ec2-metadata-token-ttl-seconds";
/// As in EC2.
const TOKEN_LIFE_MAX_S: u64 = 21_600;
/// Who passes on what others ask says so.
const PASSED_ON: &str = "x-forwarded-for";

/// Answers requests for metadata.
pub(super) struct Metadata {
    tokens: Tokens,
}

impl Metadata {
    pub(super) fn new(secret: [u8; 32]) -> Self {
        Self { tokens: Tokens::new(secret) }
    }

    /// What a guest gets for a request.
    pub(super) fn answer<B>(
        &self,
        (guest, told): (&Guest, &InstanceLookup),
        request: &Request<B>,
        unix_s: u64,
    ) -> Response<Bytes> {
        let path = request.uri().path();
        match *request.method() {
            Method::PUT if place(path) == "latest/api/token" => self.token(guest, request, unix_s),
            Method::GET | Method::HEAD => {
                let token = request.headers().get(TOKEN).map(HeaderValue::to_str);
                let is_good = |token: &str| self.tokens.is_good(token, guest.port, unix_s);
                if token.is_some_and(|token| !token.is_ok_and(is_good)) {
                    return response(StatusCode::UNAUTHORIZED, "the token is invalid or has expired\n");
                }
                page(&identity::pages(guest, told), told, &place(path))
            }
            _ => {
                let mut refused = response(StatusCode::METHOD_NOT_ALLOWED, "");
                refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
                refused
            }
        }
    }

    fn token<B>(&self, guest: &Guest, request: &Request<B>, unix_s: u64) -> Response<Bytes> {
        if request.headers().contains_key(PASSED_ON) {
            return response(StatusCode::FORBIDDEN, "tokens are not issued to forwarded requests\n");
        }
        let life = request.headers().get(TOKEN_LIFE);
        let life_s: Option<u64> = life.and_then(|life| life.to_str().ok()?.parse().ok());
        match life_s.filter(|life_s| (1..=TOKEN_LIFE_MAX_S).contains(life_s)) {
            Some(life_s) => {
                let mut given =
                    response(StatusCode::OK, self.tokens.give(guest.port, unix_s.saturating_add(life_s)));
                given.headers_mut().insert(TOKEN_LIFE, life_s.into());
                given
            }
            None => {
                response(StatusCode::BAD_REQUEST, format!("{TOKEN_LIFE}: expected 1 to {TOKEN_LIFE_MAX_S}\n"))
            }
        }
    }
}

/// A page, or what is in a folder.
fn page(pages: &Pages, told: &InstanceLookup, place: &str) -> Response<Bytes> {
    let found = pages.get(place).cloned();
    if found.is_none() && matches!(told, InstanceLookup::Silence) && !is_of_network(place) {
        let mut later =
            response(StatusCode::SERVICE_UNAVAILABLE, "metadata is temporarily unavailable; try again\n");
        later.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        return later;
    }
    let Some(text) = found.or_else(|| list(pages, place).map(Bytes::from)) else {
        return response(StatusCode::NOT_FOUND, "there is no such page\n");
    };
    let mut page = response(StatusCode::OK, text);
    if place.ends_with(".json") {
        page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    page
}

/// Whether the network alone knows all that is in a folder. Clients believe that a list is whole, and do without what is not in there: a guest
/// would begin without its keys.
fn is_of_network(folder: &str) -> bool {
    matches!(folder, "" | "openstack") || folder.starts_with("latest/meta-data/network")
}

/// The place of a page among [`Pages`]. All versions of a tree, which are dates, are the same.
fn place(path: &str) -> String {
    let path = decoded(path);
    let parts = path.split('/').filter(|part| !part.is_empty()).enumerate();
    let is_version =
        |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'.'));
    let parts = parts.map(|(depth, part)| if depth < 2 && is_version(part) { "latest" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

/// A path without percent-encoding, by which cloud-init asks for tags such as `a@b`.
fn decoded(path: &str) -> String {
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

/// What is in a folder, one line for each.
fn list(pages: &Pages, folder: &str) -> Option<String> {
    let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
    // Clients compare versions with those that they know.
    let mark = if matches!(folder, "" | "openstack") { "" } else { "/" };
    let inside = pages.keys().filter_map(|path| path.strip_prefix(&prefix));
    let names: BTreeSet<String> = inside
        .map(|rest| match rest.split_once('/') {
            Some((name, _)) => format!("{name}{mark}"),
            None => rest.to_owned(),
        })
        .collect();
    // What is a page and a folder is a folder for clients.
    let shown = names.iter().filter(|name| !names.contains(&format!("{name}/")));
    (!names.is_empty()).then(|| shown.map(String::as_str).collect::<Vec<_>>().join("\n"))
}

fn response(status: StatusCode, text: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

#[cfg(test)]
mod tests;
