//! Plans an import by comparing the listings of both sides. Pure.

use std::collections::HashSet;

use lightningstor_client::{Listed, copy::is_md5};

/// The length of `2026-12-18T05:20:54`. Not all servers report sub-second precision.
const TIMESTAMP_SECONDS_LEN: usize = 19;
/// Replaces the size of a version whose data is lost, so that it matches no source version.
pub(super) const LOST_BYTES: u64 = u64::MAX;

/// Returns the source versions to copy: those after the last one that exists at the destination. Both lists
/// are ordered oldest first. An unversioned object counts as a single version.
pub(super) fn missing<'a>(source: &'a [Listed], existing: &[Listed]) -> &'a [Listed] {
    let is_current = source.last().zip(existing.last()).is_some_and(|(source, newest)| {
        // Without an MD5, another version of the same size looks like a copy, unless an older version has
        // exactly this ETag.
        let is_older = source.etag != newest.etag
            && !source.etag.is_empty()
            && existing.iter().any(|older| older.etag == source.etag);
        is_copy(source, newest) && !is_older
    });
    let copied_count = copies(source, existing).count();
    // The source may have deleted its newest version or marker since the last import. The previous one is
    // then copied again to make it current at the destination too.
    let copied_count =
        if is_current { copied_count } else { copied_count.min(source.len().saturating_sub(1)) };
    source.get(copied_count..).unwrap_or_default()
}

/// Pairs the oldest source versions with their copies, up to the first that has none.
pub(super) fn copies<'a>(
    source: &'a [Listed],
    existing: &'a [Listed],
) -> impl Iterator<Item = (&'a Listed, &'a Listed)> {
    let mut existing = existing.iter();
    // The destination may have extra versions in between, which were written locally or have since been
    // deleted at the source.
    source.iter().map_while(move |source| Some((source, existing.find(|copy| is_copy(source, copy))?)))
}

/// Returns the destination's versions whose data no source version has.
pub(super) fn extra<'a>(source: &'a [Listed], existing: &'a [Listed]) -> impl Iterator<Item = &'a Listed> {
    let etags: HashSet<_> = source.iter().map(|version| &version.etag).collect();
    let matched: HashSet<_> = copies(source, existing).map(|(_, copy)| &copy.version).collect();
    let versions = existing.iter().filter(|version| version.version.is_some() && !version.is_marker);
    versions.filter(move |version| !etags.contains(&version.etag) && !matched.contains(&version.version))
}

/// Whether `existing` is a copy of `source`.
///
/// Equal ETags prove equal data. Different ETags prove different data only if both are MD5 digests.
/// Otherwise, a copy must be at least as new as its source. An unversioned object must be that new in any
/// case, because it may have been rewritten with the same data and different headers; a version cannot
/// change.
fn is_copy(source: &Listed, existing: &Listed) -> bool {
    if source.is_marker || existing.is_marker {
        return source.is_marker && existing.is_marker;
    }
    let is_newer = modified_seconds(existing) >= modified_seconds(source);
    let is_match = match source.etag == existing.etag {
        true => is_newer || source.version.is_some(),
        false => is_newer && !md5_differs(source, existing),
    };
    source.bytes == existing.bytes && is_match
}

fn modified_seconds(listed: &Listed) -> Option<&str> {
    listed.modified.get(..TIMESTAMP_SECONDS_LEN)
}

/// Whether both ETags are MD5 digests and differ.
fn md5_differs(a: &Listed, b: &Listed) -> bool {
    a.etag != b.etag && is_md5(&a.etag) && is_md5(&b.etag)
}

/// Whether the ETag is the only evidence that `source` has not been copied. An encrypted object's ETag looks
/// like an MD5 but is unrelated to its data.
pub(super) fn differs_only_by_etag(source: &Listed, existing: &[Listed]) -> bool {
    let mut same_size =
        existing.iter().filter(|existing| !existing.is_marker && existing.bytes == source.bytes).peekable();
    !source.is_marker && same_size.peek().is_some() && same_size.all(|existing| md5_differs(source, existing))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "0cc175b9c0f1b6a831c399e269772661";
    const B: &str = "92eb5ffee6ae2fec3ad71c777531578f";

    fn object(etag: &str, minute: u8) -> Listed {
        let modified = format!("2026-12-18T05:{minute:02}:00.000Z");
        Listed { bytes: 1, etag: etag.to_owned(), modified, ..Listed::default() }
    }

    fn version(etag: &str, minute: u8) -> Listed {
        Listed { version: Some(minute.to_string()), ..object(etag, minute) }
    }

    fn marker(minute: u8) -> Listed {
        Listed { is_marker: true, bytes: 0, ..version("", minute) }
    }

    #[test]
    fn missing_or_changed_object_is_copied() {
        let is_copied = |source: Listed, existing: &[Listed]| !missing(&[source], existing).is_empty();
        assert!(is_copied(object(A, 1), &[]));
        assert!(!is_copied(object(A, 1), &[object(A, 2)]));
        assert!(is_copied(object(A, 1), &[object(B, 2)]), "different data");
        assert!(
            is_copied(object(A, 3), &[object(A, 2)]),
            "rewritten at the source, possibly with new headers"
        );
        assert!(is_copied(object(A, 1), &[Listed { bytes: 2, ..object(A, 2) }]));
        // The copy has different part boundaries than the source.
        assert!(!is_copied(object("1-3", 1), &[object("2-2", 2)]));
        assert!(is_copied(object("1-3", 3), &[object("2-2", 2)]));
    }

    #[test]
    fn copy_resumes_after_existing_versions() {
        let source = [version(A, 1), marker(2), version(B, 3), version(A, 4)];
        let count = |existing: &[Listed]| missing(&source, existing).len();
        assert_eq!(count(&[]), 4);
        assert_eq!(count(&[version(A, 11), marker(12)]), 2);
        assert_eq!(count(&[version(A, 11), marker(12), version(B, 13), version(A, 14)]), 0);
        // The source has deleted its oldest version, and the destination has a newer local write.
        assert_eq!(count(&[version(B, 10), version(A, 11), marker(12), version(B, 13), version(B, 14)]), 1);
        // A version with a matching ETag counts as copied regardless of timestamps.
        assert_eq!(count(&[version(A, 0), marker(0)]), 2);
    }

    #[test]
    fn lost_version_is_copied_again_with_its_successors() {
        let source = [version(A, 1), version(B, 2)];
        let lost = Listed { bytes: LOST_BYTES, ..version(A, 11) };
        let existing = [lost, version(B, 12), version(A, 13), version(B, 14)];
        assert_eq!(missing(&source, &existing[..2]), source);
        assert_eq!(missing(&source, &existing), []);
    }

    #[test]
    fn version_deleted_at_the_source_is_extra() {
        let source = [version(B, 2), version("1-3", 3)];
        let existing = [version(A, 11), version(B, 12), marker(13), version("2-2", 14)];
        assert_eq!(extra(&source, &existing).collect::<Vec<_>>(), [&existing[0]]);
    }

    #[test]
    fn etag_only_difference_requires_two_md5s() {
        assert!(differs_only_by_etag(&object(A, 1), &[object(B, 2)]));
        assert!(!differs_only_by_etag(&object(A, 1), &[]));
        assert!(!differs_only_by_etag(&object(A, 1), &[object(B, 2), object(A, 3)]));
        assert!(!differs_only_by_etag(&object(A, 1), &[object("1-3", 2)]));
        assert!(!differs_only_by_etag(&marker(1), &[marker(2)]));
    }

    #[test]
    fn version_current_again_is_recopied() {
        for (etag, deleted) in [(A, version(B, 12)), (A, marker(12)), ("1-2", version("2-2", 12))] {
            let source = [version(etag, 1)];
            let existing = [version(etag, 11), deleted, version(etag, 13)];
            assert_eq!(missing(&source, &existing[..2]), source);
            assert_eq!(missing(&source, &existing), []);
        }
    }
}
