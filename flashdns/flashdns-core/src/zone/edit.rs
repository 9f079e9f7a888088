//! Turns record set changes into node changes.
//!
//! A name exists if it has record sets or descendants; the apex always exists. Creating or removing a name
//! therefore changes its parent's child count, and may create or remove the parent in turn. Compiling a zone
//! uses the same code, as an edit of an empty zone.

use foldhash::quality::RandomState;
use hashbrown::HashMap;

use crate::{
    Change, Name, RrSet, Zone, ZoneError,
    name::{LABELS_MAX, split_first},
    rtype,
    zone::{
        blob,
        node::{Node, NodeContent},
    },
};

/// A node that the edit touches.
#[derive(Debug)]
struct PendingNode {
    content: NodeContent,
    existed: bool,
}

/// An in-progress edit of a zone.
#[derive(Debug)]
pub(crate) struct Edit<'a> {
    apex: &'a Name,
    /// The zone being edited, or `None` to start from an empty zone.
    zone: Option<&'a Zone>,
    /// Keyed by lowercase name.
    pending_nodes: HashMap<Box<[u8]>, PendingNode, RandomState>,
    /// The net change in the number of record sets.
    pub(crate) sets_added: isize,
}

/// A node that changed.
#[derive(Debug)]
pub(crate) struct EditedNode {
    /// The lowercase name in wire format.
    pub(crate) name: Box<[u8]>,
    pub(crate) record: Vec<u8>,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(apex: &'a Name, zone: Option<&'a Zone>) -> Edit<'a> {
        let mut edit = Edit { apex, zone, pending_nodes: HashMap::default(), sets_added: 0 };
        edit.pending_node(apex.as_wire());
        edit
    }

    /// Applies a change. A put replaces any set with the same owner and type.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), ZoneError> {
        match change {
            Change::Put(set) => self.put(set).map(|_replaced| ()),
            Change::Delete { owner, rtype } => self.delete(owner, *rtype),
        }
    }

    /// Adds a set, and fails if it already exists.
    pub(crate) fn add(&mut self, set: &RrSet) -> Result<(), ZoneError> {
        if self.put(set)? {
            return Err(ZoneError::Duplicate { owner: set.owner.clone(), rtype: set.rtype });
        }
        Ok(())
    }

    /// Returns whether a set was replaced.
    fn put(&mut self, set: &RrSet) -> Result<bool, ZoneError> {
        self.check(set)?;
        let content = &mut self.pending_node(set.owner.as_wire()).content;
        // The name's case may change only if no other set was compressed against it.
        if content.sets.iter().all(|(rtype, _)| *rtype == set.rtype) {
            content.name = set.owner.as_wire().into();
        }
        let encoded = blob::encode(set, &content.name, set.ttl)?;
        let replaced = match content.sets.binary_search_by_key(&set.rtype, |(rtype, _)| *rtype) {
            Ok(index) => {
                content.sets[index].1 = encoded;
                true
            }
            Err(index) => {
                content.sets.insert(index, (set.rtype, encoded));
                self.sets_added += 1;
                false
            }
        };
        Ok(replaced)
    }

    fn check(&self, set: &RrSet) -> Result<(), ZoneError> {
        let owner = set.owner.clone();
        let rtype = set.rtype;
        if !set.owner.is_within(self.apex) {
            return Err(ZoneError::OutOfZone { owner, zone: self.apex.clone() });
        }
        if !rtype::is_data(set.rtype) {
            return Err(ZoneError::NotData { owner, rtype });
        }
        if set.data.is_empty() {
            return Err(ZoneError::Empty { owner, rtype });
        }
        if set.rtype == rtype::SOA && (set.owner != *self.apex || set.data.len() != 1) {
            return Err(ZoneError::Soa { owner });
        }
        Ok(())
    }

    fn delete(&mut self, owner: &Name, rtype: u16) -> Result<(), ZoneError> {
        if !owner.is_within(self.apex) {
            return Err(ZoneError::OutOfZone { owner: owner.clone(), zone: self.apex.clone() });
        }
        let content = &mut self.pending_node(owner.as_wire()).content;
        if let Ok(index) = content.sets.binary_search_by_key(&rtype, |(rtype, _)| *rtype) {
            content.sets.remove(index);
            self.sets_added -= 1;
        }
        Ok(())
    }

    /// Returns the pending node for `name`, copying it from the zone on first use.
    fn pending_node(&mut self, name: &[u8]) -> &mut PendingNode {
        let zone = self.zone;
        self.pending_nodes.entry(name.to_ascii_lowercase().into()).or_insert_with(|| {
            let existing = zone.and_then(|zone| zone.node(name));
            let empty_content = || NodeContent { name: name.into(), ..NodeContent::default() };
            PendingNode {
                content: existing.map_or_else(empty_content, NodeContent::from_node),
                existed: existing.is_some(),
            }
        })
    }

    /// Determines which names exist and encodes every touched node, deepest first.
    pub(crate) fn finish(mut self) -> Result<Vec<EditedNode>, ZoneError> {
        let mut edited = Vec::with_capacity(self.pending_nodes.len());
        let mut levels: Vec<Vec<Box<[u8]>>> = vec![Vec::new(); LABELS_MAX + 1];
        for name in self.pending_nodes.keys() {
            levels[depth(name)].push(name.clone());
        }
        for level in (0..=LABELS_MAX).rev() {
            for name in std::mem::take(&mut levels[level]) {
                if let Some(parent) = self.update_parent(&name) {
                    levels[level - 1].push(parent);
                }
                edited.push(self.encode(name)?);
            }
        }
        Ok(edited)
    }

    /// Updates the parent if `name` was created or removed. Returns the parent's name if the edit had not
    /// touched it before.
    fn update_parent(&mut self, name: &[u8]) -> Option<Box<[u8]>> {
        let is_apex = name.len() == self.apex.as_wire().len();
        let pending_node = self.pending_nodes.get(name)?;
        let exists = pending_node.content.exists();
        if is_apex || exists == pending_node.existed {
            return None;
        }
        let original_name = pending_node.content.name.clone();
        let (label, parent) = split_first(&original_name)?;
        let is_newly_touched = !self.pending_nodes.contains_key(&*parent.to_ascii_lowercase());
        let content = &mut self.pending_node(parent).content;
        content.children = if exists { content.children + 1 } else { content.children.saturating_sub(1) };
        if label == b"*" {
            content.wildcard = exists;
        }
        is_newly_touched.then(|| parent.to_ascii_lowercase().into())
    }

    fn encode(&mut self, name: Box<[u8]>) -> Result<EditedNode, ZoneError> {
        let is_apex = name.len() == self.apex.as_wire().len();
        let content =
            self.pending_nodes.remove(&name).map(|pending_node| pending_node.content).unwrap_or_default();
        let too_large = || ZoneError::NameTooLarge {
            owner: Name::from_wire(&name).unwrap_or_else(|_malformed| self.apex.clone()),
        };
        let record = content.encode(is_apex).ok_or_else(too_large)?;
        Ok(EditedNode { name, record })
    }
}

fn depth(name: &[u8]) -> usize {
    std::iter::successors(Some(name), |rest| split_first(rest).map(|(_, rest)| rest)).count() - 1
}

impl EditedNode {
    pub(crate) fn node(&self) -> Node<'_> {
        Node::from_bytes(&self.record)
    }
}
