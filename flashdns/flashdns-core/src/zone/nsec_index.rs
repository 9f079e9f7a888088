//! The owners of a zone's NSEC records in canonical order (RFC 4034 §6.1), to find the record that covers a
//! name.
//!
//! It is a two-level copy-on-write B-tree. Each entry has the first eight bytes of its key inline, so most
//! comparisons follow no pointer. The apex is always the first entry.

use std::{cmp::Ordering, sync::Arc};

use super::{Zone, node::Node};
use crate::{
    Name,
    hash::Seed,
    labels::Labels,
    name::{NAME_BYTES_MAX, split_first},
    rtype,
};

/// A leaf is split at twice this size.
const LEAF_ENTRIES: usize = 128;

/// The labels below the apex, encoded so that byte order is canonical order.
pub(crate) struct SortKey {
    bytes: [u8; 2 * NAME_BYTES_MAX],
    length: usize,
}

impl SortKey {
    fn new<'a>(labels_from_apex: impl Iterator<Item = &'a [u8]>) -> SortKey {
        let mut key = SortKey { bytes: [0; 2 * NAME_BYTES_MAX], length: 0 };
        labels_from_apex.for_each(|label| key.push_label(label));
        key
    }

    /// The key of the ancestor of `name` at `depth`.
    pub(crate) fn from_ancestor(zone: &Zone, name: &Labels, depth: usize) -> SortKey {
        SortKey::new((zone.depth + 1..=depth).filter_map(|depth| Some(split_first(name.suffix(depth))?.0)))
    }

    /// Extends the key to that of the child `label`.
    pub(crate) fn push_label(&mut self, label: &[u8]) {
        for &byte in label {
            // 0 ends a label, so 0 and 1 are escaped.
            if byte <= 1 {
                self.push(1);
                self.push(byte + 1);
            } else {
                self.push(byte.to_ascii_lowercase());
            }
        }
        self.push(0);
    }

    fn push(&mut self, byte: u8) {
        if let Some(slot) = self.bytes.get_mut(self.length) {
            *slot = byte;
            self.length += 1;
        }
    }

    fn prefix(&self) -> u64 {
        self.bytes.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

#[derive(Debug, Clone)]
struct Entry {
    prefix: u64,
    owner: Arc<Owner>,
}

#[derive(Debug)]
struct Owner {
    key: Box<[u8]>,
    /// The lowercase owner name.
    name: Name,
    hash: u32,
}

impl Entry {
    fn new(name: &Name, key: &SortKey) -> Entry {
        let name = name.to_lowercase();
        let owner = Owner { key: key.as_slice().into(), hash: Seed::get().hash_name(name.as_wire()), name };
        Entry { prefix: key.prefix(), owner: Arc::new(owner) }
    }

    fn compare(&self, key: &SortKey) -> Ordering {
        self.prefix.cmp(&key.prefix()).then_with(|| (*self.owner.key).cmp(key.as_slice()))
    }
}

#[derive(Debug, Clone)]
struct Leaf {
    first: Entry,
    entries: Arc<[Entry]>,
}

fn leaves(entries: &[Entry], size: usize) -> impl Iterator<Item = Leaf> {
    entries.chunks(size).map(|chunk| Leaf { first: chunk[0].clone(), entries: chunk.into() })
}

/// The index. A clone shares all leaves.
#[derive(Debug, Clone)]
pub(crate) struct NsecIndex {
    apex_depth: usize,
    leaves: Arc<Vec<Leaf>>,
}

impl NsecIndex {
    pub(crate) fn new(zone: &Zone, owners: impl Iterator<Item = Name>) -> NsecIndex {
        let empty = NsecIndex { apex_depth: zone.depth, leaves: Arc::default() };
        let mut entries: Vec<Entry> = owners.map(|name| Entry::new(&name, &empty.key(&name))).collect();
        entries.sort_unstable_by(|a, b| (a.prefix, &a.owner.key).cmp(&(b.prefix, &b.owner.key)));
        NsecIndex { leaves: Arc::new(leaves(&entries, LEAF_ENTRIES).collect()), ..empty }
    }

    fn key(&self, name: &Name) -> SortKey {
        let labels: Vec<&[u8]> = name.labels().collect();
        SortKey::new(labels.into_iter().rev().skip(self.apex_depth))
    }

    /// Leaf and offset of the last entry that `is_before`.
    fn position(&self, is_before: impl Fn(&Entry) -> bool) -> Option<(usize, usize)> {
        let leaf = self.leaves.partition_point(|leaf| is_before(&leaf.first)).checked_sub(1)?;
        let offset = self.leaves.get(leaf)?.entries.partition_point(is_before).checked_sub(1)?;
        Some((leaf, offset))
    }

    fn get(&self, (leaf, offset): (usize, usize)) -> Option<&Owner> {
        Some(&self.leaves.get(leaf)?.entries.get(offset)?.owner)
    }

    /// The owner before `name`; `None` for the apex.
    pub(crate) fn predecessor(&self, name: &Name) -> Option<&Name> {
        let key = self.key(name);
        let position = self.position(|entry| entry.compare(&key).is_lt())?;
        Some(&self.get(position)?.name)
    }

    /// The owner after `name`, wrapping around; `None` if `name` is not in the index.
    pub(crate) fn successor(&self, name: &Name) -> Option<&Name> {
        let key = self.key(name);
        let (leaf, offset) = self.position(|entry| entry.compare(&key).is_le())?;
        self.get((leaf, offset)).filter(|owner| owner.name == *name)?;
        [(leaf, offset + 1), (leaf + 1, 0), (0, 0)]
            .into_iter()
            .find_map(|position| Some(&self.get(position)?.name))
    }

    /// Adds or removes an owner, and returns whether that changed the index.
    pub(crate) fn set(&mut self, name: &Name, is_owner: bool) -> bool {
        let key = self.key(name);
        let Some((leaf, offset)) = self.position(|entry| entry.compare(&key).is_le()) else { return false };
        if self.leaves[leaf].entries[offset].compare(&key).is_eq() == is_owner {
            return false;
        }
        let mut entries = self.leaves[leaf].entries.to_vec();
        if is_owner {
            entries.insert(offset + 1, Entry::new(name, &key));
        } else {
            entries.remove(offset);
        }
        let size = if entries.len() < 2 * LEAF_ENTRIES { 2 * LEAF_ENTRIES } else { LEAF_ENTRIES };
        Arc::make_mut(&mut self.leaves).splice(leaf..=leaf, leaves(&entries, size));
        true
    }
}

impl Zone {
    /// Whether queries with the DO bit get signatures and proofs.
    pub fn is_signed(&self) -> bool {
        self.nsec_index.is_some()
    }

    /// Serves the RRSIG and NSEC records that the zone was compiled with, such as those of a checkpoint.
    #[must_use]
    pub fn presigned(&self) -> Zone {
        let nodes = self.nodes().filter(|node| node.set(rtype::NSEC).is_some());
        let owners = nodes.filter_map(|node| Name::from_wire(node.name()).ok());
        Zone { nsec_index: Some(NsecIndex::new(self, owners)), ..self.clone() }
    }

    /// The node whose NSEC record matches or covers a name.
    pub(crate) fn covering(&self, key: &SortKey) -> Option<Node<'_>> {
        let index = self.nsec_index.as_ref()?;
        let position = index.position(|entry| entry.compare(key).is_le())?;
        let owner = index.get(position)?;
        self.find_by(owner.hash, |node| node.has_name(owner.name.as_wire()))
    }
}
