//! Record versions. Each retained version is one `cas` row, and the newest sorts first.
//!
//! Superseded versions stay in place, so a write adds one row instead of two. The trade-off is that a read
//! needs a seek to the record's first row.

use bytes::Bytes;
use rocksdb::{DBRawIterator, ReadOptions, Snapshot};

use crate::{
    Engine, EngineError, NamespaceId,
    cache_only::lookup_options,
    engine::CAS,
    keys,
    recent::{Current, NewestRow},
};

/// One version of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Version<'a> {
    /// The revision that wrote this version.
    pub(crate) number: u64,
    /// `None` for a tombstone.
    pub(crate) value: Option<&'a [u8]>,
}

impl Version<'_> {
    pub(crate) fn summary(self) -> NewestRow {
        (self.number, self.value.map(|value| Current::new(self.number, value)))
    }
}

/// Looks up the newest versions of records in a consistent view of RocksDB.
pub(crate) struct VersionReader<'a>(DBRawIterator<'a>);

/// A version number and its value, or `None` for a tombstone.
pub(crate) type OwnedVersion = (u64, Option<Bytes>);

impl<'a> VersionReader<'a> {
    pub(crate) fn open(engine: &'a Engine) -> Result<Self, EngineError> {
        Ok(Self(engine.db.raw_iterator_cf_opt(engine.family(CAS)?, single_record_options())))
    }

    /// Reads from an existing RocksDB snapshot.
    pub(crate) fn in_view(engine: &Engine, view: &'a Snapshot<'a>) -> Result<Self, EngineError> {
        Ok(Self(view.raw_iterator_cf_opt(engine.family(CAS)?, single_record_options())))
    }

    /// A copy of a record's newest version.
    pub(crate) fn newest_owned(
        &mut self,
        namespace: NamespaceId,
        key: &[u8],
    ) -> Result<Option<OwnedVersion>, EngineError> {
        let version = self.newest(&keys::versions_start(namespace, key))?;
        Ok(version.map(|version| (version.number, version.value.map(Bytes::copy_from_slice))))
    }

    /// Returns a record's newest version, given the lower bound of its `cas` keys.
    pub(crate) fn newest(&mut self, start_key: &[u8]) -> Result<Option<Version<'_>>, EngineError> {
        self.0.seek(start_key);
        self.0.status()?;
        let row = self.0.item().filter(|(row, _)| keys::record_prefix(row) == keys::record_prefix(start_key));
        row.map(|(row, value)| decode(row, value)).transpose()
    }
}

fn single_record_options() -> ReadOptions {
    let mut options = lookup_options();
    options.set_prefix_same_as_start(true);
    options
}

/// Decodes a `cas` row.
pub(crate) fn decode<'a>(row: &[u8], value: &'a [u8]) -> Result<Version<'a>, EngineError> {
    let (number, put) = keys::version_of(row)?;
    Ok(Version { number, value: put.then_some(value) })
}
