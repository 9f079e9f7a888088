//! The bulk of a zone: all nodes in one arena, indexed by an open-addressing hash table.
//!
//! A base is immutable. The table is at most half full, so a probe usually ends after a few slots, and it
//! never visits a slot twice.

use crate::zone::node::Node;

/// Node alignment. Locations are in units of this, so 32 bits address 32 GiB.
const ALIGN: usize = 8;
const CACHE_LINE_BYTES: usize = 64;
/// Number of slots probed when prefetching. This is nearly always enough, and spans at most two cache lines.
const PREFETCH_PROBES: usize = 4;
const EMPTY: u32 = u32::MAX;

#[derive(Debug, Clone, Copy)]
struct Slot {
    hash: u32,
    location: u32,
}

/// A hash table and the arena of nodes that it indexes.
#[derive(Debug)]
pub(crate) struct Base {
    slots: Box<[Slot]>,
    arena: Box<[u8]>,
    locations: Box<[u32]>,
}

impl Base {
    /// Builds a base from name hashes and encoded nodes. Returns `None` if the nodes exceed 32 GiB.
    pub(crate) fn build<'a>(nodes: impl Iterator<Item = (u32, &'a [u8])>) -> Option<Base> {
        let mut arena = Vec::new();
        let mut occupied = Vec::new();
        for (hash, record) in nodes {
            let location = u32::try_from(arena.len() / ALIGN).ok().filter(|&location| location != EMPTY)?;
            occupied.push(Slot { hash, location });
            arena.extend_from_slice(record);
            arena.resize(arena.len().next_multiple_of(ALIGN), 0);
        }
        let locations = occupied.iter().map(|slot| slot.location).collect();
        Some(Base { slots: build_table(&occupied), arena: arena.into(), locations })
    }

    /// The node with this hash that `matches`.
    pub(crate) fn find(&self, hash: u32, matches: impl Fn(Node<'_>) -> bool) -> Option<Node<'_>> {
        let mask = self.slots.len() - 1;
        let first = hash as usize;
        for step in 0..=mask {
            let slot = self.slots.get((first + step) & mask)?;
            if slot.location == EMPTY {
                return None;
            }
            if slot.hash == hash
                && let Some(node) = self.node(slot.location)
                && matches(node)
            {
                return Some(node);
            }
        }
        None
    }

    /// Returns the location of the first node with this hash, without comparing names.
    pub(crate) fn likely_location(&self, hash: u32) -> Option<u32> {
        let mask = self.slots.len() - 1;
        let slots = (0..PREFETCH_PROBES).map_while(|step| self.slots.get((hash as usize + step) & mask));
        let mut occupied = slots.take_while(|slot| slot.location != EMPTY);
        occupied.find(|slot| slot.hash == hash).map(|slot| slot.location)
    }

    /// Reads from the first cache lines of the node at `location`.
    pub(crate) fn touch(&self, location: u32, lines: usize) -> u8 {
        let offset = location as usize * ALIGN;
        let octet = |offset: usize| self.arena.get(offset).copied().unwrap_or(0);
        (0..lines).fold(0, |sum, line| sum ^ octet(offset + line * CACHE_LINE_BYTES))
    }

    fn node(&self, location: u32) -> Option<Node<'_>> {
        Node::from_arena(&self.arena, location as usize * ALIGN)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Node<'_>> {
        self.locations.iter().filter_map(|&location| self.node(location))
    }
}

fn build_table(occupied: &[Slot]) -> Box<[Slot]> {
    let size = (occupied.len() * 2).next_power_of_two().max(2);
    let mut slots = vec![Slot { hash: 0, location: EMPTY }; size].into_boxed_slice();
    for slot in occupied {
        let mut index = slot.hash as usize & (size - 1);
        // This terminates because at least half of the slots stay empty.
        while slots[index].location != EMPTY {
            index = (index + 1) & (size - 1);
        }
        slots[index] = *slot;
    }
    slots
}
