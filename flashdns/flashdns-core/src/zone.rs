//! An immutable zone, compiled for answering queries. An update cheaply creates a new version.
//!
//! Most nodes are in the [`Base`]. Names that changed since it was built are in an overlay, which lookups
//! check first. [`Zone::with_changes`] returns a zone that shares the base and the untouched parts of the
//! overlay. [`Zone::merged`] folds the overlay into a new base; the zone's owner calls it in the background
//! once [`Zone::overlay_len`] has grown.
//!
//! This module checks only the invariants that the data plane relies on. [`validate`](crate::validate) has
//! the other rules.

mod base;
pub(crate) mod blob;
mod diff;
mod edit;
pub(crate) mod node;
pub(crate) mod nsec_index;

use std::sync::Arc;

use crate::{
    Change, Name, RrSet,
    hash::Seed,
    labels::Labels,
    rtype,
    shards::{Entry, ShardedMap},
};
use base::Base;
use blob::Blob;
use edit::{Edit, EditedNode};
use node::Node;
use nsec_index::NsecIndex;

/// An error from compiling or updating a zone. An existing zone is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ZoneError {
    /// The owner is not at or below the zone's name.
    #[error("{owner} is not in zone {zone}")]
    OutOfZone {
        /// Owner of the record set.
        owner: Name,
        /// The zone.
        zone: Name,
    },
    /// The type is a query type or pseudo-record.
    #[error("{owner}: type {rtype} cannot be in a zone")]
    NotData {
        /// Owner of the record set.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
    /// No records in the set.
    #[error("{owner}: record set of type {rtype} is empty")]
    Empty {
        /// Owner of the record set.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
    /// Two sets have the same owner and type.
    #[error("{owner}: two record sets of type {rtype}")]
    Duplicate {
        /// Owner of the record set.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
    /// The RDATA is invalid for its type.
    #[error("{owner}: malformed data of type {rtype}")]
    Malformed {
        /// Owner of the record set.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
    /// The set does not fit a message.
    #[error("{owner}: record set of type {rtype} is larger than a message")]
    TooLarge {
        /// Owner of the record set.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
    /// One name has more than 4 GiB of data or more than 65,535 types.
    #[error("{owner}: too much data at one name")]
    NameTooLarge {
        /// The name.
        owner: Name,
    },
    /// An SOA set is below the apex or has more than one record.
    #[error("{owner}: a zone has one SOA record, at its apex")]
    Soa {
        /// Owner of the record set.
        owner: Name,
    },
    /// The apex has no SOA record.
    #[error("{zone}: no SOA record at the apex")]
    NoSoa {
        /// The zone.
        zone: Name,
    },
    /// The zone exceeds 32 GiB.
    #[error("{zone}: zone larger than 32 GiB")]
    ZoneTooLarge {
        /// The zone.
        zone: Name,
    },
}

/// A name that changed since the base was built.
#[derive(Debug, Clone)]
struct OverlayEntry {
    hash: u32,
    record: Arc<[u8]>,
}

impl Entry for OverlayEntry {
    fn hash(&self) -> u32 {
        self.hash
    }

    fn has_same_key(&self, other: &OverlayEntry) -> bool {
        self.node().name().eq_ignore_ascii_case(other.node().name())
    }
}

impl OverlayEntry {
    fn node(&self) -> Node<'_> {
        Node::from_bytes(&self.record)
    }
}

/// A compiled zone.
#[derive(Debug, Clone)]
pub struct Zone {
    name: Name,
    depth: usize,
    base: Arc<Base>,
    overlay: ShardedMap<OverlayEntry>,
    /// A copy of the apex node, which most replies need.
    apex: Arc<[u8]>,
    /// The encoded SOA with the TTL of negative answers.
    negative_soa: Arc<[u8]>,
    /// Bit mask of the depths that may have a zone cut or a DNAME.
    cut_or_dname_depths: u128,
    set_count: usize,
    /// Present if the zone is signed.
    pub(crate) nsec_index: Option<NsecIndex>,
}

impl Zone {
    /// Compiles a zone.
    ///
    /// # Errors
    /// [`ZoneError`], naming the first set that cannot be served.
    pub fn compile(name: Name, sets: impl IntoIterator<Item = RrSet>) -> Result<Zone, ZoneError> {
        let mut edit = Edit::new(&name, None);
        for set in sets {
            edit.add(&set)?;
        }
        let set_count = edit.sets_added.unsigned_abs();
        let edited = edit.finish()?;
        let seed = Seed::get();
        let nodes = edited.iter().filter(|edited| !edited.node().is_tombstone());
        let base = Base::build(nodes.map(|edited| (seed.hash_name(&edited.name), &*edited.record)))
            .ok_or_else(|| ZoneError::ZoneTooLarge { zone: name.clone() })?;
        let mut zone = Zone {
            depth: name.depth(),
            base: Arc::new(base),
            overlay: ShardedMap::default(),
            apex: Arc::default(),
            negative_soa: Arc::default(),
            cut_or_dname_depths: 0,
            nsec_index: None,
            set_count,
            name,
        };
        zone.update_derived_fields(&edited)?;
        Ok(zone)
    }

    /// Returns a new zone with `changes` applied in order. The cost is proportional to the changes.
    ///
    /// # Errors
    /// [`ZoneError`], naming the first set that cannot be served.
    pub fn with_changes(&self, changes: &[Change]) -> Result<Zone, ZoneError> {
        let mut edit = Edit::new(&self.name, Some(self));
        for change in changes {
            edit.apply(change)?;
        }
        let mut zone = self.clone();
        zone.set_count = self.set_count.saturating_add_signed(edit.sets_added);
        let edited = edit.finish()?;
        zone.update_derived_fields(&edited)?;
        let seed = Seed::get();
        for EditedNode { name, record } in edited {
            zone.update_overlay(OverlayEntry { hash: seed.hash_name(&name), record: record.into() }, &name);
        }
        Ok(zone)
    }

    fn update_overlay(&mut self, node: OverlayEntry, name: &[u8]) {
        let in_base = || self.base.find(node.hash, |other| other.has_name(name)).is_some();
        if node.node().is_tombstone() && !in_base() {
            self.overlay.remove(node.hash, |other| other.node().has_name(name));
        } else {
            self.overlay.insert(node);
        }
    }

    /// Updates the depth mask, the apex copy and the negative SOA from the edited nodes.
    fn update_derived_fields(&mut self, edited: &[EditedNode]) -> Result<(), ZoneError> {
        for edited in edited {
            let node = edited.node();
            let depth = Name::from_wire(&edited.name).map_or(0, |name| name.depth());
            self.cut_or_dname_depths |= cut_or_dname_bit(node, depth);
            if node.has_name(self.name.to_lowercase().as_wire()) {
                self.negative_soa = encode_negative_soa(&self.name, node)?;
                self.apex = node.as_bytes().into();
            }
        }
        Ok(())
    }

    /// Returns a copy with the overlay merged into a new base. The cost is proportional to the zone's size.
    #[must_use]
    pub fn merged(&self) -> Zone {
        let seed = Seed::get();
        let nodes =
            self.nodes().map(|node| (seed.hash_name(&node.name().to_ascii_lowercase()), node.as_bytes()));
        // Keep the overlay if the zone is too large for one base.
        let Some(base) = Base::build(nodes) else { return self.clone() };
        let depth_of = |node: Node<'_>| Name::from_wire(node.name()).map_or(0, |name| name.depth());
        let cut_or_dname_depths =
            self.nodes().fold(0, |bits, node| bits | cut_or_dname_bit(node, depth_of(node)));
        Zone { base: Arc::new(base), overlay: ShardedMap::default(), cut_or_dname_depths, ..self.clone() }
    }

    /// The number of names that changed since the base was built.
    pub fn overlay_len(&self) -> usize {
        self.overlay.len()
    }

    /// The zone's name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The SOA serial.
    pub fn serial(&self) -> u32 {
        self.rrset(&self.name, rtype::SOA).and_then(|soa| soa.serial()).unwrap_or(0)
    }

    /// Number of record sets.
    pub fn rrset_count(&self) -> usize {
        self.set_count
    }

    /// Looks up a record set by exact owner and type, without following wildcards, CNAMEs or delegations.
    pub fn rrset(&self, owner: &Name, rtype: u16) -> Option<RrSet> {
        let node = self.node(owner.as_wire())?;
        node.set(rtype).map(|blob| unpack(node, rtype, blob))
    }

    /// All record sets of one owner, ordered by type.
    pub fn rrsets_at(&self, owner: &Name) -> Vec<RrSet> {
        let Some(node) = self.node(owner.as_wire()) else { return Vec::new() };
        node.all_sets().map(|(rtype, blob)| unpack(node, rtype, blob)).collect()
    }

    /// All names, including empty non-terminals, in no particular order.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.nodes().filter_map(|node| Name::from_wire(node.name()).ok())
    }

    /// The longest TTL in the zone.
    pub fn max_ttl(&self) -> u32 {
        self.nodes().flat_map(Node::all_sets).map(|(_, set)| set.ttl()).max().unwrap_or(0)
    }

    /// Whether the overlay has grown enough that [`Zone::merged`] pays off.
    pub fn needs_merge(&self) -> bool {
        self.overlay_len() > (self.set_count / 16).max(1024)
    }

    /// Whether there is any name below `name`.
    pub fn has_names_below(&self, name: &Name) -> bool {
        self.node(name.as_wire()).is_some_and(|node| node.children() > 0)
    }

    /// All record sets, in no particular order.
    pub fn rrsets(&self) -> impl Iterator<Item = RrSet> {
        self.nodes().flat_map(|node| node.all_sets().map(move |(rtype, blob)| unpack(node, rtype, blob)))
    }

    fn nodes(&self) -> impl Iterator<Item = Node<'_>> {
        let is_shadowed = |node: &Node<'_>| self.overlay.len() > 0 && self.is_overlaid(*node);
        let base_nodes = self.base.nodes().filter(move |node| !is_shadowed(node));
        base_nodes.chain(self.overlay.iter().map(OverlayEntry::node).filter(|node| !node.is_tombstone()))
    }

    fn is_overlaid(&self, node: Node<'_>) -> bool {
        let lower = node.name().to_ascii_lowercase();
        self.overlay.find(Seed::get().hash_name(&lower), |other| other.node().has_name(&lower)).is_some()
    }

    /// The SOA's expire field. `None` only for an [unavailable](Zone::to_unavailable) zone.
    pub fn expire_s(&self) -> Option<u32> {
        let timers = self.negative_soa()?.records.last_chunk::<8>()?;
        timers.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// Returns a stand-in without records, which answers every query with SERVFAIL.
    ///
    /// # Errors
    /// If the zone is unavailable already.
    pub fn to_unavailable(&self) -> Result<Zone, ZoneError> {
        let only_soa = Zone::compile(self.name.clone(), self.rrset(&self.name, rtype::SOA))?;
        let mut edit = Edit::new(&self.name, Some(&only_soa));
        edit.apply(&Change::Delete { owner: self.name.clone(), rtype: rtype::SOA })?;
        let apex = edit.finish()?.pop().map(|edited| edited.node().as_bytes().into()).unwrap_or_default();
        Ok(Zone { apex, negative_soa: Arc::default(), set_count: 0, ..only_soa })
    }

    /// The node of a name in wire form.
    pub(crate) fn node(&self, name: &[u8]) -> Option<Node<'_>> {
        let lower = name.to_ascii_lowercase();
        self.find_by(Seed::get().hash_name(&lower), |node| node.has_name(&lower))
    }

    /// The node of the ancestor of `name` at `depth`.
    pub(crate) fn find(&self, name: &Labels, depth: usize) -> Option<Node<'_>> {
        if depth == self.depth {
            return Some(self.apex());
        }
        let lower = name.suffix(depth);
        self.find_by(name.hash_at(depth), |node| node.has_name(lower))
    }

    /// Returns the wildcard that matches the nonexistent `name` (RFC 4592 §3.3).
    pub(crate) fn wildcard_for(&self, name: &Labels) -> Option<Node<'_>> {
        let depth = self.closest_encloser(name);
        self.find(name, depth).filter(|encloser| encloser.has_wildcard())?;
        let lower = name.suffix(depth);
        self.find_by(Seed::get().extend(name.hash_at(depth), b"*"), |node| node.is_wildcard_of(lower))
    }

    /// Returns the depth of the deepest existing ancestor. Binary search works because all ancestors of an
    /// existing name exist.
    pub(crate) fn closest_encloser(&self, name: &Labels) -> usize {
        let mut existing_depth = self.depth;
        let mut missing_depth = name.depth();
        while missing_depth - existing_depth > 1 {
            let middle = existing_depth.midpoint(missing_depth);
            match self.find(name, middle) {
                Some(_) => existing_depth = middle,
                None => missing_depth = middle,
            }
        }
        existing_depth
    }

    fn find_by(&self, hash: u32, matches: impl Fn(Node<'_>) -> bool) -> Option<Node<'_>> {
        if self.overlay.len() > 0
            && let Some(entry) = self.overlay.find(hash, |other| matches(other.node()))
        {
            return Some(entry.node()).filter(|node| !node.is_tombstone());
        }
        self.base.find(hash, matches)
    }

    /// Returns the probable location of `name`'s node in the base, for prefetching.
    pub(crate) fn likely_location(&self, name: &Labels) -> Option<u32> {
        self.base.likely_location(name.hash_at(name.depth()))
    }

    /// Prefetches the node at `location` by reading from its first cache lines.
    pub(crate) fn touch(&self, location: Option<u32>) -> u8 {
        let lines = if self.is_signed() { 6 } else { 2 };
        location.map_or(0, |location| self.base.touch(location, lines))
    }

    pub(crate) fn apex(&self) -> Node<'_> {
        Node::from_bytes(&self.apex)
    }

    /// The SOA for negative responses (RFC 2308 §3).
    pub(crate) fn negative_soa(&self) -> Option<Blob<'_>> {
        Blob::read(&self.negative_soa)
    }

    /// Number of labels in the zone's name.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    pub(crate) fn may_have_cut_or_dname(&self, depth: usize) -> bool {
        self.cut_or_dname_depths & depth_bit(depth) != 0
    }
}

/// Returns the bit that represents `depth` in a depth mask.
pub(crate) fn depth_bit(depth: usize) -> u128 {
    u32::try_from(depth).ok().and_then(|depth| 1u128.checked_shl(depth)).unwrap_or(0)
}

fn cut_or_dname_bit(node: Node<'_>, depth: usize) -> u128 {
    if node.is_cut() || node.is_dname() { depth_bit(depth) } else { 0 }
}

fn unpack(node: Node<'_>, rtype: u16, blob: Blob<'_>) -> RrSet {
    let owner = Name::from_wire(node.name()).unwrap_or_else(|_malformed| Name::root());
    RrSet { owner, rtype, ttl: blob.ttl(), data: blob.unpack(rtype, node.name()) }
}

fn encode_negative_soa(zone: &Name, apex: Node<'_>) -> Result<Arc<[u8]>, ZoneError> {
    let no_soa = || ZoneError::NoSoa { zone: zone.clone() };
    let set = apex.set(rtype::SOA).map(|blob| unpack(apex, rtype::SOA, blob)).ok_or_else(no_soa)?;
    let minimum = set.data.first().and_then(|data| data.last_chunk::<4>()).ok_or_else(no_soa)?;
    let ttl = set.ttl.min(u32::from_be_bytes(*minimum));
    blob::encode(&set, apex.name(), ttl).map(Arc::from)
}
