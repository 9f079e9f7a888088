//! The messages of forward auth, as Traefik and Caddy exchange them with auth servers. Pure.

use fiberlb_http::{Request, ResponseHead};
use uuid::Uuid;

use super::Grant;
use crate::handling::{
    HeadEdits, forwarding::is_forwarding_header, head::append_header, normalize, rewrite::is_same_header,
    view::canonical_host,
};

/// Headers that describe one connection or one message's framing.
const HOP_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Request headers that would change the meaning of the auth request or of its response.
const OMITTED_HEADERS: [&str; 4] = ["host", "expect", "range", "x-auth-request-redirect"];
/// Auth servers read nginx's `X-Original-URL` and `X-Original-Method`, and could trust `X-SSL-*`.
const OMITTED_PREFIXES: [&str; 3] = ["if-", "x-original-", "x-ssl-"];

/// The auth servers of one access rule.
#[derive(Debug)]
pub(crate) struct ForwardAuth {
    pub(crate) pool: Uuid,
    pub(super) path: String,
    /// The response headers to copy to the request.
    pub(super) headers: Vec<String>,
}

/// An auth server's final response.
#[derive(Debug)]
pub(crate) struct AuthResponse {
    pub(crate) status: u16,
    /// The end-to-end headers.
    headers: Vec<(String, Vec<u8>)>,
    /// `None` if the body was too large.
    pub(crate) body: Option<Vec<u8>>,
}

fn is_listed(name: &str, list: &[&str]) -> bool {
    list.iter().any(|other| is_same_header(name.as_bytes(), other))
}

impl HeadEdits<'_> {
    /// The header lines that describe `request` to an auth server, with the final empty line.
    pub(crate) fn auth_headers(&self, request: &Request<'_>) -> Vec<u8> {
        let mut lines = Vec::with_capacity(request.head_bytes * 2);
        for (name, value) in request.headers() {
            let has_prefix = |prefix: &&str| {
                name.as_bytes().get(..prefix.len()).is_some_and(|start| is_same_header(start, prefix))
            };
            let is_omitted = is_listed(name, &HOP_HEADERS)
                || is_listed(name, &OMITTED_HEADERS)
                || OMITTED_PREFIXES.iter().any(has_prefix)
                || is_forwarding_header(name.as_bytes())
                || self.handling.is_reserved(name.as_bytes());
            if !is_omitted {
                append_header(&mut lines, name, value);
            }
        }
        let client = self.handling.client(self.peer, request).ip().to_canonical().to_string();
        for (name, value) in [
            ("X-Forwarded-Method", request.method),
            ("X-Forwarded-Proto", self.client_scheme(request)),
            ("X-Forwarded-Host", &canonical_host(request.host)),
            ("X-Forwarded-Uri", &normalize::normalized(request.target)),
            ("X-Forwarded-For", &client),
            ("X-Real-IP", &client),
        ] {
            append_header(&mut lines, name, value.as_bytes());
        }
        lines.extend_from_slice(b"\r\n");
        lines
    }

    /// The scheme that the client used, possibly towards a trusted proxy.
    fn client_scheme(&self, request: &Request<'_>) -> &'static str {
        let declared = request.headers().filter(|(name, _)| name.eq_ignore_ascii_case("x-forwarded-proto"));
        let is_tls = match declared.last() {
            Some((_, value)) if self.handling.is_trusted(self.peer.ip()) => {
                value.eq_ignore_ascii_case(b"https") || value.eq_ignore_ascii_case(b"wss")
            }
            _ => self.is_tls,
        };
        if is_tls { "https" } else { "http" }
    }
}

impl ForwardAuth {
    /// The start of a request, which [`HeadEdits::auth_headers`] completes.
    pub(crate) fn request_start(&self, host: &str) -> String {
        format!("GET {} HTTP/1.1\r\nHost: {host}\r\n", self.path)
    }

    /// Takes the identity and the cookies from a response that admits the request. For a header that several
    /// rules set, the first one counts.
    pub(crate) fn grant(&self, response: AuthResponse, grant: &mut Grant) {
        let mut copied = Vec::new();
        for (name, value) in response.headers {
            if let Some(cookie) =
                str::from_utf8(&value).ok().filter(|_| name.eq_ignore_ascii_case("set-cookie"))
            {
                grant.set_cookies.extend(["Set-Cookie: ", cookie, "\r\n"]);
            }
            let listed = self.headers.iter().find(|listed| listed.eq_ignore_ascii_case(&name));
            if let Some(listed) = listed.filter(|listed| !grant.sets(listed.as_bytes())) {
                copied.push((listed.clone(), value));
            }
        }
        grant.request_headers.extend(copied);
    }
}

impl AuthResponse {
    pub(crate) fn new(head: &ResponseHead<'_>) -> Self {
        let headers = head.headers().filter(|(name, _)| !is_listed(name, &HOP_HEADERS));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_vec())).collect();
        Self { status: head.status, headers, body: None }
    }

    pub(crate) fn admits(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(crate) fn reason(&self) -> &'static str {
        let status = http::StatusCode::from_u16(self.status).ok();
        status.and_then(|status| status.canonical_reason()).unwrap_or_default()
    }

    /// Serializes a denial for the client.
    pub(crate) fn to_http1(&self, is_head: bool, keep_alive: bool) -> Vec<u8> {
        let mut text = format!("HTTP/1.1 {} {}\r\n", self.status, self.reason()).into_bytes();
        for (name, value) in &self.headers {
            if self.body.is_some() || !name.eq_ignore_ascii_case("content-encoding") {
                append_header(&mut text, name, value);
            }
        }
        let body = self.body.as_deref().unwrap_or_default();
        append_header(&mut text, "Content-Length", body.len().to_string().as_bytes());
        if !keep_alive {
            append_header(&mut text, "Connection", b"close");
        }
        text.extend_from_slice(b"\r\n");
        if !is_head {
            text.extend_from_slice(body);
        }
        text
    }
}
