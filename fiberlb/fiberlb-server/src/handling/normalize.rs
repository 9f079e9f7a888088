//! The different ways in which servers interpret a path (RFC 3986 §6.2.2 and common extensions). A reject
//! policy must be checked against all of them.
//!
//! Routing, stripping and rejecting all use the [`normalized`] path.

use std::borrow::Cow;

use percent_encoding::{percent_decode_str, percent_encode_byte};

use crate::metadata::handling::{
    ActionRecord, Comparison, HandlingRecord, PartRecord, PolicyRecord, RuleRecord,
};

/// True if the listener routes or controls access by path, or strips a prefix. Other listeners forward the
/// path unchanged.
pub(super) fn is_needed(listener: &HandlingRecord) -> bool {
    let reads_path = |rule: &RuleRecord| {
        let matches_all = rule.comparison == Comparison::StartsWith && rule.value == "/";
        matches!(rule.part, PartRecord::Path | PartRecord::FileType) && rule.is_enabled && !matches_all
    };
    let depends_on_path = |policy: &PolicyRecord| match &policy.action {
        ActionRecord::Reject => false,
        ActionRecord::Forward { rewrite, .. } if !rewrite.strip_path_prefix.is_empty() => true,
        _ => policy.rules.iter().any(reads_path),
    };
    !listener.rewrite.strip_path_prefix.is_empty()
        || listener.access_rules.iter().any(super::access_rules::reads_path)
        || listener.policies.iter().filter(|policy| policy.is_enabled).any(depends_on_path)
}

fn split_query(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}

/// A target whose path has canonical escapes and no dot segments. Encoded and repeated slashes stay, since
/// they can carry meaning.
pub(super) fn normalized(target: &str) -> Cow<'_, str> {
    let (path, query) = split_query(target);
    if !path.as_bytes().windows(2).any(|pair| matches!(pair, [_, b'%'] | [b'/', b'.'])) {
        return Cow::Borrowed(target);
    }
    let path = canonical_escapes(path);
    Cow::Owned(remove_dot_segments(&mut path.split('/').map(str::to_owned), false) + query)
}

/// Decodes unreserved characters and writes other escapes in upper case.
pub(super) fn canonical_escapes(text: &str) -> Cow<'_, str> {
    let Some((start, rest)) = text.split_once('%') else { return Cow::Borrowed(text) };
    let mut output = start.to_owned();
    for part in rest.split('%') {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) else {
            // A stray percent sign must not form a new escape with decoded characters.
            output.extend(["%25", part]);
            continue;
        };
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            output.push(byte.into());
        } else {
            output.push_str(percent_encode_byte(byte));
        }
        output.push_str(&part[2..]);
    }
    Cow::Owned(output)
}

/// Whether some servers would still find `..` in the normalized path, as in `..%2F` or `..;`.
pub(super) fn hides_parent_segment(target: &str) -> bool {
    let path = normalized(split_query(target).0);
    path.contains("..")
        && decode(&path).split(['/', '\\']).any(|segment| segment.split(';').next() == Some(".."))
}

pub(super) fn decode(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// Returns the decoded interpretations of a path. The list is empty if the path is unambiguous.
pub(super) fn interpretations(path: &str) -> Vec<String> {
    let is_ambiguous = |pair: &[u8]| matches!(pair, [_, b'%' | b'\\' | b';'] | [b'/', b'/' | b'.']);
    if !path.as_bytes().windows(2).any(is_ambiguous) {
        return Vec::new();
    }
    let decoded = decode(path);
    let mut paths = Vec::new();
    for merges_slashes in [false, true] {
        let resolve =
            |segments: &mut dyn Iterator<Item = String>| remove_dot_segments(segments, merges_slashes);
        // Servlet containers drop path parameters, and Windows servers treat a backslash as a slash.
        let strip_parameters = |segment: &str| segment.split(';').next().unwrap_or_default().to_owned();
        paths.extend([
            resolve(&mut path.split('/').map(decode)),
            resolve(&mut path.split('/').map(|segment| decode(&strip_parameters(segment)))),
            resolve(&mut decoded.split('/').map(str::to_owned)),
            resolve(&mut decoded.split(['/', '\\']).map(str::to_owned)),
        ]);
    }
    paths.push(decoded);
    paths.sort_unstable();
    paths.dedup();
    paths
}

/// RFC 3986 §5.2.4.
fn remove_dot_segments(segments: &mut dyn Iterator<Item = String>, merges_slashes: bool) -> String {
    let mut output = Vec::new();
    let mut ends_in_slash = false;
    for segment in segments.skip(1) {
        ends_in_slash = matches!(segment.as_str(), "." | "..") || (merges_slashes && segment.is_empty());
        if segment == ".." {
            output.pop();
        } else if !ends_in_slash {
            output.push(segment);
        }
    }
    output.extend(ends_in_slash.then(String::new));
    format!("/{}", output.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalization_is_idempotent_and_keeps_the_query() {
        for (target, expected) in [
            ("/api/../private", "/private"),
            ("/api/%2e%2E/private?a=/../%61", "/private?a=/../%61"),
            ("/%61pi/./a%2fb//c/", "/api/a%2Fb//c/"),
            ("/../..", "/"),
            ("/%%32%65", "/%252e"),
            ("/.well-known/a..b", "/.well-known/a..b"),
            ("*", "*"),
        ] {
            assert_eq!(normalized(target), expected);
            assert_eq!(normalized(expected), expected);
            assert!(!hides_parent_segment(target), "{target}");
        }
    }

    #[test]
    fn disguised_parent_segments_are_detected() {
        for target in ["/a/..%2fb", "/a/%2e%2e%5Cb", "/a/..;x/b", "/a/..\\b", "/a/b%2F.."] {
            assert!(hides_parent_segment(target), "{target}");
        }
    }
}
