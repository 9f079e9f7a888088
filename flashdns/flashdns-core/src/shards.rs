//! A sharded copy-on-write hash map. A clone shares every shard until that shard is modified.
//!
//! Snapshots with thousands of entries are replaced many times a second while readers use the old ones. A
//! full clone or a lock would make the cost of a change depend on the size of the map.

use std::sync::Arc;

use hashbrown::HashTable;

const SHARDS: usize = 64;

/// A map entry that contains its own key.
pub(crate) trait Entry: Clone {
    /// The hash of the entry's key.
    fn hash(&self) -> u32;
    fn has_same_key(&self, other: &Self) -> bool;
}

type Shard<T> = Option<Arc<HashTable<T>>>;

/// A copy-on-write hash map. A new map allocates nothing.
#[derive(Debug, Clone)]
pub(crate) struct ShardedMap<T> {
    shards: Option<Arc<[Shard<T>; SHARDS]>>,
    len: usize,
}

impl<T> Default for ShardedMap<T> {
    fn default() -> Self {
        ShardedMap { shards: None, len: 0 }
    }
}

/// Mixes a hash to 64 bits for the table within a shard. The low bits of the original hash select the shard.
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn shard_index(hash: u32) -> usize {
    usize::from(hash.to_le_bytes()[0]) % SHARDS
}

impl<T: Entry> ShardedMap<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The entry with this hash that `matches`.
    pub(crate) fn find(&self, hash: u32, matches: impl Fn(&T) -> bool) -> Option<&T> {
        let shard = self.shards.as_deref()?.get(shard_index(hash))?.as_deref()?;
        shard.find(spread(hash), |entry| entry.hash() == hash && matches(entry))
    }

    /// Inserts an entry, replacing any entry with the same key.
    pub(crate) fn insert(&mut self, entry: T) {
        let hash = entry.hash();
        let shard = self.shard_mut(hash);
        match shard.find_mut(spread(hash), |other| other.has_same_key(&entry)) {
            Some(existing) => *existing = entry,
            None => {
                shard.insert_unique(spread(hash), entry, |entry| spread(entry.hash()));
                self.len += 1;
            }
        }
    }

    /// Removes the entry with this hash that `matches`.
    pub(crate) fn remove(&mut self, hash: u32, matches: impl Fn(&T) -> bool) {
        if self.find(hash, &matches).is_none() {
            return;
        }
        if let Ok(existing) = self.shard_mut(hash).find_entry(spread(hash), |entry| matches(entry)) {
            existing.remove();
            self.len -= 1;
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.shards.iter().flat_map(|shards| shards.iter()).flatten().flat_map(|shard| shard.iter())
    }

    /// The entries of those shards that are not shared with `other`.
    pub(crate) fn unshared<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a T> {
        let shard = |map: &'a Self, index: usize| map.shards.as_deref()?.get(index)?.as_ref();
        let unshared_shard = move |index| {
            shard(self, index).filter(|own_shard| {
                shard(other, index).is_none_or(|other_shard| !Arc::ptr_eq(own_shard, other_shard))
            })
        };
        (0..SHARDS).filter_map(unshared_shard).flat_map(|shard| shard.iter())
    }

    fn shard_mut(&mut self, hash: u32) -> &mut HashTable<T> {
        let shards = self.shards.get_or_insert_with(|| Arc::new(std::array::from_fn(|_| None)));
        let shard = &mut Arc::make_mut(shards)[shard_index(hash)];
        Arc::make_mut(shard.get_or_insert_with(Arc::default))
    }
}
