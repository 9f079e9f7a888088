//! Reduces a path to the forms under which some server could serve it. Pure.
//!
//! Servers decode up to three times, ignore case, merge slashes, take backslashes for slashes, and drop path
//! parameters or trailing dots. A path in which any of this uncovers a `..` is refused.

use std::iter;

use crate::handling::normalize::{self, decode};

const DECODINGS_MAX: usize = 3;

/// Whether a rule can be written with this path.
pub(crate) fn is_canonical_path(path: &str) -> bool {
    path.starts_with('/')
        && normalize::normalized(path) == normalize::canonical_escapes(path)
        && readings(path, "").is_some()
}

/// Whether `path` is `parent` or below it.
pub(super) fn is_within(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || parent.ends_with('/'))
}

/// The skeletons of a normalized path, each ending in a slash, or `None` if the path is ambiguous.
/// `optional_prefix` is a skeleton that may be added or removed.
pub(super) fn readings(path: &str, optional_prefix: &str) -> Option<Vec<String>> {
    if decodings(path).count() > DECODINGS_MAX + 1 {
        return None;
    }
    let mut readings = Vec::new();
    for decoded in decodings(path) {
        if decoded.split(['/', '\\']).any(is_parent_segment) {
            return None;
        }
        readings.push(skeleton(&decoded) + "/");
        if decoded.contains(';') {
            // A parameter can contain an encoded slash or a backslash.
            for separators in [&['/'][..], &['/', '\\']] {
                let segments: Vec<&str> = decoded.split(separators).map(without_parameters).collect();
                readings.push(skeleton(&segments.join("/")) + "/");
            }
        }
    }
    if !optional_prefix.is_empty() {
        let alias = |reading: &String| match reading.strip_prefix(optional_prefix) {
            Some(rest) if rest.starts_with('/') => rest.to_owned(),
            _ => format!("{optional_prefix}{reading}"),
        };
        let aliases: Vec<String> = readings.iter().map(alias).collect();
        readings.extend(aliases);
    }
    Some(readings)
}

/// A path in lower case, without escapes, parameters and empty segments. It keeps a final slash.
pub(super) fn skeleton(path: &str) -> String {
    let decoded = decodings(path).last().unwrap_or_default();
    // Through upper case, so that the long s and the dotless i fold as well.
    let folded = decoded.to_uppercase().to_lowercase();
    let mut output = String::with_capacity(folded.len());
    for segment in folded.split(['/', '\\']) {
        let name = without_parameters(segment).trim_end_matches(|last| last == '.' || is_padding(last));
        let name = name.trim_start_matches(is_padding);
        if !name.is_empty() {
            output.extend(["/", name]);
        }
    }
    if path.ends_with('/') {
        output.push('/');
    }
    output
}

/// The path, and each different result of decoding it again. Ends one step after the limit.
fn decodings(path: &str) -> impl Iterator<Item = String> {
    let next = |current: &String| Some(decode(current)).filter(|decoded| decoded != current);
    iter::successors(Some(path.to_owned()), next).take(DECODINGS_MAX + 2)
}

fn without_parameters(segment: &str) -> &str {
    segment.split([';', '?', '#', '\0']).next().unwrap_or_default()
}

fn is_padding(character: char) -> bool {
    character.is_whitespace() || character.is_control()
}

fn is_parent_segment(segment: &str) -> bool {
    without_parameters(segment).chars().filter(|character| !is_padding(*character)).eq("..".chars())
}

#[cfg(test)]
mod tests {
    use rand::{prelude::*, rngs::StdRng};

    use super::*;

    fn is_protected_or_refused(target: &str, prefix: &str) -> bool {
        let Some(readings) = readings(&normalize::normalized(target), "") else { return true };
        readings.iter().any(|reading| reading.starts_with(&skeleton(prefix)))
    }

    #[test]
    fn other_spellings_are_covered() {
        let spellings = "/admin /ADMIN/ //admin/ /%61dmin/x /%2561dmin/ /./admin /x/../admin /x/%2e%2e/admin \
            /x/..%2fadmin /x/%252e%252e/admin /x/..;/admin /admin;x/y /;x/admin /;%2fx/admin /admin%2fx \
            /admin\\x /%5cadmin /admin./x /admin%20/x /admin%00.png /admin%3f /adm%C4%B1n/ /x/.%09./admin";
        for target in spellings.split(' ') {
            assert!(is_protected_or_refused(target, "/admin/"), "{target}");
        }
        for target in ["/", "/administrator", "/x/admin/", "/a%2Fb", "/100%25", "/a..b/..."] {
            assert!(!is_protected_or_refused(target, "/admin/"), "{target}");
        }
    }

    #[test]
    fn every_interpretation_of_a_forwarded_path_is_covered() {
        let parts =
            ["/", "/", "admin", "%61dmin", "x", ".", "..", "%2e", "%2f", "\\", "%5c", ";", "%3b", "%25"];
        let mut covered = 0;
        for seed in 0..20_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let tail: String =
                (0..random.random_range(1..8)).map(|_| *parts.choose(&mut random).unwrap()).collect();
            let target = format!("/{tail}");
            let forwarded = normalize::normalized(&target);
            if normalize::interpretations(&forwarded).iter().any(|path| path.starts_with("/admin/")) {
                assert!(is_protected_or_refused(&target, "/admin/"), "{target}");
                covered += 1;
            }
        }
        assert!(covered > 100, "{covered}");
    }

    #[test]
    fn stripped_prefix_is_optional() {
        assert_eq!(readings("/api/a", "/api").unwrap(), ["/api/a/", "/a/"]);
        assert_eq!(readings("/a", "/api").unwrap(), ["/a/", "/api/a/"]);
    }
}
