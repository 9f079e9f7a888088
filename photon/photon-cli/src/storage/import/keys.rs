//! Groups a version listing by key, with each key's versions ordered from oldest to newest.

use lightningstor_client::{Listed, Pages, S3Error};

/// A key with all its listed versions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) name: String,
    /// Oldest first. An unversioned listing has exactly one entry per key.
    pub(super) versions: Vec<Listed>,
}

/// A paginated listing, grouped by key.
pub(super) struct Keys<'a> {
    pages: Pages<'a>,
    /// The last key of the previous page, whose versions may continue on the next page.
    partial_key: Option<Key>,
    is_ordered: bool,
}

impl<'a> Keys<'a> {
    pub(super) fn new(pages: Pages<'a>) -> Self {
        Self { pages, partial_key: None, is_ordered: false }
    }

    /// Trusts the order of the listing. LightningSTOR lists versions and delete markers in their true order,
    /// regardless of their timestamps.
    pub(super) fn in_order(pages: Pages<'a>) -> Self {
        Self { pages, partial_key: None, is_ordered: true }
    }

    /// Returns the next batch of complete keys, which may be empty, or `None` at the end of the listing.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Key>>, S3Error> {
        let Some(page) = self.pages.next().await? else { return Ok(None) };
        let mut keys =
            group_by_key(self.partial_key.take(), if self.is_ordered { page } else { sort_page(page) });
        if !self.pages.is_at_end() {
            self.partial_key = keys.pop();
        }
        keys.iter_mut().for_each(|key| key.versions.reverse());
        Ok(Some(keys))
    }
}

/// Groups consecutive entries by key, preserving their order.
fn group_by_key(partial_key: Option<Key>, entries: Vec<Listed>) -> Vec<Key> {
    let mut keys: Vec<Key> = partial_key.into_iter().collect();
    for entry in entries {
        match keys.last_mut().filter(|key| key.name == entry.key) {
            Some(key) => key.versions.push(entry),
            None => keys.push(Key { name: entry.key.clone(), versions: vec![entry] }),
        }
    }
    keys
}

/// Orders a page by key, newest first within each key. Some servers list versions and delete markers as two
/// separate runs, which must be merged by timestamp.
fn sort_page(page: Vec<Listed>) -> Vec<Listed> {
    if is_in_order(&page) {
        return page;
    }
    let (markers, versions): (Vec<_>, Vec<_>) = page.into_iter().partition(|entry| entry.is_marker);
    let mut markers = markers.into_iter().peekable();
    let mut sorted = Vec::with_capacity(versions.len() + markers.len());
    for version in versions {
        while let Some(marker) = markers.next_if(|marker| is_before(marker, &version)) {
            sorted.push(marker);
        }
        sorted.push(version);
    }
    sorted.extend(markers);
    sorted
}

/// Whether the page is already ordered by key, newest first. Timestamps have one-second resolution, so
/// entries with equal timestamps count as ordered.
fn is_in_order(page: &[Listed]) -> bool {
    let switches = page.windows(2).filter(|pair| pair[0].is_marker != pair[1].is_marker);
    let follows = |pair: &[Listed]| {
        let [previous, next] = pair else { return false };
        let is_older = !next.is_latest && next.modified <= previous.modified;
        previous.key < next.key || (previous.key == next.key && is_older)
    };
    // A server that lists versions and delete markers separately switches between them only once.
    switches.count() > 1 || page.windows(2).all(follows)
}

fn is_before(marker: &Listed, version: &Listed) -> bool {
    let is_newer = marker.is_latest || (!version.is_latest && marker.modified > version.modified);
    marker.key < version.key || (marker.key == version.key && is_newer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a listing: `a3!` is a delete marker for `a` at time 3, and `a4*` is its latest version.
    fn parse_listing(text: &str) -> Vec<Listed> {
        let parse_entry = |word: &str| Listed {
            key: word[..1].to_owned(),
            modified: word[1..2].to_owned(),
            is_marker: word.contains('!'),
            is_latest: word.contains('*'),
            ..Listed::default()
        };
        text.split_whitespace().map(parse_entry).collect()
    }

    #[test]
    fn delete_markers_are_merged_among_versions() {
        for (input, expected) in [
            ("a5* a2 b1 a3! b4!* c1!*", "a5* a3! a2 b4!* b1 c1!*"),
            ("a3! b4!* c1!* a5* a2 b1", "a5* a3! a2 b4!* b1 c1!*"),
            ("a2 a2!*", "a2!* a2"),
            // Within one second, the server's order is kept.
            ("a2! a2 b1", "a2! a2 b1"),
            ("a2 a2! b1!", "a2 a2! b1!"),
            // An interleaved listing is trusted over the timestamps.
            ("a2!* a3 a1! b1", "a2!* a3 a1! b1"),
            ("a1* a2", "a1* a2"),
            ("", ""),
        ] {
            assert_eq!(sort_page(parse_listing(input)), parse_listing(expected), "{input}");
        }
    }

    #[test]
    fn key_spanning_pages_is_grouped() {
        let mut keys = group_by_key(None, parse_listing("a3 a2 b9 b8"));
        let partial_key = keys.pop();
        let names =
            |keys: &[Key]| keys.iter().map(|key| (key.name.clone(), key.versions.len())).collect::<Vec<_>>();
        assert_eq!(names(&keys), [("a".to_owned(), 2)]);
        let keys = group_by_key(partial_key, parse_listing("b7 c1"));
        assert_eq!(names(&keys), [("b".to_owned(), 3), ("c".to_owned(), 1)]);
    }
}
