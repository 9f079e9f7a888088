//! A node of the zone tree: one name and all its record sets, stored contiguously for cache locality.
//!
//! Encoding, with little-endian integers:
//! - flags (`u8`), name length (`u8`), set count (`u16`), child count (`u32`), total length (`u32`)
//! - for each set, sorted by type: its type (`u16`), two zero octets and its offset (`u32`)
//! - the name in wire format, in its original case
//! - the sets, as [`Blob`]s
//!
//! A name with descendants but no sets (an empty non-terminal, RFC 4592 §2.2.2) also has a node.

use crate::{
    rtype,
    zone::blob::{Blob, RECORD_HEAD},
};

const HEADER_BYTES: usize = 12;
const ENTRY_BYTES: usize = 8;

/// Flag: the node is a delegation (it has an NS set and is not the apex).
const CUT: u8 = 1;
/// Flag: the node has a CNAME.
const ALIAS: u8 = 2;
/// Flag: the node has a DNAME.
const DNAME: u8 = 4;
/// Flag: the node has a `*` child.
const WILDCARD: u8 = 8;
/// Flag: the name was deleted. Such a node shadows the one in the base.
const TOMBSTONE: u8 = 16;

/// One name of a zone.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Node<'a>(&'a [u8]);

impl<'a> Node<'a> {
    /// Returns the node at `offset` in `arena`.
    pub(crate) fn from_arena(arena: &'a [u8], offset: usize) -> Option<Node<'a>> {
        let rest = arena.get(offset..)?;
        let length = u32_at(rest, 8)? as usize;
        rest.get(..length).map(Node)
    }

    /// Wraps a buffer that holds exactly one encoded node.
    pub(crate) fn from_bytes(record: &'a [u8]) -> Node<'a> {
        Node(record)
    }

    /// The encoded form.
    pub(crate) fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    fn flags(self) -> u8 {
        self.0.first().copied().unwrap_or(TOMBSTONE)
    }

    /// Whether this is a delegation.
    pub(crate) fn is_cut(self) -> bool {
        self.flags() & CUT != 0
    }

    /// Whether the node has a CNAME.
    pub(crate) fn is_alias(self) -> bool {
        self.flags() & ALIAS != 0
    }

    /// Whether the node has a DNAME.
    pub(crate) fn is_dname(self) -> bool {
        self.flags() & DNAME != 0
    }

    /// Whether the node has a `*` child.
    pub(crate) fn has_wildcard(self) -> bool {
        self.flags() & WILDCARD != 0
    }

    /// Whether the node marks a deleted name.
    pub(crate) fn is_tombstone(self) -> bool {
        self.flags() & TOMBSTONE != 0
    }

    fn set_count(self) -> usize {
        u16_at(self.0, 2).map_or(0, usize::from)
    }

    /// The number of direct children.
    pub(crate) fn children(self) -> u32 {
        u32_at(self.0, 4).unwrap_or(0)
    }

    /// The name in wire format, in its original case.
    pub(crate) fn name(self) -> &'a [u8] {
        let start = HEADER_BYTES + self.set_count() * ENTRY_BYTES;
        let length = self.0.get(1).map_or(0, |length| usize::from(*length));
        self.0.get(start..start + length).unwrap_or_default()
    }

    /// Whether the node's name equals the lowercase name `lower`, ignoring case.
    pub(crate) fn has_name(self, lower: &[u8]) -> bool {
        let name = self.name();
        name == lower || name.eq_ignore_ascii_case(lower)
    }

    /// Whether the node is the `*` child of the lowercase name `lower`.
    pub(crate) fn is_wildcard_of(self, lower: &[u8]) -> bool {
        self.name().strip_prefix(b"\x01*").is_some_and(|rest| rest.eq_ignore_ascii_case(lower))
    }

    fn entry(self, index: usize) -> Option<(u16, usize)> {
        let start = HEADER_BYTES + index * ENTRY_BYTES;
        Some((u16_at(self.0, start)?, u32_at(self.0, start + 4)? as usize))
    }

    /// The set of a type.
    pub(crate) fn set(self, rtype: u16) -> Option<Blob<'a>> {
        let mut low = 0;
        let mut high = self.set_count();
        while low < high {
            let middle = low.midpoint(high);
            let (entry_type, offset) = self.entry(middle)?;
            match entry_type.cmp(&rtype) {
                std::cmp::Ordering::Equal => return Blob::read(self.0.get(offset..)?),
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        None
    }

    /// The RRSIG records that cover a type.
    pub(crate) fn signatures(self, covered: u16) -> impl Iterator<Item = &'a [u8]> {
        let rrsigs = self.set(rtype::RRSIG).into_iter().flat_map(Blob::iter_records);
        rrsigs.filter(move |record| record.get(RECORD_HEAD..RECORD_HEAD + 2) == Some(&covered.to_be_bytes()))
    }

    /// All record sets, ordered by type.
    pub(crate) fn all_sets(self) -> impl Iterator<Item = (u16, Blob<'a>)> {
        (0..self.set_count()).filter_map(move |index| {
            let (rtype, offset) = self.entry(index)?;
            Some((rtype, Blob::read(self.0.get(offset..)?)?))
        })
    }

    /// All record sets in encoded form, ordered by type.
    pub(crate) fn encoded_sets(self) -> Vec<(u16, Vec<u8>)> {
        let encoded = |index| {
            let (rtype, offset) = self.entry(index)?;
            let rest = self.0.get(offset..)?;
            Some((rtype, rest.get(..Blob::read(rest)?.encoded_length())?.to_vec()))
        };
        (0..self.set_count()).filter_map(encoded).collect()
    }
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes.get(offset..)?.first_chunk().map(|number| u16::from_le_bytes(*number))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().map(|number| u32::from_le_bytes(*number))
}

/// The decoded, editable form of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeContent {
    /// The name in wire format, with the case to preserve.
    pub(crate) name: Box<[u8]>,
    /// Encoded record sets, sorted by type.
    pub(crate) sets: Vec<(u16, Vec<u8>)>,
    /// The number of direct children.
    pub(crate) children: u32,
    /// Whether one of the children is `*`.
    pub(crate) wildcard: bool,
}

impl NodeContent {
    pub(crate) fn from_node(node: Node<'_>) -> NodeContent {
        NodeContent {
            name: node.name().into(),
            sets: node.encoded_sets(),
            children: node.children(),
            wildcard: node.has_wildcard(),
        }
    }

    /// Whether the name exists. Does not apply to the apex, which always exists.
    pub(crate) fn exists(&self) -> bool {
        !self.sets.is_empty() || self.children > 0
    }

    fn flags(&self, is_apex: bool) -> u8 {
        let flag_for = |(rtype, _): &(u16, Vec<u8>)| match *rtype {
            rtype::NS if !is_apex => CUT,
            rtype::CNAME => ALIAS,
            rtype::DNAME => DNAME,
            _ => 0,
        };
        let tombstone = if is_apex || self.exists() { 0 } else { TOMBSTONE };
        let wildcard = if self.wildcard { WILDCARD } else { 0 };
        self.sets.iter().fold(tombstone | wildcard, |flags, set| flags | flag_for(set))
    }

    /// Encodes the node. Returns `None` if a length overflows its field.
    pub(crate) fn encode(&self, is_apex: bool) -> Option<Vec<u8>> {
        let name_offset = HEADER_BYTES + self.sets.len() * ENTRY_BYTES;
        let length =
            name_offset + self.name.len() + self.sets.iter().map(|(_, set)| set.len()).sum::<usize>();
        let mut record = Vec::with_capacity(length);
        record.extend_from_slice(&[self.flags(is_apex), u8::try_from(self.name.len()).ok()?]);
        record.extend_from_slice(&u16::try_from(self.sets.len()).ok()?.to_le_bytes());
        record.extend_from_slice(&self.children.to_le_bytes());
        record.extend_from_slice(&u32::try_from(length).ok()?.to_le_bytes());
        let mut offset = name_offset + self.name.len();
        for (rtype, set) in &self.sets {
            record.extend_from_slice(&rtype.to_le_bytes());
            record.extend_from_slice(&[0, 0]);
            record.extend_from_slice(&u32::try_from(offset).ok()?.to_le_bytes());
            offset += set.len();
        }
        record.extend_from_slice(&self.name);
        for (_, set) in &self.sets {
            record.extend_from_slice(set);
        }
        Some(record)
    }
}
