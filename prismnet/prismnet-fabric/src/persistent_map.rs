//! A persistent map: cloning is cheap, and a change copies only what it touches.
//!
//! Entries are stored in chunks, sorted by ID. A change copies one chunk and the chunk list, and shares the
//! other chunks with earlier clones. Diffing two versions therefore skips most entries by comparing pointers.

use std::{cmp::Ordering, fmt, mem, ops::Index, slice, sync::Arc};

use uuid::Uuid;

// Released names.
#[doc(hidden)]
pub use self::{Chunk as Sheet, PersistentMap as Many};

const CHUNK_ENTRIES_MAX: usize = 64;

/// A run of consecutive entries, sorted by ID.
pub type Chunk<T> = Arc<Vec<(Uuid, Arc<T>)>>;

/// A changed entry: its ID, old value and new value.
pub type Change<'a, T> = (Uuid, Option<&'a Arc<T>>, Option<&'a Arc<T>>);

/// A copy-on-write map keyed by UUID.
pub struct PersistentMap<T> {
    /// No chunk is empty.
    chunks: Arc<Vec<Chunk<T>>>,
    count: usize,
}

/// An iterator over the entries of a [`PersistentMap`].
#[derive(Debug)]
pub struct Iter<'a, T> {
    chunks: slice::Iter<'a, Chunk<T>>,
    /// The rest of the current chunk.
    entries: slice::Iter<'a, (Uuid, Arc<T>)>,
}

/// A position in a map. Unlike [`Iter`], it can skip whole chunks.
struct Cursor<'a, T> {
    chunks: &'a [Chunk<T>],
    /// The index of the next entry in the first chunk.
    index: usize,
}

impl<T> PersistentMap<T> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns whether both maps share their storage or are both empty. Does not compare entries.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks) || (self.is_empty() && other.is_empty())
    }

    /// Returns the chunks in order. An unchanged chunk is the same `Arc` as in earlier clones.
    pub fn chunks(&self) -> &[Chunk<T>] {
        &self.chunks
    }

    /// Returns the index of the chunk that contains `id`, or would contain it.
    fn chunk_index(&self, id: &Uuid) -> usize {
        let begins_before = |chunk: &Chunk<T>| chunk.first().is_some_and(|(first, _)| first <= id);
        self.chunks.partition_point(begins_before).saturating_sub(1)
    }

    /// Returns an entry's chunk index and its index within that chunk.
    fn find(&self, id: &Uuid) -> Option<(usize, usize)> {
        let chunk_index = self.chunk_index(id);
        let index = self.chunks.get(chunk_index)?.binary_search_by_key(id, |(id, _)| *id);
        Some((chunk_index, index.ok()?))
    }

    /// Returns the value for `id`.
    pub fn get(&self, id: &Uuid) -> Option<&Arc<T>> {
        let (chunk_index, index) = self.find(id)?;
        self.chunks.get(chunk_index)?.get(index).map(|(_, value)| value)
    }

    /// Returns a mutable reference to the value for `id`, copying its chunk if that is shared.
    pub fn get_mut(&mut self, id: &Uuid) -> Option<&mut Arc<T>> {
        let (chunk_index, index) = self.find(id)?;
        let chunk = Arc::make_mut(&mut self.chunks).get_mut(chunk_index)?;
        Arc::make_mut(chunk).get_mut(index).map(|(_, value)| value)
    }

    /// Returns whether the map contains `id`.
    pub fn contains_key(&self, id: &Uuid) -> bool {
        self.find(id).is_some()
    }

    /// Inserts a value and returns the previous one, if any.
    pub fn insert(&mut self, id: Uuid, value: Arc<T>) -> Option<Arc<T>> {
        if let Some(existing) = self.get_mut(&id) {
            return Some(mem::replace(existing, value));
        }
        self.count += 1;
        let chunk_index = self.chunk_index(&id);
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(chunk_index) else {
            chunks.push(Arc::new(vec![(id, value)]));
            return None;
        };
        let index = chunk.partition_point(|(other, _)| *other < id);
        if index == CHUNK_ENTRIES_MAX {
            // IDs increase over time, so most inserts append. Start a new chunk and leave the full one
            // shared.
            chunks.insert(chunk_index + 1, Arc::new(vec![(id, value)]));
            return None;
        }
        let entries = Arc::make_mut(chunk);
        entries.insert(index, (id, value));
        if entries.len() > CHUNK_ENTRIES_MAX {
            let rest = entries.split_off(CHUNK_ENTRIES_MAX / 2);
            chunks.insert(chunk_index + 1, Arc::new(rest));
        }
        None
    }

    /// Removes an entry and returns its value.
    pub fn remove(&mut self, id: &Uuid) -> Option<Arc<T>> {
        let (chunk_index, index) = self.find(id)?;
        self.count -= 1;
        let chunks = Arc::make_mut(&mut self.chunks);
        let entries = Arc::make_mut(chunks.get_mut(chunk_index)?);
        let (_, value) = entries.remove(index);
        if entries.is_empty() {
            drop(chunks.remove(chunk_index));
        }
        Some(value)
    }

    /// Iterates over the entries in ID order.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter { chunks: self.chunks.iter(), entries: slice::Iter::default() }
    }

    /// Iterates over the IDs in order.
    pub fn keys(&self) -> impl Iterator<Item = &Uuid> {
        self.iter().map(|(id, _)| id)
    }

    /// Iterates over the values in ID order.
    pub fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the entries that were added, removed or replaced in `newer`. Values are compared by pointer.
    pub fn changes<'a>(&'a self, newer: &'a Self) -> Vec<Change<'a, T>> {
        let mut changes = Vec::new();
        let mut older = Cursor { chunks: &self.chunks, index: 0 };
        let mut newer = Cursor { chunks: &newer.chunks, index: 0 };
        loop {
            if let (Some(old), Some(new)) = (older.unread_chunk(), newer.unread_chunk())
                && Arc::ptr_eq(old, new)
            {
                older.skip_chunk();
                newer.skip_chunk();
                continue;
            }
            let order = match (older.peek(), newer.peek()) {
                (Some((old, _)), Some((new, _))) => old.cmp(new),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return changes,
            };
            let old = if order.is_le() { older.advance() } else { None };
            let new = if order.is_ge() { newer.advance() } else { None };
            match (old, new) {
                (Some((_, old)), Some((_, new))) if Arc::ptr_eq(old, new) => {}
                _ => {
                    let old_value = old.map(|(_, value)| value);
                    let new_value = new.map(|(_, value)| value);
                    changes.extend(old.or(new).map(|(id, _)| (*id, old_value, new_value)));
                }
            }
        }
    }
}

impl<'a, T> Cursor<'a, T> {
    /// Returns the current chunk if the cursor is at its start.
    fn unread_chunk(&self) -> Option<&'a Chunk<T>> {
        self.chunks.first().filter(|_| self.index == 0)
    }

    fn skip_chunk(&mut self) {
        *self = Self { chunks: self.chunks.get(1..).unwrap_or_default(), index: 0 };
    }

    fn peek(&self) -> Option<&'a (Uuid, Arc<T>)> {
        self.chunks.first()?.get(self.index)
    }

    fn advance(&mut self) -> Option<&'a (Uuid, Arc<T>)> {
        let next = self.peek();
        self.index += 1;
        if self.peek().is_none() {
            self.skip_chunk();
        }
        next
    }
}

impl<T> Clone for PersistentMap<T> {
    fn clone(&self) -> Self {
        Self { chunks: Arc::clone(&self.chunks), count: self.count }
    }
}

impl<T> Default for PersistentMap<T> {
    fn default() -> Self {
        Self { chunks: Arc::default(), count: 0 }
    }
}

impl<T: fmt::Debug> fmt::Debug for PersistentMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<T: PartialEq> PartialEq for PersistentMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.changes(other).iter().all(|(_, left, right)| left == right)
    }
}

impl<T: Eq> Eq for PersistentMap<T> {}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = (&'a Uuid, &'a Arc<T>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((id, value)) = self.entries.next() {
                return Some((id, value));
            }
            self.entries = self.chunks.next()?.iter();
        }
    }
}

impl<'a, T> IntoIterator for &'a PersistentMap<T> {
    type Item = (&'a Uuid, &'a Arc<T>);
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T> FromIterator<(Uuid, Arc<T>)> for PersistentMap<T> {
    fn from_iter<I: IntoIterator<Item = (Uuid, Arc<T>)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries.into_iter().for_each(|(id, value)| drop(map.insert(id, value)));
        map
    }
}

impl<T> Index<&Uuid> for PersistentMap<T> {
    type Output = Arc<T>;

    #[expect(clippy::expect_used, reason = "indexing panics as in std maps; `get` does not")]
    fn index(&self, id: &Uuid) -> &Arc<T> {
        self.get(id).expect("no entry found for the ID")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn matches_btree_map_and_reports_changes() {
        let mut rng = StdRng::seed_from_u64(17);
        let mut persistent = PersistentMap::default();
        let mut model = BTreeMap::new();
        for round in 0..300 {
            let before = (persistent.clone(), model.clone());
            for _ in 0..rng.random_range(0..20) {
                let id = Uuid::from_u128(rng.random_range(0..900));
                if rng.random_range(0..3) == 0 {
                    assert_eq!(persistent.remove(&id), model.remove(&id));
                } else {
                    let value = Arc::new(rng.random_range(0..3_u8));
                    assert_eq!(persistent.insert(id, Arc::clone(&value)), model.insert(id, value));
                }
            }
            assert!(persistent.iter().eq(&model) && persistent.len() == model.len(), "{round}");
            assert!((0..900).map(Uuid::from_u128).all(|id| persistent.get(&id) == model.get(&id)), "{round}");
            let changes = before.0.changes(&persistent);
            let is_same = |id: &Uuid| match (before.1.get(id), model.get(id)) {
                (Some(old), Some(new)) => Arc::ptr_eq(old, new),
                (old, new) => old.is_none() && new.is_none(),
            };
            let expected = (0..900).map(Uuid::from_u128).filter(|id| !is_same(id));
            assert!(changes.iter().map(|(id, _, _)| *id).eq(expected), "{round}");
            assert!(changes.iter().all(|(id, old, new)| (*old, *new) == (before.1.get(id), model.get(id))));
            assert_eq!(before.0 == persistent, before.1 == model, "{round}");
        }
        assert!(persistent.chunks().len() > 3);
    }

    #[test]
    fn insert_copies_only_affected_chunk() {
        let mut map: PersistentMap<u128> = (0..1_000).map(|id| (Uuid::from_u128(id), Arc::new(id))).collect();
        assert_eq!(map.chunks().len(), 16);
        let before = map.clone();
        assert!(map.ptr_eq(&before));
        map.insert(Uuid::from_u128(500), Arc::new(0));
        map.insert(Uuid::from_u128(1_000), Arc::new(0));
        let changed = map.chunks().iter().zip(before.chunks()).filter(|(new, old)| !Arc::ptr_eq(new, old));
        assert_eq!(changed.count(), 2);
        assert!(!map.ptr_eq(&before) && *before[&Uuid::from_u128(500)] == 500);
    }
}
