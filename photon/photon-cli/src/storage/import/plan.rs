//! Plans an import by comparing the listings of both sides. Pure.

use lightningstor_client::{Listed, copy::is_md5};

/// Characters of `2026-12-18T05:20:54`: not everybody tells time more exactly.
const TO_SECONDS: usize = 19;

/// The versions that are to be copied: those behind the last that is there. Both lists begin with the oldest; an object without
/// versions is its only one.
pub(super) fn missing<'a>(wanted: &'a [Listed], there: &[Listed]) -> &'a [Listed] {
    let is_current = wanted.last().zip(there.last()).is_some_and(|(wanted, newest)| {
        // Without an MD5, another version of the same size looks like a copy, unless an older one has the very ETag.
        let is_older = wanted.etag != newest.etag
            && !wanted.etag.is_empty()
            && there.iter().any(|older| older.etag == wanted.etag);
        is_copy(wanted, newest) && !is_older
    });
    let mut there = there.iter();
    // What is there may have more in between: somebody wrote it, or the source has forgotten it since.
    let known = wanted.iter().take_while(|wanted| there.any(|there| is_copy(wanted, there))).count();
    // The source may have deleted its newest version or marker since. Then the one before it is copied once more, to be current here too.
    let known = if is_current { known } else { known.min(wanted.len().saturating_sub(1)) };
    wanted.get(known..).unwrap_or_default()
}

/// Whether something is a copy of what is wanted.
///
/// Equal ETags are proof of equal data, and different ones of different data if both are an MD5. Otherwise, a copy is younger than
/// what it is a copy of. An object that was written anew with the same data may have other headers; a version never has.
fn is_copy(wanted: &Listed, there: &Listed) -> bool {
    if wanted.is_marker || there.is_marker {
        return wanted.is_marker && there.is_marker;
    }
    let is_younger = time(there) >= time(wanted);
    let is_alike = match wanted.etag == there.etag {
        true => is_younger || wanted.version.is_some(),
        false => is_younger && !differ(wanted, there),
    };
    wanted.bytes == there.bytes && is_alike
}

fn time(listed: &Listed) -> Option<&str> {
    listed.modified.get(..TO_SECONDS)
}

/// Whether the ETags say that the data is not the same.
fn differ(one: &Listed, other: &Listed) -> bool {
    one.etag != other.etag && is_md5(&one.etag) && is_md5(&other.etag)
}

/// Whether nothing but its ETag says that something is not there. Of encrypted objects, that says nothing about the data.
pub(super) fn is_doubtful(wanted: &Listed, there: &[Listed]) -> bool {
    let mut alike = there.iter().filter(|there| !there.is_marker && there.bytes == wanted.bytes).peekable();
    !wanted.is_marker && alike.peek().is_some() && alike.all(|there| differ(wanted, there))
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
    fn object_is_copied_when_it_is_missing_or_different() {
        let is_copied = |wanted: Listed, there: &[Listed]| !missing(&[wanted], there).is_empty();
        assert!(is_copied(object(A, 1), &[]));
        assert!(!is_copied(object(A, 1), &[object(A, 2)]));
        assert!(is_copied(object(A, 1), &[object(B, 2)]), "other data");
        assert!(is_copied(object(A, 3), &[object(A, 2)]), "it was written anew, and may have other headers");
        assert!(is_copied(object(A, 1), &[Listed { bytes: 2, ..object(A, 2) }]));
        // In other parts than at the source.
        assert!(!is_copied(object("1-3", 1), &[object("2-2", 2)]));
        assert!(is_copied(object("1-3", 3), &[object("2-2", 2)]));
    }

    #[test]
    fn versions_go_on_behind_those_that_are_there() {
        let wanted = [version(A, 1), marker(2), version(B, 3), version(A, 4)];
        let count = |there: &[Listed]| missing(&wanted, there).len();
        assert_eq!(count(&[]), 4);
        assert_eq!(count(&[version(A, 11), marker(12)]), 2);
        assert_eq!(count(&[version(A, 11), marker(12), version(B, 13), version(A, 14)]), 0);
        // The source has forgotten its oldest, and somebody has written here since.
        assert_eq!(count(&[version(B, 10), version(A, 11), marker(12), version(B, 13), version(B, 14)]), 1);
        // A copy is there for good, whatever the clocks say.
        assert_eq!(count(&[version(A, 0), marker(0)]), 2);
    }

    #[test]
    fn only_another_md5_is_doubtful() {
        assert!(is_doubtful(&object(A, 1), &[object(B, 2)]));
        assert!(!is_doubtful(&object(A, 1), &[]));
        assert!(!is_doubtful(&object(A, 1), &[object(B, 2), object(A, 3)]));
        assert!(!is_doubtful(&object(A, 1), &[object("1-3", 2)]));
        assert!(!is_doubtful(&marker(1), &[marker(2)]));
    }

    #[test]
    fn version_that_is_current_again_at_the_source_is_copied_once_more() {
        for (good, deleted) in [(A, version(B, 12)), (A, marker(12)), ("1-2", version("2-2", 12))] {
            let (wanted, there) = ([version(good, 1)], [version(good, 11), deleted, version(good, 13)]);
            assert_eq!(missing(&wanted, &there[..2]), wanted);
            assert_eq!(missing(&wanted, &there), []);
        }
    }
}
