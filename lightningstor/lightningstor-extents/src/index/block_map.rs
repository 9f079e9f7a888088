//! A sorted map from block IDs that keeps its memory at least 84 % full. A `BTreeMap` of ascending IDs is
//! half empty.
//!
//! Entries are stored in sorted chunks of one capacity, so that the allocator can reuse any freed chunk. When a
//! chunk becomes full or sparse, its entries and those of its neighbors are spread evenly over as many chunks
//! as they need. One change therefore moves at most `WINDOW_CHUNKS` chunks.

use std::collections::BTreeMap;

use crate::BlockId;

const CHUNK_ENTRIES_MAX: usize = 128;
/// Rebalancing fills chunks up to this, which leaves space for some insertions.
const CHUNK_ENTRIES_TARGET: usize = 122;
/// A chunk with fewer entries is rebalanced, unless it is the last one or the map is small.
const CHUNK_ENTRIES_MIN: usize = 108;
/// The number of chunks that are rebalanced together. With fewer, adding a chunk would make them sparse.
const WINDOW_CHUNKS: usize = 12;

/// A block ID as numbers, which have the same order and compare faster.
type Key = (u128, u32);
type Chunk<V> = Vec<(BlockId, V)>;

const KEY_MAX: Key = (u128::MAX, u32::MAX);

fn key(id: BlockId) -> Key {
    (u128::from_be_bytes(id.data.0), id.index)
}

fn new_chunk<V>() -> Chunk<V> {
    Vec::with_capacity(CHUNK_ENTRIES_MAX)
}

/// Returns the position of `id`, or the position at which it belongs.
fn search<V>(chunk: &[(BlockId, V)], id: BlockId) -> Result<usize, usize> {
    // Two short scans let the CPU overlap its cache misses, which a binary search does not.
    const STRIDE: usize = 12;
    let target = key(id);
    let mut position = 0;
    while position + STRIDE < chunk.len() && key(chunk[position + STRIDE].0) <= target {
        position += STRIDE;
    }
    while position < chunk.len() && key(chunk[position].0) < target {
        position += 1;
    }
    if chunk.get(position).is_some_and(|(found, _)| *found == id) { Ok(position) } else { Err(position) }
}

#[derive(Debug)]
pub(super) struct BlockMap<V> {
    /// Chunks by the highest key that they may hold. The last one's bound is always `KEY_MAX`.
    chunks: BTreeMap<Key, Chunk<V>>,
    len: usize,
}

impl<V> Default for BlockMap<V> {
    fn default() -> Self {
        Self { chunks: BTreeMap::from([(KEY_MAX, new_chunk())]), len: 0 }
    }
}

impl<V: Copy> BlockMap<V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, id: BlockId) -> Option<V> {
        let (_, chunk) = self.chunks.range(key(id)..).next()?;
        search(chunk, id).ok().map(|position| chunk[position].1)
    }

    /// Sets the value of `id`, and returns its previous value.
    pub(super) fn insert(&mut self, id: BlockId, value: V) -> Option<V> {
        let (&bound, chunk) = self.chunks.range_mut(key(id)..).next()?;
        match search(chunk, id) {
            Ok(position) => return Some(std::mem::replace(&mut chunk[position].1, value)),
            Err(position) => chunk.insert(position, (id, value)),
        }
        self.len += 1;
        if chunk.len() < CHUNK_ENTRIES_MAX {
            return None;
        }
        if bound == KEY_MAX {
            // Most new IDs are the highest so far, and need no rebalancing.
            let mut head = new_chunk();
            head.extend(chunk.drain(..CHUNK_ENTRIES_TARGET));
            self.chunks.insert(key(head[CHUNK_ENTRIES_TARGET - 1].0), head);
        } else {
            self.rebalance(bound);
        }
        None
    }

    pub(super) fn remove(&mut self, id: BlockId) -> Option<V> {
        let is_small = self.chunks.len() <= WINDOW_CHUNKS;
        let (&bound, chunk) = self.chunks.range_mut(key(id)..).next()?;
        let position = search(chunk, id).ok()?;
        let (_, value) = chunk.remove(position);
        self.len -= 1;
        if chunk.len() < CHUNK_ENTRIES_MIN && bound != KEY_MAX && !is_small {
            self.rebalance(bound);
        }
        Some(value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (BlockId, V)> {
        self.chunks.values().flatten().copied()
    }

    /// Iterates over the IDs from `first` onwards, in order.
    pub(super) fn ids_from(&self, first: BlockId) -> impl Iterator<Item = BlockId> {
        let mut chunks = self.chunks.range(key(first)..).map(|(_, chunk)| chunk.as_slice());
        let head = chunks.next().unwrap_or_default();
        let (Ok(start) | Err(start)) = search(head, first);
        head[start..].iter().chain(chunks.flatten()).map(|(id, _)| *id)
    }

    /// The ascending bounds of the chunks around the one with `bound`.
    fn window(&self, bound: Key) -> Vec<Key> {
        let following = self.chunks.range(bound..).take(WINDOW_CHUNKS / 2).count();
        let first = self.chunks.range(..bound).rev().take(WINDOW_CHUNKS - following).last();
        let start = first.map_or(bound, |(bound, _)| *bound);
        self.chunks.range(start..).take(WINDOW_CHUNKS).map(|(bound, _)| *bound).collect()
    }

    fn rebalance(&mut self, bound: Key) {
        let window = self.window(bound);
        let window_bound = window.last().copied().unwrap_or(bound);
        let mut spare_chunks: Vec<_> = window.iter().filter_map(|bound| self.chunks.remove(bound)).collect();
        let entries = spare_chunks.concat();
        let chunk_count = entries.len().div_ceil(CHUNK_ENTRIES_TARGET).max(1);
        for number in 0..chunk_count {
            let start = entries.len() * number / chunk_count;
            let end = entries.len() * (number + 1) / chunk_count;
            let mut chunk = spare_chunks.pop().unwrap_or_else(new_chunk);
            chunk.clear();
            chunk.extend_from_slice(&entries[start..end]);
            let bound = if end == entries.len() { window_bound } else { key(entries[end - 1].0) };
            self.chunks.insert(bound, chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{DataId, index::BlockLocation};

    fn id(number: u32) -> BlockId {
        BlockId { data: DataId((u128::from(number / 3) << 56).to_be_bytes()), index: number % 3 }
    }

    /// An upper bound, since the nodes of a `BTreeMap` are more than a third full.
    fn bytes_per_entry<V>(map: &BlockMap<V>) -> usize {
        let capacity: usize = map.chunks.values().map(Vec::capacity).sum();
        let directory_bytes = 3 * map.chunks.len() * size_of::<(Key, Chunk<V>)>();
        (capacity * size_of::<(BlockId, V)>() + directory_bytes).div_ceil(map.len)
    }

    #[test]
    fn block_takes_at_most_40_bytes() {
        const COUNT: u32 = 40_000;
        let ascending: fn(u32) -> u32 = |number| number;
        let orders = [
            ("ascending", ascending),
            ("descending", |number| COUNT - number),
            ("interleaved", |number| number % 16 * COUNT + number),
            ("random", |number| crc32fast::hash(&number.to_be_bytes())),
        ];
        for (name, order) in orders {
            let mut map = BlockMap::default();
            for number in 0..COUNT {
                map.insert(id(order(number)), BlockLocation { extent: 1, page: number, bytes: 1 });
            }
            for tenth in 0..8 {
                let bytes = bytes_per_entry(&map);
                assert!(bytes <= 40, "{name}: {bytes} bytes with {tenth} tenths deleted");
                for number in (tenth..COUNT).step_by(10) {
                    map.remove(id(order(number))).unwrap();
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: photon_testkit::cases(12, 200), ..ProptestConfig::default() })]

        #[test]
        fn map_matches_btree_map(
            runs in prop::collection::vec(
                (any::<bool>(), 0..5_000_u32, prop_oneof![Just(1), Just(4_999), 1..5_000_u32], 0..6_000_u32),
                1..12,
            ),
        ) {
            let highest = BlockId { data: DataId([u8::MAX; 16]), index: u32::MAX };
            let mut map = BlockMap::default();
            let mut model = BTreeMap::new();
            for (is_insertion, start, stride, count) in runs {
                let ids = (0..count).map(|step| id((start + step * stride) % 5_000));
                for id in ids.chain([highest]) {
                    prop_assert_eq!(map.get(id), model.get(&id).copied());
                    if is_insertion {
                        prop_assert_eq!(map.insert(id, start), model.insert(id, start));
                    } else {
                        prop_assert_eq!(map.remove(id), model.remove(&id));
                    }
                }
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.clone()));
                prop_assert!(map.ids_from(id(start)).eq(model.range(id(start)..).map(|(id, _)| *id)));
            }
        }
    }
}
