//! Responses that the proxy generates itself.

use std::borrow::Cow;

use crate::metadata::handling::{HeaderRuleRecord, RewriteRecord};

const HSTS: &str = "Strict-Transport-Security";

/// A response that is sent to the client without contacting a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalResponse {
    pub(crate) status: u16,
    reason: &'static str,
    /// One extra header line including its CRLF, or empty.
    header: String,
    text: Cow<'static, str>,
}

impl LocalResponse {
    /// Redirects the client to `url`.
    pub(super) fn redirect(status: u16, url: &str) -> Self {
        let reason = match status {
            301 => "Moved Permanently",
            303 => "See Other",
            307 => "Temporary Redirect",
            308 => "Permanent Redirect",
            _ => "Found",
        };
        Self { status, reason, header: format!("Location: {url}\r\n"), text: "".into() }
    }

    pub(super) fn ok(text: String) -> Self {
        Self {
            status: 200,
            reason: "OK",
            header: "Cache-Control: no-store\r\n".to_owned(),
            text: text.into(),
        }
    }

    /// Asks for basic auth credentials.
    pub(super) fn unauthorized(realm: &str) -> Self {
        Self {
            status: 401,
            reason: "Unauthorized",
            header: format!("WWW-Authenticate: Basic realm=\"{realm}\", charset=\"UTF-8\"\r\n"),
            text: "A user name and password are required.\n".into(),
        }
    }

    /// The client's password could not be verified in time.
    pub(crate) fn too_many_logins() -> Self {
        Self { text: "There are too many login attempts.\n".into(), ..Self::too_many_requests() }
    }

    pub(crate) fn forbidden() -> Self {
        Self {
            status: 403,
            reason: "Forbidden",
            header: String::new(),
            text: "The request is not allowed.\n".into(),
        }
    }

    /// The client has exceeded its request or connection limit.
    pub(crate) fn too_many_requests() -> Self {
        // Limits are per second, so one second is always enough.
        let header = "Retry-After: 1\r\n".to_owned();
        Self {
            status: 429,
            reason: "Too Many Requests",
            header,
            text: "There are too many requests from your address.\n".into(),
        }
    }

    /// The request has no host, but a redirect URL or an auth server needs one.
    pub(crate) fn without_host() -> Self {
        Self {
            status: 400,
            reason: "Bad Request",
            header: String::new(),
            text: "The request names no host.\n".into(),
        }
    }

    pub(crate) fn misdirected() -> Self {
        Self {
            status: 421,
            reason: "Misdirected Request",
            header: String::new(),
            text: "This host name is not served on this connection.\n".into(),
        }
    }

    pub(crate) fn ambiguous_path() -> Self {
        Self {
            status: 400,
            reason: "Bad Request",
            header: String::new(),
            text: "The path contains a disguised \"..\" segment.\n".into(),
        }
    }

    /// The target of a redirect.
    pub(crate) fn location(&self) -> Option<&str> {
        self.header.strip_prefix("Location: ").map(str::trim_end)
    }

    /// Returns the body text, or the reason phrase if the body is empty.
    pub(crate) fn message(&self) -> &str {
        if self.text.is_empty() { self.reason } else { &self.text }
    }

    /// Serializes the response as HTTP/1.1.
    pub(crate) fn to_http1(&self, is_head: bool, keep_alive: bool) -> String {
        let Self { status, reason, header, text } = self;
        let content_type = if text.is_empty() { "" } else { "Content-Type: text/plain\r\n" };
        let connection = if keep_alive { "" } else { "Connection: close\r\n" };
        let length = text.len();
        let body = if is_head { "" } else { text.as_ref() };
        format!(
            "HTTP/1.1 {status} {reason}\r\n{header}{content_type}Content-Length: {length}\r\n{connection}\r\n{body}"
        )
    }
}

/// Adds the HSTS line and the headers that `rewrite` sets to an encoded response that no member has sent. The
/// response's own headers stay as they are.
pub(crate) fn with_listener_headers(response: &[u8], hsts: &str, rewrite: Option<&RewriteRecord>) -> Vec<u8> {
    let mut lines = response.split_inclusive(|byte| *byte == b'\n');
    let status_line = lines.next().unwrap_or_default();
    let own_names: Vec<&[u8]> = lines
        .take_while(|line| *line != b"\r\n")
        .filter_map(|line| line.split(|byte| *byte == b':').next())
        .collect();
    let rules = rewrite.into_iter().flat_map(|rewrite| &rewrite.response_headers);
    let is_own = |name: &str| own_names.iter().any(|own| own.eq_ignore_ascii_case(name.as_bytes()));
    let mut added = String::new();
    let mut has_hsts = is_own(HSTS);
    for HeaderRuleRecord { name, value } in rules.filter(|rule| !is_own(&rule.name)) {
        has_hsts |= name.eq_ignore_ascii_case(HSTS);
        added.extend(value.iter().flat_map(|value| [name, ": ", value, "\r\n"]));
    }
    if !has_hsts {
        added.push_str(hsts);
    }
    [status_line, added.as_bytes(), &response[status_line.len()..]].concat()
}

#[cfg(test)]
mod tests {
    use fiberlb_http::{Framing, RequestSummary, ResponseHead};

    use super::*;

    #[test]
    fn listener_headers_are_added_but_replace_nothing() {
        let rule = |name: &str| HeaderRuleRecord { name: name.to_owned(), value: Some("x".to_owned()) };
        let response_headers = vec![rule("location"), rule("Access-Control-Allow-Origin")];
        let rewrite = RewriteRecord { response_headers, ..RewriteRecord::default() };
        let response = LocalResponse::redirect(308, "/a").to_http1(false, true);

        let response =
            with_listener_headers(response.as_bytes(), "Strict-Transport-Security: y\r\n", Some(&rewrite));

        assert_eq!(
            String::from_utf8(response).unwrap(),
            "HTTP/1.1 308 Permanent Redirect\r\nAccess-Control-Allow-Origin: x\r\nStrict-Transport-Security: y\r\n\
             Location: /a\r\nContent-Length: 0\r\n\r\n"
        );
    }

    #[test]
    fn local_responses_are_well_formed() {
        for response in [
            LocalResponse::redirect(308, "/a"),
            LocalResponse::forbidden(),
            LocalResponse::too_many_requests(),
            LocalResponse::without_host(),
        ] {
            for (method, keep_alive) in [("GET", true), ("HEAD", true), ("GET", false)] {
                let serialized = response.to_http1(method == "HEAD", keep_alive);
                let head = ResponseHead::read(serialized.as_bytes(), 0, RequestSummary::for_method(method))
                    .unwrap()
                    .unwrap();
                let body_bytes = serialized.len() - head.head_bytes;
                assert_eq!(head.status, response.status);
                assert_eq!(head.framing, Framing::Length(body_bytes as u64));
                assert_eq!(head.keeps_member, keep_alive, "{serialized}");
            }
        }
    }
}
