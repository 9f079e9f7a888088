//! SigV4's percent-encoding, which differs from that of URL libraries.
//!
//! Input is decoded once and re-encoded: letters, digits and `-_.~` are unchanged (RFC 3986 §2.3), and every
//! other byte becomes `%XX` in uppercase. This normalizes unnecessary and lowercase escapes. Paths are not
//! resolved or collapsed, because `//`, `.` and `..` can be part of a key.

use crate::AuthError;

/// The URI component, which determines how `/` and `+` are treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Slashes are not encoded.
    Path,
    /// A parameter name or value. Slashes are encoded, and `+` decodes to a space, as in S3 and HTML forms.
    Query,
}

/// SigV4's `UriEncode`: every byte except letters, digits and `-_.~` becomes `%XX` in upper case. A slash is
/// encoded only if `encode_slash` is true, as in a query; paths keep their slashes.
pub fn aws_uri_encode(input: &str, encode_slash: bool) -> String {
    let part = if encode_slash { Part::Query } else { Part::Path };
    let mut text = String::with_capacity(input.len());
    input.bytes().for_each(|byte| push_encoded(&mut text, byte, part));
    text
}

/// Encodes a path or object key: `photos/a b.jpg` becomes `photos/a%20b.jpg`.
pub fn encode_path(path: &str) -> String {
    aws_uri_encode(path, false)
}

/// Encodes a query parameter's name or value: `a b/c` becomes `a%20b%2Fc`.
pub fn encode_value(value: &str) -> String {
    aws_uri_encode(value, true)
}

/// Re-encodes a received URI component in canonical form.
pub(crate) fn canonical(raw: &str, part: Part) -> Result<String, AuthError> {
    let mut text = String::with_capacity(raw.len());
    decode(raw, part, |byte| push_encoded(&mut text, byte, part))?;
    Ok(text)
}

/// Decodes a query parameter's name or value. Returns `None` for an invalid escape or invalid UTF-8.
pub fn decode_value(encoded: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(encoded.len());
    decode(encoded, Part::Query, |byte| bytes.push(byte)).ok()?;
    String::from_utf8(bytes).ok()
}

/// Rejects a `%` without two hexadecimal digits, because implementations disagree on its meaning.
fn decode(text: &str, part: Part, mut emit: impl FnMut(u8)) -> Result<(), AuthError> {
    let digit = |byte: Option<&u8>| {
        byte.and_then(|byte| char::from(*byte).to_digit(16)).and_then(|digit| u8::try_from(digit).ok())
    };
    let mut bytes = text.as_bytes().iter();
    while let Some(byte) = bytes.next() {
        emit(match byte {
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

fn push_encoded(text: &mut String, byte: u8, part: Part) {
    const DIGITS: [char; 16] =
        ['0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'A', 'B', 'C', 'D', 'E', 'F'];
    let is_literal =
        byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || (byte == b'/' && part == Part::Path);
    if is_literal {
        text.push(char::from(byte));
    } else {
        text.extend(['%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_encodings_have_one_canonical_form() {
        for (raw, path, query) in [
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
            assert_eq!(canonical(raw, Part::Path).unwrap(), path, "{raw}");
            assert_eq!(canonical(raw, Part::Query).unwrap(), query, "{raw}");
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
    fn incomplete_escape_is_rejected() {
        for raw in ["%", "%4", "a%", "%zz", "%4g", "%%41", "%+1", "100%"] {
            assert!(matches!(canonical(raw, Part::Path), Err(AuthError::Uri { .. })), "{raw}");
        }
    }
}
