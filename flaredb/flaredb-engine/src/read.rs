//! Reading one record of a Strong namespace.

use bytes::Bytes;

use crate::{
    EngineError, NamespaceId, NamespaceInfo, ReadError, Region,
    cache_only::lookup_options,
    engine::{CAS, META},
    fingerprint::Fingerprint,
    keys,
    recent::Current,
    region,
    versions::{OwnedVersion, VersionReader},
};

/// A value and the revision that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// The value.
    pub value: Bytes,
    /// The namespace's revision that wrote it.
    pub version: u64,
}

impl Region {
    /// Returns the record at `key`, and a namespace revision at which that result was current.
    ///
    /// # Errors
    /// If the namespace does not exist or the state cannot be read.
    pub fn get(&self, namespace: NamespaceId, key: &[u8]) -> Result<(Option<Versioned>, u64), ReadError> {
        self.guarded_lookup(|| self.get_with(&mut None, namespace, self.revision(namespace)?, key))
    }

    /// Like [`Region::get`] for each key, but faster. Stops once the values amount to `bytes_enough`.
    ///
    /// # Errors
    /// If the namespace does not exist or the state cannot be read.
    pub fn get_many(
        &self,
        namespace: NamespaceId,
        keys: &[Bytes],
        bytes_enough: usize,
    ) -> Result<Vec<(Option<Versioned>, u64)>, ReadError> {
        self.guarded_lookup(|| {
            let revision = self.revision(namespace)?;
            let mut reader = None;
            let mut reads = Vec::with_capacity(keys.len());
            let mut bytes = 0;
            for key in keys {
                let read = self.get_with(&mut reader, namespace, revision, key)?;
                bytes += read.0.as_ref().map_or(0, |record| record.value.len());
                reads.push(read);
                if bytes >= bytes_enough {
                    break;
                }
            }
            Ok(reads)
        })
    }

    fn revision(&self, namespace: NamespaceId) -> Result<u64, ReadError> {
        self.with_namespace(namespace, |info| info.revision).ok_or(ReadError::NoNamespace(namespace.0))
    }

    /// `revision` must have been read before `reader` was opened.
    fn get_with<'a>(
        &'a self,
        reader: &mut Option<VersionReader<'a>>,
        namespace: NamespaceId,
        revision: u64,
        key: &[u8],
    ) -> Result<(Option<Versioned>, u64), ReadError> {
        let latest = match (self.get_cached(namespace, key)?, reader) {
            (None, Some(reader)) => reader.newest_owned(namespace, key)?,
            (None, slot) => slot.insert(VersionReader::open(self.engine())?).newest_owned(namespace, key)?,
            (latest, _) => latest,
        };
        // There is not even a tombstone. The record may have been deleted and compacted after `revision` was
        // read.
        let Some((version, value)) = latest else { return self.get_consistent(namespace, key) };
        // The version may be newer than the revision that was read before it.
        Ok((value.map(|value| Versioned { value, version }), revision.max(version)))
    }

    /// Returns the value written at `version`, or `None` if that version is not a put of `key` or was
    /// compacted.
    pub fn version(
        &self,
        namespace: NamespaceId,
        key: &[u8],
        version: u64,
    ) -> Result<Option<Bytes>, ReadError> {
        self.guarded_read(|| {
            let row = keys::version(namespace, key, version, true);
            Ok(self.engine().db.get_cf(self.engine().family(CAS)?, row)?.map(Bytes::from))
        })
    }

    /// Reads the record if its newest version is in the recent-writes cache.
    fn get_cached(&self, namespace: NamespaceId, key: &[u8]) -> Result<Option<OwnedVersion>, EngineError> {
        let Some(Current { version, .. }) = self.version_cache().get(Fingerprint::new(namespace, key)) else {
            return Ok(None);
        };
        let engine = self.engine();
        let row = keys::version(namespace, key, version, true);
        // The row is missing if it has since been superseded and compacted.
        let value = engine.db.get_pinned_cf_opt(engine.family(CAS)?, row, &lookup_options())?;
        Ok(value.map(|value| (version, Some(Bytes::copy_from_slice(&value)))))
    }

    /// Reads the record and the revision from one RocksDB snapshot.
    fn get_consistent(
        &self,
        namespace: NamespaceId,
        key: &[u8],
    ) -> Result<(Option<Versioned>, u64), ReadError> {
        let view = self.engine().db.snapshot();
        let revision = namespace_in(&view, self, namespace)?.revision;
        let latest = VersionReader::in_view(self.engine(), &view)?.newest_owned(namespace, key)?;
        let record = latest.and_then(|(version, value)| Some(Versioned { value: value?, version }));
        Ok((record, revision))
    }
}

/// Reads namespace metadata from a RocksDB snapshot, so that its revision is consistent with the records.
pub(crate) fn namespace_in(
    view: &rocksdb::Snapshot<'_>,
    region: &Region,
    namespace: NamespaceId,
) -> Result<NamespaceInfo, ReadError> {
    let key = region::namespace_key(region.id(), namespace);
    let row = view.get_cf_opt(region.engine().family(META)?, key, lookup_options())?;
    let row = row.ok_or(ReadError::NoNamespace(namespace.0))?;
    Ok(NamespaceInfo::decode(&row)?)
}
