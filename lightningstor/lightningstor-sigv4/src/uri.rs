//! Percent-encoding as signatures want it, which is as no URL library does it.
//!
//! What arrives is decoded once and encoded again by one table (RFC 3986 §2.3): letters, digits and `-_.~` stay, all else
//! is `%XX` in upper case. So whatever a client encoded without need, or in lower case, has one form. Nothing is resolved or
//! collapsed: `//`, `.` and `..` are parts of keys.

use crate::AuthError;

/// Where an encoded text stands, which decides about two characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A slash stays.
    Path,
    /// A name or a value: a slash is encoded, and what arrives as `+` is a space, as S3 and HTML's forms have it.
    Query,
}

/// SigV4's `UriEncode`: every byte except letters, digits and `-_.~` becomes `%XX` in upper case. A slash is encoded only
/// if `encode_slash` is true, as in a query; paths keep their slashes.
pub fn aws_uri_encode(input: &str, encode_slash: bool) -> String {
    let part = if encode_slash { Part::Query } else { Part::Path };
    let mut text = String::with_capacity(input.len());
    input.bytes().for_each(|byte| put(&mut text, byte, part));
    text
}

/// A key as the path of a request line: `photos/a b.jpg` is `photos/a%20b.jpg`.
pub fn encode_path(path: &str) -> String {
    aws_uri_encode(path, false)
}

/// A name or a value as a query has it: `a b/c` is `a%20b%2Fc`.
pub fn encode_value(value: &str) -> String {
    aws_uri_encode(value, true)
}

/// The canonical form of what arrived.
pub(crate) fn canonical(arrived: &str, part: Part) -> Result<String, AuthError> {
    let mut text = String::with_capacity(arrived.len());
    decode(arrived, part, |byte| put(&mut text, byte, part))?;
    Ok(text)
}

/// What a name or a value of a query stands for, if that is text.
pub fn decode_value(encoded: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(encoded.len());
    decode(encoded, Part::Query, |byte| bytes.push(byte)).ok()?;
    String::from_utf8(bytes).ok()
}

/// A `%` without two digits has no meaning that everybody agrees on, so it is refused.
fn decode(text: &str, part: Part, mut each: impl FnMut(u8)) -> Result<(), AuthError> {
    let digit = |byte: Option<&u8>| {
        byte.and_then(|byte| char::from(*byte).to_digit(16)).and_then(|digit| u8::try_from(digit).ok())
    };
    let mut bytes = text.as_bytes().iter();
    while let Some(byte) = bytes.next() {
        each(match byte {
            b'%' => match (digit(bytes.next()), digit(bytes.next())) {
                (Some(high), Some(low)) => high << 4 | low,
                _ => return Err(AuthError::Uri { found: text.to_owned() }),
            },
            b'+' if part == Part::Query => b' ',
            other => *other,
        });
    }
    Ok(())
}

fn put(text: &mut String, byte: u8, part: Part) {
    const DIGITS: [char; 16] =
        ['0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'A', 'B', 'C', 'D', 'E', 'F'];
    let stays =
        byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || (byte == b'/' && part == Part::Path);
    if stays {
        text.push(char::from(byte));
    } else {
        text.extend(['%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_arrives_in_many_forms_has_one() {
        for (arrived, path, query) in [
            ("", "", ""),
            ("/a//b/../c/./", "/a//b/../c/./", "%2Fa%2F%2Fb%2F..%2Fc%2F.%2F"),
            ("%41%2d%5f%2E%7e", "A-_.~", "A-_.~"),
            ("a%2Fb", "a/b", "a%2Fb"),
            ("%c3%bc\u{fc}", "%C3%BC%C3%BC", "%C3%BC%C3%BC"),
            ("a+b%2Bc%20d", "a%2Bb%2Bc%20d", "a%20b%2Bc%20d"),
            ("%2541%00%ff", "%2541%00%FF", "%2541%00%FF"),
            (
                "*'()!$&,;=:@\"",
                "%2A%27%28%29%21%24%26%2C%3B%3D%3A%40%22",
                "%2A%27%28%29%21%24%26%2C%3B%3D%3A%40%22",
            ),
        ] {
            assert_eq!(canonical(arrived, Part::Path).unwrap(), path, "{arrived}");
            assert_eq!(canonical(arrived, Part::Query).unwrap(), query, "{arrived}");
        }
        assert_eq!(encode_path("photos/a b+%.jpg"), "photos/a%20b%2B%25.jpg");
        assert_eq!(decode_value("a%20b%2Fc").as_deref(), Some("a b/c"));
        assert_eq!(decode_value("%FF"), None);
    }

    #[test]
    fn aws_uri_encode_keeps_only_unreserved_characters() {
        let input = "aZ0-_.~/ +*%\u{fc}";
        assert_eq!(aws_uri_encode(input, false), "aZ0-_.~/%20%2B%2A%25%C3%BC");
        assert_eq!(aws_uri_encode(input, true), "aZ0-_.~%2F%20%2B%2A%25%C3%BC");
    }

    #[test]
    fn half_an_escape_is_refused() {
        for arrived in ["%", "%4", "a%", "%zz", "%4g", "%%41", "%+1", "100%"] {
            assert!(matches!(canonical(arrived, Part::Path), Err(AuthError::Uri { .. })), "{arrived}");
        }
    }
}
