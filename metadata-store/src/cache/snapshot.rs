//! A cache's contents. Pure: no store or clock.

use std::{collections::BTreeMap, sync::Arc};

use crate::{Entity, Event, Record, Revision, StoreError, Version};

/// The size limits of a cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheLimits {
    /// Maximum number of records.
    pub records_max: usize,
    /// Maximum total size of keys and values.
    pub bytes_max: usize,
}

impl Default for CacheLimits {
    fn default() -> CacheLimits {
        CacheLimits { records_max: 100_000, bytes_max: 256 << 20 }
    }
}

/// The records exceed the [`CacheLimits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{found} {what} exceed the cache's limit of {most}; the cache is unchanged")]
pub(super) struct LimitExceeded {
    what: &'static str,
    found: usize,
    most: usize,
}

type Records = BTreeMap<Arc<str>, Arc<Record>>;

/// An immutable view of the records at one revision.
#[derive(Debug, Default)]
pub struct Snapshot {
    records: Arc<Records>,
    version: Version,
}

impl Snapshot {
    /// The snapshot's revision, or 0 before the initial list.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the record stored at `key`.
    pub fn get(&self, key: &str) -> Option<&Record> {
        self.records.get(key).map(Arc::as_ref)
    }

    /// Decodes the record stored at `key`.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the value is not a valid `E`.
    pub fn entity<E: Entity>(&self, key: &str) -> Result<Option<E>, StoreError> {
        self.get(key).map(Record::decode).transpose()
    }

    /// Iterates over the records under `prefix` in key order.
    pub fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Record> {
        let entries =
            self.records.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        entries.take_while(move |(key, _)| key.starts_with(prefix)).map(|(_, record)| record.as_ref())
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// True if the snapshot has no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

/// Accumulates the changes for the next snapshot.
#[derive(Debug)]
pub(super) struct SnapshotBuilder {
    records: Arc<Records>,
    version: Version,
    bytes: usize,
    limits: CacheLimits,
}

impl SnapshotBuilder {
    pub(super) fn new(limits: CacheLimits) -> SnapshotBuilder {
        SnapshotBuilder { records: Arc::default(), version: Version::ABSENT, bytes: 0, limits }
    }

    /// Snapshots the current state. The next change clones the map (not the records) if the snapshot is still
    /// in use.
    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot { records: Arc::clone(&self.records), version: self.version }
    }

    /// Adds a page of the initial list.
    pub(super) fn add_page(&mut self, page: Vec<Record>, revision: Version) -> Result<(), LimitExceeded> {
        page.into_iter().for_each(|record| self.put(record));
        self.version = revision;
        self.check_limits()
    }

    /// Applies a revision from the watch. After an error the builder must be discarded.
    pub(super) fn apply(&mut self, revision: Revision) -> Result<(), LimitExceeded> {
        let Revision { version, events } = revision;
        for Event { key, value, .. } in events {
            match value {
                Some(value) => self.put(Record { key, value, version }),
                None => self.remove(&key),
            }
        }
        self.version = version;
        self.check_limits()
    }

    fn put(&mut self, record: Record) {
        self.bytes += size(&record);
        let replaced = Arc::make_mut(&mut self.records).insert(record.key.as_str().into(), record.into());
        self.bytes -= replaced.map_or(0, |record| size(&record));
    }

    fn remove(&mut self, key: &str) {
        let removed = Arc::make_mut(&mut self.records).remove(key);
        self.bytes -= removed.map_or(0, |record| size(&record));
    }

    fn check_limits(&self) -> Result<(), LimitExceeded> {
        let CacheLimits { records_max, bytes_max } = self.limits;
        let check =
            |what, found, most| if found > most { Err(LimitExceeded { what, found, most }) } else { Ok(()) };
        check("records", self.records.len(), records_max)?;
        check("bytes", self.bytes, bytes_max)
    }
}

fn size(record: &Record) -> usize {
    record.key.len() + record.value.len()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn event(key: &str, value: Option<&'static str>) -> Event {
        Event { key: key.to_owned(), value: value.map(Bytes::from), previous: Version::ABSENT }
    }

    fn revision(version: u64, events: Vec<Event>) -> Revision {
        Revision { version: Version(version), events }
    }

    #[test]
    fn snapshot_is_unaffected_by_later_changes() {
        let mut builder = SnapshotBuilder::new(CacheLimits::default());
        builder.apply(revision(1, vec![event("/a/1", Some("1")), event("/a2", Some("1"))])).unwrap();
        let before = builder.snapshot();
        builder.apply(revision(2, vec![event("/a/1", None), event("/a/2", Some("2"))])).unwrap();
        let after = builder.snapshot();
        let keys =
            |snapshot: &Snapshot| snapshot.under("/a/").map(|record| record.key.clone()).collect::<Vec<_>>();
        assert_eq!((keys(&before), before.version()), (vec!["/a/1".to_owned()], Version(1)));
        assert_eq!((keys(&after), after.version()), (vec!["/a/2".to_owned()], Version(2)));
        assert_eq!(after.get("/a/2").map(|record| record.version), Some(Version(2)));
    }

    #[test]
    fn oversized_revision_reports_the_limit() {
        let mut builder = SnapshotBuilder::new(CacheLimits { records_max: 2, bytes_max: 20 });
        builder.apply(revision(1, vec![event("/1", Some("123")), event("/2", Some("123"))])).unwrap();
        builder.apply(revision(2, vec![event("/1", None), event("/3", Some("1234567890"))])).unwrap();
        let error = builder.apply(revision(3, vec![event("/2", Some("12345678"))])).unwrap_err();
        assert_eq!(error.to_string(), "22 bytes exceed the cache's limit of 20; the cache is unchanged");
    }
}
