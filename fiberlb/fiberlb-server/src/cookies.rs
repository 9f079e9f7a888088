//! A minimal cookie parser (RFC 6265). Does no I/O.

/// Returns the names and values in a `Cookie` header.
pub(crate) fn parse_cookie_header(header: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    header.split(|byte| *byte == b';').filter_map(split_name_value)
}

/// A cookie that a response sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetCookie<'a> {
    pub(crate) name: &'a [u8],
    /// The unparsed attributes, such as `Path=/; Max-Age=60`.
    attributes: &'a [u8],
}

impl<'a> SetCookie<'a> {
    /// Parses the value of a `Set-Cookie` header.
    pub(crate) fn parse(header: &'a [u8]) -> Option<Self> {
        let end = header.iter().position(|byte| *byte == b';').unwrap_or(header.len());
        let (name, _value) = split_name_value(&header[..end])?;
        Some(Self { name, attributes: header.get(end + 1..).unwrap_or_default() })
    }

    /// Returns the individual attributes, such as `Path=/`.
    pub(crate) fn attributes(self) -> impl Iterator<Item = &'a str> {
        let attributes = self.attributes.split(|byte| *byte == b';');
        attributes
            .filter_map(|text| std::str::from_utf8(text.trim_ascii()).ok())
            .filter(|text| !text.is_empty())
    }
}

fn split_name_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let equals = text.iter().position(|byte| *byte == b'=')?;
    Some((text[..equals].trim_ascii(), text[equals + 1..].trim_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cookie_and_set_cookie_headers() {
        let cookies: Vec<_> = parse_cookie_header(b"a=1; b=x=y;c=;; d ;e= 2 ").collect();
        let expected: [(&[u8], &[u8]); 4] = [(b"a", b"1"), (b"b", b"x=y"), (b"c", b""), (b"e", b"2")];
        assert_eq!(cookies, expected);
        let cookie = SetCookie::parse(b"SID=31d4; Path=/a; HttpOnly;").unwrap();
        assert_eq!(cookie.name, &b"SID"[..]);
        assert_eq!(cookie.attributes().collect::<Vec<_>>(), ["Path=/a", "HttpOnly"]);
        assert_eq!(SetCookie::parse(b"SID=").unwrap().attributes().count(), 0);
        assert_eq!(SetCookie::parse(b"SID; Path=/"), None);
    }
}
