//! Responses that the proxy generates itself.

/// What a client is told in place of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalResponse {
    pub(crate) status: u16,
    reason: &'static str,
    /// A whole line, or nothing.
    header: String,
    text: &'static str,
}

impl LocalResponse {
    /// Sends the client to a URL.
    pub(super) fn redirect(status: u16, url: &str) -> Self {
        let reason = match status {
            301 => "Moved Permanently",
            303 => "See Other",
            307 => "Temporary Redirect",
            308 => "Permanent Redirect",
            _ => "Found",
        };
        Self { status, reason, header: format!("Location: {url}\r\n"), text: "" }
    }

    /// The client may not have this.
    pub(crate) fn forbidden() -> Self {
        Self {
            status: 403,
            reason: "Forbidden",
            header: String::new(),
            text: "The request is not allowed.\n",
        }
    }

    /// The client has asked for too much.
    pub(crate) fn too_many() -> Self {
        // Whoever waits for a second may ask again, whatever the limit is.
        let header = "Retry-After: 1\r\n".to_owned();
        Self {
            status: 429,
            reason: "Too Many Requests",
            header,
            text: "There are too many requests from your address.\n",
        }
    }

    /// The request lacks a host, without which nobody knows where it belongs.
    pub(super) fn without_host() -> Self {
        Self {
            status: 400,
            reason: "Bad Request",
            header: String::new(),
            text: "The request names no host.\n",
        }
    }

    pub(crate) fn misdirected() -> Self {
        Self {
            status: 421,
            reason: "Misdirected Request",
            header: String::new(),
            text: "This host name is not served on this connection.\n",
        }
    }

    pub(crate) fn ambiguous_path() -> Self {
        Self {
            status: 400,
            reason: "Bad Request",
            header: String::new(),
            text: "The path contains a disguised \"..\" segment.\n",
        }
    }

    /// What it says to people.
    pub(crate) fn words(&self) -> &'static str {
        if self.text.is_empty() { self.reason } else { self.text }
    }

    /// All of it as HTTP/1.1 has it.
    pub(crate) fn written(&self, is_head: bool, keeps_client: bool) -> String {
        let Self { status, reason, header, text } = self;
        let kind = if text.is_empty() { "" } else { "Content-Type: text/plain\r\n" };
        let connection = if keeps_client { "" } else { "Connection: close\r\n" };
        let (length, data) = (text.len(), if is_head { "" } else { *text });
        format!(
            "HTTP/1.1 {status} {reason}\r\n{header}{kind}Content-Length: {length}\r\n{connection}\r\n{data}"
        )
    }
}

#[cfg(test)]
mod tests {
    use fiberlb_http::{Framing, RequestSummary, ResponseHead};

    use super::*;

    #[test]
    fn notices_are_whole_answers() {
        for notice in [
            LocalResponse::redirect(308, "/a"),
            LocalResponse::forbidden(),
            LocalResponse::too_many(),
            LocalResponse::without_host(),
        ] {
            for (method, keeps_client) in [("GET", true), ("HEAD", true), ("GET", false)] {
                let written = notice.written(method == "HEAD", keeps_client);
                let answer =
                    ResponseHead::read(written.as_bytes(), 0, RequestSummary::by(method)).unwrap().unwrap();
                let data = written.len() - answer.head_bytes;
                assert_eq!((answer.status, answer.framing), (notice.status, Framing::Length(data as u64)));
                assert_eq!(answer.keeps_member, keeps_client, "{written}");
            }
        }
    }
}
