//! Lists of versions as whole keys, each with its versions from the oldest to the newest.

use lightningstor_client::{Listed, Pages, S3Error};

/// A key with all that a list has of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) name: String,
    /// The oldest first. Where no versions are listed, there is one.
    pub(super) versions: Vec<Listed>,
}

/// A list by keys.
pub(super) struct Keys<'a> {
    pages: Pages<'a>,
    /// The last key of the page before, of which the next may have more.
    open: Option<Key>,
    is_ordered: bool,
}

impl<'a> Keys<'a> {
    pub(super) fn new(pages: Pages<'a>) -> Self {
        Self { pages, open: None, is_ordered: false }
    }

    /// For LightningSTOR, which lists versions and delete markers in their true order, whatever their times.
    pub(super) fn in_order(pages: Pages<'a>) -> Self {
        Self { pages, open: None, is_ordered: true }
    }

    /// The next keys, perhaps none; `None` at the end.
    ///
    /// # Errors
    /// Any.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Key>>, S3Error> {
        let Some(page) = self.pages.next().await? else { return Ok(None) };
        let mut keys = gathered(self.open.take(), if self.is_ordered { page } else { ordered(page) });
        if !self.pages.is_at_end() {
            self.open = keys.pop();
        }
        keys.iter_mut().for_each(|key| key.versions.reverse());
        Ok(Some(keys))
    }
}

/// Puts what belongs to one key together, as it comes.
fn gathered(open: Option<Key>, listed: Vec<Listed>) -> Vec<Key> {
    let mut keys: Vec<Key> = open.into_iter().collect();
    for listed in listed {
        match keys.last_mut().filter(|key| key.name == listed.key) {
            Some(key) => key.versions.push(listed),
            None => keys.push(Key { name: listed.key.clone(), versions: vec![listed] }),
        }
    }
    keys
}

/// A page in the order of its keys, of each the newest first. Some servers tell all versions together and all deletions together,
/// which has to be sorted out by their times.
fn ordered(page: Vec<Listed>) -> Vec<Listed> {
    if is_in_order(&page) {
        return page;
    }
    let (markers, versions): (Vec<_>, Vec<_>) = page.into_iter().partition(|listed| listed.is_marker);
    let mut markers = markers.into_iter().peekable();
    let mut ordered = Vec::with_capacity(versions.len() + markers.len());
    for version in versions {
        while let Some(marker) = markers.next_if(|marker| is_before(marker, &version)) {
            ordered.push(marker);
        }
        ordered.push(version);
    }
    ordered.extend(markers);
    ordered
}

/// Whether the page is told in this order. Times are in seconds, so that what is as old as what stands before it may be older.
fn is_in_order(page: &[Listed]) -> bool {
    let changes = page.windows(2).filter(|pair| pair[0].is_marker != pair[1].is_marker);
    let follows = |pair: &[Listed]| {
        let [one, next] = pair else { return false };
        let is_older = !next.is_latest && next.modified <= one.modified;
        one.key < next.key || (one.key == next.key && is_older)
    };
    // Who tells them apart changes once.
    changes.count() > 1 || page.windows(2).all(follows)
}

fn is_before(marker: &Listed, version: &Listed) -> bool {
    let is_newer = marker.is_latest || (!version.is_latest && marker.modified > version.modified);
    marker.key < version.key || (marker.key == version.key && is_newer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a3!` is the deletion of `a` at 3; `a4*` is its latest version.
    fn listed(text: &str) -> Vec<Listed> {
        let one = |word: &str| Listed {
            key: word[..1].to_owned(),
            modified: word[1..2].to_owned(),
            is_marker: word.contains('!'),
            is_latest: word.contains('*'),
            ..Listed::default()
        };
        text.split_whitespace().map(one).collect()
    }

    #[test]
    fn deletions_take_their_place_among_versions() {
        for (told, order) in [
            ("a5* a2 b1 a3! b4!* c1!*", "a5* a3! a2 b4!* b1 c1!*"),
            ("a3! b4!* c1!* a5* a2 b1", "a5* a3! a2 b4!* b1 c1!*"),
            ("a2 a2!*", "a2!* a2"),
            // Within one second, only the server knows.
            ("a2! a2 b1", "a2! a2 b1"),
            ("a2 a2! b1!", "a2 a2! b1!"),
            // Who tells them in their order knows better than the clocks.
            ("a2!* a3 a1! b1", "a2!* a3 a1! b1"),
            ("a1* a2", "a1* a2"),
            ("", ""),
        ] {
            assert_eq!(ordered(listed(told)), listed(order), "{told}");
        }
    }

    #[test]
    fn key_is_whole_across_pages() {
        let mut keys = gathered(None, listed("a3 a2 b9 b8"));
        let open = keys.pop();
        let names =
            |keys: &[Key]| keys.iter().map(|key| (key.name.clone(), key.versions.len())).collect::<Vec<_>>();
        assert_eq!(names(&keys), [("a".to_owned(), 2)]);
        let keys = gathered(open, listed("b7 c1"));
        assert_eq!(names(&keys), [("b".to_owned(), 3), ("c".to_owned(), 1)]);
    }
}
