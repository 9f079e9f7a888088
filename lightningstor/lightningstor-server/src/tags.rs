//! Tags of objects and buckets. Pure.
//!
//! Those of an object are kept among its headers, in the form in which clients send them with an upload: `a=1&b=2`.

use lightningstor_sigv4::{decode_value, encode_value};

/// Tags of an object, and of a bucket, as with AWS.
pub(crate) const OF_OBJECT_MAX: usize = 10;
pub(crate) const OF_BUCKET_MAX: usize = 50;
const KEY_CHARS_MAX: usize = 128;
const VALUE_CHARS_MAX: usize = 256;

/// Names and values, in the order in which they were given.
pub(crate) type Tags = Vec<(String, String)>;

/// Why tags are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TagError {
    #[error("{found} tags; the maximum is {most}")]
    Many { found: usize, most: usize },
    #[error("The TagKey you have provided is invalid: {0:?}")]
    Key(String),
    #[error("The TagValue you have provided is invalid: {0:?}")]
    Value(String),
    #[error("Cannot provide multiple Tags with the same key: {0:?}")]
    Twice(String),
    #[error("the tags are not URL-encoded: {0:?}")]
    Form(String),
}

/// Checks tags as AWS does.
pub(crate) fn check(tags: &Tags, most: usize) -> Result<(), TagError> {
    if tags.len() > most {
        return Err(TagError::Many { found: tags.len(), most });
    }
    for (at, (key, value)) in tags.iter().enumerate() {
        if key.is_empty() || !is_text(key, KEY_CHARS_MAX) || key.starts_with("aws:") {
            return Err(TagError::Key(key.clone()));
        }
        if !is_text(value, VALUE_CHARS_MAX) {
            return Err(TagError::Value(value.clone()));
        }
        if tags[..at].iter().any(|(other, _)| other == key) {
            return Err(TagError::Twice(key.clone()));
        }
    }
    Ok(())
}

fn is_text(text: &str, chars_max: usize) -> bool {
    let may_stand = |character: char| character.is_alphanumeric() || " +-=._:/@".contains(character);
    text.chars().count() <= chars_max && text.chars().all(may_stand)
}

/// Reads tags as clients send them with an upload.
pub(crate) fn parse(header: &str) -> Result<Tags, TagError> {
    let wrong = || TagError::Form(header.to_owned());
    let pairs = header.split('&').filter(|pair| !pair.is_empty());
    let decoded = pairs.map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode_value(key).ok_or_else(wrong)?, decode_value(value).ok_or_else(wrong)?))
    });
    decoded.collect()
}

/// Writes tags as [`parse`] reads them.
pub(crate) fn format(tags: &Tags) -> String {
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
    fn tags_are_read_as_they_were_written() {
        for (header, wanted) in [
            ("a=1&b=", tags(&[("a", "1"), ("b", "")])),
            ("a+b=%C3%A9%2B&c", tags(&[("a b", "é+"), ("c", "")])),
            ("", Vec::new()),
        ] {
            let read = parse(header).unwrap();
            assert_eq!(read, wanted);
            assert_eq!(parse(&format(&read)).unwrap(), wanted);
        }
        parse("a=%zz").unwrap_err();
        parse("a=%FF").unwrap_err();
    }

    #[test]
    fn what_aws_refuses_is_refused() {
        assert_eq!(check(&tags(&[("a", "1"), ("b é", "x:/@")]), 10), Ok(()));
        for wrong in [
            tags(&[("", "1")]),
            tags(&[("aws:x", "1")]),
            tags(&[("a", "1"), ("a", "2")]),
            tags(&[("a", "<")]),
            tags(&[(&"k".repeat(129), "")]),
            tags(&[("a", &"v".repeat(257))]),
        ] {
            check(&wrong, 10).unwrap_err();
        }
        check(&tags(&[("a", ""), ("b", "")]), 1).unwrap_err();
    }
}
