//! Synchronizes one eBPF map with its desired rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::Path,
};

use aya::maps::{HashMap, LpmTrie, Map, MapData, MapError, lpm_trie::Key};
use prismnet_fabric::rows::Rows;

use crate::{Error, layout::Prefix, merge::for_each_difference};

/// Encodes a row as a map entry. Returns `None` if the map does not need the row.
pub(crate) type Encoder<K, V, Key, Value> = fn(&K, &V) -> Option<(Key, Value)>;

/// An eBPF map with raw keys and values.
pub(crate) trait RawMap: Send + Sync + Sized + 'static {
    type Key: Ord + Copy + Send + Sync;
    type Value: PartialEq + Copy;

    /// Opens a pinned map.
    fn open(path: &Path) -> Result<Self, MapError>;
    fn put(&mut self, key: &Self::Key, value: &Self::Value) -> Result<(), MapError>;
    fn delete(&mut self, key: &Self::Key) -> Result<(), MapError>;
    fn entries(&self) -> Result<BTreeMap<Self::Key, Self::Value>, MapError>;
}

impl<const KEY: usize, const VALUE: usize> RawMap for HashMap<MapData, [u8; KEY], [u8; VALUE]> {
    type Key = [u8; KEY];
    type Value = [u8; VALUE];

    fn open(path: &Path) -> Result<Self, MapError> {
        Self::try_from(Map::HashMap(MapData::from_pin(path)?))
    }

    fn put(&mut self, key: &Self::Key, value: &Self::Value) -> Result<(), MapError> {
        self.insert(key, value, 0)
    }

    fn delete(&mut self, key: &Self::Key) -> Result<(), MapError> {
        self.remove(key)
    }

    fn entries(&self) -> Result<BTreeMap<Self::Key, Self::Value>, MapError> {
        self.iter().collect()
    }
}

impl<const KEY: usize, const VALUE: usize> RawMap for LpmTrie<MapData, [u8; KEY], [u8; VALUE]> {
    type Key = Prefix<KEY>;
    type Value = [u8; VALUE];

    fn open(path: &Path) -> Result<Self, MapError> {
        Self::try_from(Map::LpmTrie(MapData::from_pin(path)?))
    }

    fn put(&mut self, (bits, key): &Self::Key, value: &Self::Value) -> Result<(), MapError> {
        self.insert(&Key::new(*bits, *key), value, 0)
    }

    fn delete(&mut self, (bits, key): &Self::Key) -> Result<(), MapError> {
        self.remove(&Key::new(*bits, *key))
    }

    fn entries(&self) -> Result<BTreeMap<Self::Key, Self::Value>, MapError> {
        self.iter().map(|row| row.map(|(key, value)| ((key.prefix_len(), key.data()), value))).collect()
    }
}

/// Adds rows before it removes any, so that a destination is never open in between. Returns whether a row has
/// changed.
pub(crate) fn sync<S: RawMap>(
    map: &mut S,
    known: Option<BTreeMap<S::Key, S::Value>>,
    desired: &BTreeMap<S::Key, S::Value>,
) -> Result<bool, MapError> {
    let actual = known.map_or_else(|| map.entries(), Ok)?;
    for (key, value) in desired {
        if actual.get(key) != Some(value) {
            map.put(key, value)?;
        }
    }
    for key in actual.keys().filter(|key| !desired.contains_key(key)) {
        map.delete(key)?;
    }
    Ok(actual != *desired)
}

/// The type-erased interface of a [`Table`].
pub(crate) trait DynTable: Send + Sync {
    /// Writes added and changed rows, and marks removed ones as stale. `parts` holds the old and new version
    /// of each part. Returns the number of rows written.
    fn write(&mut self, parts: &[(Option<&Rows>, Option<&Rows>)]) -> Result<usize, Error>;
    /// Like [`Self::write`], but reads the map to compute the changes. Used when its contents are unknown.
    fn resync(&mut self, parts: &[&Rows]) -> Result<usize, Error>;
    /// Deletes the stale rows and returns their number.
    fn remove_stale(&mut self) -> Result<usize, Error>;
    /// Opens another handle to the table from its pin in `dir`, for use on another thread.
    fn reopen(&self, dir: &Path) -> Result<Box<dyn DynTable>, Error>;
    /// Returns whether the table holds exactly the rows of `parts`.
    fn is_in_sync(&self, parts: &[&Rows]) -> Result<bool, Error>;
}

/// An eBPF map that holds one kind of row.
pub(crate) struct Table<K: 'static, V: 'static, S: RawMap> {
    name: &'static str,
    map: S,
    /// Selects this table's rows from a part, in key order.
    rows: fn(&Rows) -> Vec<(&K, &V)>,
    encode: Encoder<K, V, S::Key, S::Value>,
    /// Keys that are pending deletion.
    stale: BTreeSet<S::Key>,
}

impl<K: 'static, V: 'static, S: RawMap> Table<K, V, S> {
    pub(crate) fn new(
        name: &'static str,
        map: S,
        rows: fn(&Rows) -> Vec<(&K, &V)>,
        encode: Encoder<K, V, S::Key, S::Value>,
    ) -> Self {
        Self { name, map, rows, encode, stale: BTreeSet::new() }
    }

    fn put(&mut self, rows: &BTreeMap<S::Key, S::Value>) -> Result<usize, Error> {
        let mut outcome = Ok(rows.len());
        for (key, value) in rows {
            // The row may have moved here from another part.
            self.stale.remove(key);
            let result = self.map.put(key, value).map_err(|error| self.table_error(error));
            // Continue after an error: a full map still accepts updates to existing keys.
            outcome = outcome.and_then(|count| result.map(|()| count));
        }
        outcome
    }

    fn desired_entries(&self, parts: &[&Rows]) -> BTreeMap<S::Key, S::Value> {
        let rows = self.rows;
        let encode = self.encode;
        let mut desired = BTreeMap::new();
        for part in parts {
            desired.extend(rows(part).into_iter().filter_map(|(key, value)| encode(key, value)));
        }
        desired
    }

    fn table_error(&self, error: MapError) -> Error {
        Error::Table { table: self.name, source: Box::new(error) }
    }
}

impl<K: Ord + 'static, V: PartialEq + 'static, S: RawMap> DynTable for Table<K, V, S> {
    fn write(&mut self, parts: &[(Option<&Rows>, Option<&Rows>)]) -> Result<usize, Error> {
        let encode = self.encode;
        let mut new: BTreeMap<S::Key, S::Value> = BTreeMap::new();
        for (before, after) in parts {
            let before = before.map(self.rows).unwrap_or_default();
            let after = after.map(self.rows).unwrap_or_default();
            for_each_difference(&before, &after, |old, row| {
                self.stale.extend(old.and_then(|(key, value)| encode(key, value)).map(|(key, _)| key));
                new.extend(row.and_then(|(key, value)| encode(key, value)));
            });
        }
        self.put(&new)
    }

    fn resync(&mut self, parts: &[&Rows]) -> Result<usize, Error> {
        // A stale key may have become desired again.
        self.stale.clear();
        let mut desired = self.desired_entries(parts);
        let actual = self.map.entries().map_err(|error| self.table_error(error))?;
        self.stale = actual.keys().filter(|key| !desired.contains_key(*key)).copied().collect();
        desired.retain(|key, value| actual.get(key) != Some(&*value));
        self.put(&desired)
    }

    fn remove_stale(&mut self) -> Result<usize, Error> {
        let mut count = 0;
        while let Some(key) = self.stale.pop_last() {
            match self.map.delete(&key) {
                Ok(()) => count += 1,
                // The row was already deleted externally.
                Err(MapError::SyscallError(error)) if error.io_error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(self.table_error(error)),
            }
        }
        Ok(count)
    }

    fn reopen(&self, dir: &Path) -> Result<Box<dyn DynTable>, Error> {
        let map = S::open(&dir.join(self.name)).map_err(|error| self.table_error(error))?;
        Ok(Box::new(Self::new(self.name, map, self.rows, self.encode)))
    }

    fn is_in_sync(&self, parts: &[&Rows]) -> Result<bool, Error> {
        let actual = self.map.entries().map_err(|error| self.table_error(error))?;
        Ok(actual == self.desired_entries(parts))
    }
}

#[cfg(test)]
mod tests {
    use prismnet_fabric::rows::Block;

    use super::*;

    const CAPACITY: usize = 2;

    /// An in-memory map that holds at most [`CAPACITY`] entries.
    #[derive(Default)]
    struct SmallMap(BTreeMap<u32, u32>);

    impl RawMap for SmallMap {
        type Key = u32;
        type Value = u32;

        fn open(_: &Path) -> Result<Self, MapError> {
            Ok(Self::default())
        }

        fn put(&mut self, key: &u32, value: &u32) -> Result<(), MapError> {
            if self.0.len() >= CAPACITY && !self.0.contains_key(key) {
                return Err(MapError::OutOfBounds { index: *key, max_entries: 2 });
            }
            self.0.insert(*key, *value);
            Ok(())
        }

        fn delete(&mut self, key: &u32) -> Result<(), MapError> {
            self.0.remove(key);
            Ok(())
        }

        fn entries(&self) -> Result<BTreeMap<u32, u32>, MapError> {
            Ok(self.0.clone())
        }
    }

    fn rows(numbers: &[u32], fallback: u32) -> Rows {
        let block = Block { machine: [192, 0, 2, 1].into(), instead: fallback };
        Rows { blocks: numbers.iter().map(|number| (*number, block)).collect(), ..Rows::default() }
    }

    fn blocks(rows: &Rows) -> Vec<(&u32, &Block)> {
        rows.blocks.iter().collect()
    }

    fn encode(number: &u32, block: &Block) -> Option<(u32, u32)> {
        Some((*number, block.instead))
    }

    #[test]
    fn full_table_still_updates_and_frees_rows() {
        let mut table = Table::new("blocks", SmallMap::default(), blocks, encode);
        let before = rows(&[1, 9], 0);
        let after = rows(&[5, 9], 7);
        assert_eq!(table.resync(&[&before]).unwrap(), 2);
        table.write(&[(Some(&before), Some(&after))]).unwrap_err();
        assert_eq!(table.remove_stale().unwrap(), 1);
        assert_eq!(table.map.0, BTreeMap::from([(9, 7)]));
        assert_eq!(table.resync(&[&after]).unwrap(), 1);
        assert_eq!(table.map.0, BTreeMap::from([(5, 7), (9, 7)]));
    }
}
