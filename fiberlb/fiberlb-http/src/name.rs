//! Header names that a proxy interprets. All others pass through.

/// What a header is to a hop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Host,
    ContentLength,
    TransferEncoding,
    Connection,
    Upgrade,
    Expect,
    /// Speaks of one connection, and ends with it (RFC 9110 §7.6.1).
    Hop,
    /// Every hop adds to it.
    ForwardedFor,
    /// Every hop says it anew.
    Forwarded,
    /// One of the above with another sign for `-`, which is the same header to whoever gets them as CGI or WSGI has them.
    Mimic,
    Other,
}

impl Name {
    pub(crate) const COUNT: usize = Self::Other as usize + 1;

    pub(crate) fn of(name: &str) -> Self {
        let Some(last) = name.as_bytes().last() else { return Self::Other };
        // No two of them agree in length and last letter, so one comparison is enough.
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
        } else if is_like(name, known) {
            Self::Mimic
        } else {
            Self::Other
        }
    }

    /// Whether a trailer of this name passes. Some programs add trailers to the headers, long after those were checked. So
    /// none does that means something to a hop, or tells of a client's certificate, which is for us to say.
    pub(crate) fn may_trail(name: &str) -> bool {
        let tells_of_certificate =
            name.get(..OF_CERTIFICATES.len()).is_some_and(|start| is_like(start, OF_CERTIFICATES));
        Self::of(name) == Self::Other && !tells_of_certificate
    }
}

/// How the headers begin by which members are told of certificates of clients.
const OF_CERTIFICATES: &str = "x-ssl-";

/// Headers that say who asks, and for what.
const OF_REQUESTS: [&str; 5] = ["authorization", "cookie", "forwarded", "range", "x-real-ip"];

/// Whether a header is for the last recipient whatever `Connection` says (RFC 9110 §7.6.1).
///
/// A client could otherwise take away what a proxy in front of us has added, or have data read as what it is not.
pub(crate) fn is_for_all(name: &[u8]) -> bool {
    let begins_with = |start: &str| {
        name.get(..start.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(start.as_bytes()))
    };
    ["cache-", "content-", "x-forwarded-"].into_iter().any(begins_with)
        || OF_REQUESTS.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
}

/// Whether a program would take one name for the other that has one sign for all but letters and digits, as CGI's have `_`.
pub(crate) fn is_like(name: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.len() == other.len() && name.bytes().map(fold).eq(other.bytes().map(fold))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_known_in_any_case() {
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
            assert_eq!(Name::of(name), kind, "{name}");
        }
    }

    #[test]
    fn other_names_are_others() {
        for name in ["", "Cookie", "Host2", "Most", "Content-Lenght", "X-Forwarded-Host", "Sec-Fetch-Dest"] {
            assert_eq!(Name::of(name), Name::Other, "{name}");
        }
    }

    #[test]
    fn a_name_that_cgi_would_confuse_is_a_mimic() {
        for name in
            ["Content_Length", "transfer_encoding", "X_Forwarded-For", "X-FORWARDED_PROTO", "Content.Length"]
        {
            assert_eq!(Name::of(name), Name::Mimic, "{name}");
        }
    }
}
