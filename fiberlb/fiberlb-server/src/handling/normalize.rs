//! The ways in which servers read a path (RFC 3986 §6.2.2 and common extensions). A policy that rejects must match them all.

use percent_encoding::percent_decode_str;

pub(super) fn decode(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// The decoded readings of a path; none if it has only the literal one.
pub(super) fn readings(path: &str) -> Vec<String> {
    let is_ambiguous = |pair: &[u8]| matches!(pair, [_, b'%' | b'\\' | b';'] | [b'/', b'/' | b'.']);
    if !path.as_bytes().windows(2).any(is_ambiguous) {
        return Vec::new();
    }
    let decoded = decode(path);
    let mut readings = Vec::new();
    for merges_slashes in [false, true] {
        let resolve =
            |segments: &mut dyn Iterator<Item = String>| remove_dot_segments(segments, merges_slashes);
        // Servlet containers drop path parameters, and Windows servers take a backslash for a slash.
        let bare = |segment: &str| segment.split(';').next().unwrap_or_default().to_owned();
        readings.extend([
            resolve(&mut path.split('/').map(decode)),
            resolve(&mut path.split('/').map(|segment| decode(&bare(segment)))),
            resolve(&mut decoded.split('/').map(str::to_owned)),
            resolve(&mut decoded.split(['/', '\\']).map(str::to_owned)),
        ]);
    }
    readings.push(decoded);
    readings.sort_unstable();
    readings.dedup();
    readings
}

/// RFC 3986 §5.2.4.
fn remove_dot_segments(segments: &mut dyn Iterator<Item = String>, merges_slashes: bool) -> String {
    let (mut kept, mut ends_in_slash) = (Vec::new(), false);
    for segment in segments.skip(1) {
        ends_in_slash = matches!(segment.as_str(), "." | "..") || (merges_slashes && segment.is_empty());
        if segment == ".." {
            kept.pop();
        } else if !ends_in_slash {
            kept.push(segment);
        }
    }
    kept.extend(ends_in_slash.then(String::new));
    format!("/{}", kept.join("/"))
}
