//! Header names that a proxy interprets. All others pass through.

/// The class of a header name, for a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Host,
    ContentLength,
    TransferEncoding,
    Connection,
    Upgrade,
    Expect,
    /// A hop-by-hop header (RFC 9110 §7.6.1).
    Hop,
    /// `X-Forwarded-For`, to which each proxy appends.
    ForwardedFor,
    /// A forwarding header that each proxy replaces.
    Forwarded,
    /// One of the above with another character in place of `-`. CGI and WSGI applications see it as the same
    /// header.
    Lookalike,
    Other,
}

impl Name {
    pub(crate) const COUNT: usize = Self::Other as usize + 1;

    pub(crate) fn classify(name: &str) -> Self {
        let Some(last) = name.as_bytes().last() else { return Self::Other };
        // Length and last letter identify a single candidate, so one string comparison is enough.
        let (known, kind) = match (name.len(), last.to_ascii_lowercase()) {
            (2, b'e') => ("te", Self::Hop),
            (4, b't') => ("host", Self::Host),
            (6, b't') => ("expect", Self::Expect),
            (7, b'e') => ("upgrade", Self::Upgrade),
            (10, b'e') => ("keep-alive", Self::Hop),
            (10, b'n') => ("connection", Self::Connection),
            (14, b'h') => ("content-length", Self::ContentLength),
            (15, b'r') => ("x-forwarded-for", Self::ForwardedFor),
            (16, b'n') => ("proxy-connection", Self::Hop),
            (16, b't') => ("x-forwarded-port", Self::Forwarded),
            (17, b'g') => ("transfer-encoding", Self::TransferEncoding),
            (17, b'o') => ("x-forwarded-proto", Self::Forwarded),
            _ => return Self::Other,
        };
        if name.eq_ignore_ascii_case(known) {
            kind
        } else if is_confusable(name, known) {
            Self::Lookalike
        } else {
            Self::Other
        }
    }

    /// Whether a trailer with this name may be forwarded. Some servers merge trailers into the headers, after
    /// those were checked. Names that the proxy interprets are therefore forbidden, as are the client
    /// certificate headers, which only the proxy may set.
    pub(crate) fn may_trail(name: &str) -> bool {
        let is_certificate_header = name
            .get(..CERTIFICATE_HEADER_PREFIX.len())
            .is_some_and(|start| is_confusable(start, CERTIFICATE_HEADER_PREFIX));
        Self::classify(name) == Self::Other && !is_certificate_header
    }
}

/// The prefix of the headers that describe the client's certificate to members.
const CERTIFICATE_HEADER_PREFIX: &str = "x-ssl-";

/// Headers that identify the client or select the content.
const PROTECTED_HEADERS: [&str; 5] = ["authorization", "cookie", "forwarded", "range", "x-real-ip"];

/// Whether a header is end-to-end even if `Connection` lists it (RFC 9110 §7.6.1).
///
/// Otherwise a client could strip headers that an earlier proxy added, or cause the body to be
/// misinterpreted.
pub(crate) fn is_end_to_end(name: &[u8]) -> bool {
    let begins_with = |start: &str| {
        name.get(..start.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(start.as_bytes()))
    };
    ["cache-", "content-", "x-forwarded-"].into_iter().any(begins_with)
        || PROTECTED_HEADERS.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
}

/// Whether two names are equal when case is ignored and all punctuation is treated alike, as in CGI, which
/// maps it to `_`.
pub(crate) fn is_confusable(name: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.len() == other.len() && name.bytes().map(fold).eq(other.bytes().map(fold))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classification_ignores_case() {
        let known = [
            ("Host", Name::Host),
            ("EXPECT", Name::Expect),
            ("te", Name::Hop),
            ("Upgrade", Name::Upgrade),
            ("Keep-Alive", Name::Hop),
            ("connectioN", Name::Connection),
            ("Content-Length", Name::ContentLength),
            ("X-Forwarded-For", Name::ForwardedFor),
            ("Proxy-Connection", Name::Hop),
            ("X-Forwarded-Port", Name::Forwarded),
            ("Transfer-Encoding", Name::TransferEncoding),
            ("X-Forwarded-Proto", Name::Forwarded),
        ];
        for (name, kind) in known {
            assert_eq!(Name::classify(name), kind, "{name}");
        }
    }

    #[test]
    fn unknown_names_are_other() {
        for name in ["", "Cookie", "Host2", "Most", "Content-Lenght", "X-Forwarded-Host", "Sec-Fetch-Dest"] {
            assert_eq!(Name::classify(name), Name::Other, "{name}");
        }
    }

    #[test]
    fn cgi_confusable_names_are_lookalikes() {
        for name in
            ["Content_Length", "transfer_encoding", "X_Forwarded-For", "X-FORWARDED_PROTO", "Content.Length"]
        {
            assert_eq!(Name::classify(name), Name::Lookalike, "{name}");
        }
    }
}
