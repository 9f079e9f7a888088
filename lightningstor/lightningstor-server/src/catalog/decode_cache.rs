//! A cache of decoded records, valid until they change.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use metadata_store::{Record, Version};

/// Bytes of records that are read before all that is kept of them is forgotten.
const BYTES_MAX: usize = 16 << 20;

/// Readings of records.
#[derive(Debug)]
pub(super) struct DecodeCache<T>(Mutex<Known<T>>);

#[derive(Debug)]
struct Known<T> {
    /// By the records' keys, with their versions.
    readings: HashMap<String, (Version, T)>,
    /// Of the records that were read, also of those that have changed since.
    bytes: usize,
}

impl<T> Default for DecodeCache<T> {
    fn default() -> Self {
        Self(Mutex::new(Known { readings: HashMap::new(), bytes: 0 }))
    }
}

impl<T: Clone> DecodeCache<T> {
    /// What a record says, which `read` finds out if it is not known.
    pub(super) fn of<E>(&self, record: &Record, read: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        if let Some((version, reading)) = self.known().readings.get(&record.key)
            && *version == record.version
        {
            return Ok(reading.clone());
        }
        let reading = read()?;
        let mut known = self.known();
        known.bytes += record.value.len();
        if known.bytes > BYTES_MAX {
            known.readings.clear();
            known.bytes = record.value.len();
        }
        known.readings.insert(record.key.clone(), (record.version, reading.clone()));
        Ok(reading)
    }

    /// Forgets a record that is gone.
    pub(super) fn forget(&self, key: &str) {
        self.known().readings.remove(key);
    }

    fn known(&self) -> MutexGuard<'_, Known<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
    fn record_is_read_again_only_when_it_has_changed_or_was_gone() {
        let (readings, mut reads) = (DecodeCache::default(), 0);
        let mut read = |version| {
            let read = || {
                reads += 1;
                Ok::<_, Infallible>(reads)
            };
            readings.of(&record("a", version, 1), read).unwrap()
        };
        assert_eq!([read(1), read(1), read(2), read(2), read(1)], [1, 1, 2, 2, 3]);
        readings.forget("a");
        assert_eq!(read(1), 4);
    }

    #[test]
    fn readings_are_bounded_by_the_size_of_their_records() {
        let readings = DecodeCache::default();
        for number in 0..40 {
            let record = record(&number.to_string(), 1, 1 << 20);
            readings.of(&record, || Ok::<_, Infallible>(number)).unwrap();
            assert!(readings.known().readings.len() <= 16, "{number}");
        }
    }
}
