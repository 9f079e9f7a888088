//! A cache of decoded records, valid until they change.

use std::collections::HashMap;

use metadata_store::{Record, Version};
use parking_lot::Mutex;
use photon_records::declarations::dry_run;

/// The cache is cleared after decoding this many bytes of records.
const BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct DecodeCache<T>(Mutex<CacheState<T>>);

#[derive(Debug)]
struct CacheState<T> {
    /// Decoded values and their versions, by record key.
    entries: HashMap<String, (Version, T)>,
    /// The total size of the decoded records, including superseded versions.
    bytes: usize,
}

impl<T> Default for DecodeCache<T> {
    fn default() -> Self {
        Self(Mutex::new(CacheState { entries: HashMap::new(), bytes: 0 }))
    }
}

impl<T: Clone> DecodeCache<T> {
    /// Returns the cached value for this version of the record, or calls `decode`.
    pub(super) fn get_or_decode<E>(
        &self,
        record: &Record,
        decode: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        // Dry runs give the same versions to different records.
        if dry_run::is_active() {
            return decode();
        }
        if let Some((version, value)) = self.0.lock().entries.get(&record.key)
            && *version == record.version
        {
            return Ok(value.clone());
        }
        let value = decode()?;
        let mut state = self.0.lock();
        state.bytes += record.value.len();
        if state.bytes > BYTES_MAX {
            state.entries.clear();
            state.bytes = record.value.len();
        }
        state.entries.insert(record.key.clone(), (record.version, value.clone()));
        Ok(value)
    }

    /// Evicts a deleted record.
    pub(super) fn forget(&self, key: &str) {
        self.0.lock().entries.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;

    use super::*;

    fn record(key: &str, version: u64, bytes: usize) -> Record {
        Record { key: key.to_owned(), value: Bytes::from(vec![0; bytes]), version: Version(version) }
    }

    #[test]
    fn record_is_decoded_again_only_after_change_or_eviction() {
        let cache = DecodeCache::default();
        let mut reads = 0;
        let mut read = |version| {
            let read = || {
                reads += 1;
                Ok::<_, Infallible>(reads)
            };
            cache.get_or_decode(&record("a", version, 1), read).unwrap()
        };
        assert_eq!([read(1), read(1), read(2), read(2), read(1)], [1, 1, 2, 2, 3]);
        cache.forget("a");
        assert_eq!(read(1), 4);
    }

    #[test]
    fn cache_is_bounded_by_record_size() {
        let cache = DecodeCache::default();
        for number in 0..40 {
            let record = record(&number.to_string(), 1, 1 << 20);
            cache.get_or_decode(&record, || Ok::<_, Infallible>(number)).unwrap();
            assert!(cache.0.lock().entries.len() <= 16, "{number}");
        }
    }
}
