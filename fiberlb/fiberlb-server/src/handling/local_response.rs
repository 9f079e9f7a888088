//! Responses that the proxy generates itself.

use std::borrow::Cow;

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

#[cfg(test)]
mod tests {
    use fiberlb_http::{Framing, RequestSummary, ResponseHead};

    use super::*;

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
