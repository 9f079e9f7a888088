//! Parses the path of a request, and the range of S3's response. There is no I/O.

use std::ops::Range;

use percent_encoding::percent_decode_str;

use crate::handling::INDEX_PAGE;

/// The key for a path, or `None` if the path is malformed or could be read as leaving its directory.
pub(super) fn key_for(path: &str) -> Option<String> {
    let mut key = percent_decode_str(path.strip_prefix('/')?).decode_utf8().ok()?.into_owned();
    if key.split(['/', '\\']).any(|segment| matches!(segment, "." | "..")) || key.contains(char::is_control) {
        return None;
    }
    // An encoded slash at the end names no directory, because access rules do not read it as one.
    if path.ends_with('/') {
        key.push_str(INDEX_PAGE);
    }
    Some(key)
}

/// The bytes of an object that belong to a response's body, and follow those received.
pub(super) fn missing_range(content_range: Option<&str>, body_bytes: u64, received_bytes: u64) -> Range<u64> {
    let bounds = content_range.and_then(|range| range.strip_prefix("bytes ")?.split_once('-'));
    let start: u64 = bounds.and_then(|(start, _)| start.parse().ok()).unwrap_or_default();
    start.saturating_add(received_bytes)..start.saturating_add(body_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_decoded_once_and_stays_in_its_directory() {
        for (path, expected) in [
            ("/", Some("index.html")),
            ("/docs/", Some("docs/index.html")),
            ("/docs%2F", Some("docs/")),
            ("/a%20b+c.txt", Some("a b+c.txt")),
            ("/%252e%252e/x", Some("%2e%2e/x")),
            ("/../other/x", None),
            ("/a/%2e%2e/x", None),
            ("/a/..%2Fx", None),
            ("/a/..%5Cx", None),
            ("/a%00", None),
            ("/%ff", None),
            ("*", None),
        ] {
            assert_eq!(key_for(path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn missing_range_follows_the_received_bytes() {
        assert_eq!(missing_range(None, 100, 30), 30..100);
        assert_eq!(missing_range(Some("bytes 50-99/200"), 50, 30), 80..100);
    }

    #[test]
    fn huge_range_does_not_overflow() {
        assert!(missing_range(Some("bytes 18446744073709551615-0/1"), 2, 1).is_empty());
    }
}
