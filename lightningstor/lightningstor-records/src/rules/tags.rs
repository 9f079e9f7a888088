//! Parsing and validation of object and bucket tags.
//!
//! An object's tags are stored with its headers, in the format of the `x-amz-tagging` header: `a=1&b=2`.

use lightningstor_sigv4::{decode_value, encode_value};

/// The limits are the same as in AWS.
pub const OBJECT_TAGS_MAX: usize = 10;
pub const BUCKET_TAGS_MAX: usize = 50;
const KEY_CHARS_MAX: usize = 128;
const VALUE_CHARS_MAX: usize = 256;

/// Names and values, in the order in which they were given.
pub type Tags = Vec<(String, String)>;

/// The reason why a tag set is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    #[error("{found} tags; the maximum is {max}")]
    TooMany { found: usize, max: usize },
    #[error("The TagKey you have provided is invalid: {0:?}")]
    Key(String),
    #[error("The TagValue you have provided is invalid: {0:?}")]
    Value(String),
    #[error("Cannot provide multiple Tags with the same key: {0:?}")]
    DuplicateKey(String),
    #[error("the tags are not URL-encoded: {0:?}")]
    Encoding(String),
}

/// Checks tags as AWS does.
pub fn check(tags: &Tags, count_max: usize) -> Result<(), TagError> {
    if tags.len() > count_max {
        return Err(TagError::TooMany { found: tags.len(), max: count_max });
    }
    for (index, (key, value)) in tags.iter().enumerate() {
        if key.is_empty() || !is_valid_text(key, KEY_CHARS_MAX) || key.starts_with("aws:") {
            return Err(TagError::Key(key.clone()));
        }
        if !is_valid_text(value, VALUE_CHARS_MAX) {
            return Err(TagError::Value(value.clone()));
        }
        if tags[..index].iter().any(|(other, _)| other == key) {
            return Err(TagError::DuplicateKey(key.clone()));
        }
    }
    Ok(())
}

fn is_valid_text(text: &str, chars_max: usize) -> bool {
    let is_allowed = |character: char| character.is_alphanumeric() || " +-=._:/@".contains(character);
    text.chars().count() <= chars_max && text.chars().all(is_allowed)
}

/// Parses an `x-amz-tagging` header.
pub fn parse(header: &str) -> Result<Tags, TagError> {
    let invalid = || TagError::Encoding(header.to_owned());
    let pairs = header.split('&').filter(|pair| !pair.is_empty());
    let decoded = pairs.map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode_value(key).ok_or_else(invalid)?, decode_value(value).ok_or_else(invalid)?))
    });
    decoded.collect()
}

/// The inverse of [`parse`].
pub fn format(tags: &Tags) -> String {
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", encode_value(key), encode_value(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn parse_and_format_round_trip() {
        for (header, expected) in [
            ("a=1&b=", tags(&[("a", "1"), ("b", "")])),
            ("a+b=%C3%A9%2B&c", tags(&[("a b", "é+"), ("c", "")])),
            ("", Vec::new()),
        ] {
            let parsed = parse(header).unwrap();
            assert_eq!(parsed, expected);
            assert_eq!(parse(&format(&parsed)).unwrap(), expected);
        }
        parse("a=%zz").unwrap_err();
        parse("a=%FF").unwrap_err();
    }

    #[test]
    fn check_enforces_aws_rules() {
        assert_eq!(check(&tags(&[("a", "1"), ("b é", "x:/@")]), 10), Ok(()));
        for invalid in [
            tags(&[("", "1")]),
            tags(&[("aws:x", "1")]),
            tags(&[("a", "1"), ("a", "2")]),
            tags(&[("a", "<")]),
            tags(&[(&"k".repeat(129), "")]),
            tags(&[("a", &"v".repeat(257))]),
        ] {
            check(&invalid, 10).unwrap_err();
        }
        check(&tags(&[("a", ""), ("b", "")]), 1).unwrap_err();
    }
}
