//! Compiles the security rules of local ports for the kernel. Pure.
//!
//! Ports that are in the same security groups share their rows. These name other sets of groups and no members, so one more member changes none.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prismnet_fabric::{
    Fabric, Group,
    rows::{Part, Rows},
    set_number,
};
use uuid::Uuid;

use super::groups::{ENTRIES_MAX, Groups};

/// A set of security groups.
pub(super) type Set = BTreeSet<Uuid>;

/// The sets that ports here are in.
pub(super) type Sets = BTreeMap<Set, Arc<Allowed>>;

/// What a set allows.
#[derive(Debug)]
pub(super) struct Allowed {
    pub(super) part: Part,
    pub(super) rows: Arc<Rows>,
    /// Rules were left out, so the set allows less than it should.
    pub(super) is_too_large: bool,
    /// What the rows were made of: the groups, and the sets that their rules are about.
    groups: Vec<Arc<Group>>,
    others: BTreeSet<Set>,
}

/// What those of the `sets` allow that are true: ports here are in them. What they have allowed `before`, and allow still, is the same object.
pub(super) fn next(before: &Sets, sets: &BTreeMap<&Set, bool>, groups: &Groups, fabric: &Fabric) -> Sets {
    let mut members: BTreeMap<Uuid, Vec<&Set>> = BTreeMap::new();
    for set in sets.keys().copied() {
        for group in set {
            members.entry(*group).or_default().push(set);
        }
    }
    let allowed = |set: &Set| {
        let known = set.iter().filter_map(|group| groups.all.get(group));
        let remotes = known.clone().flat_map(|known| &known.remotes);
        let others = remotes.filter_map(|group| members.get(group)).flatten();
        let others: BTreeSet<Set> = others.copied().cloned().collect();
        let is_truncated = known.clone().any(|known| known.is_truncated);
        let groups: Vec<Arc<Group>> = known.map(|known| Arc::clone(&known.group)).collect();
        let are_same = |before: &&Arc<Allowed>| {
            before.others == others
                && before.groups.len() == groups.len()
                && before.groups.iter().zip(&groups).all(|(before, now)| Arc::ptr_eq(before, now))
        };
        if let Some(same) = before.get(set).filter(are_same) {
            return Arc::clone(same);
        }
        let rows = fabric.bounded_set_rows(set, &others, ENTRIES_MAX);
        let is_too_large = is_truncated || rows.is_none();
        let rows = Arc::new(rows.unwrap_or_default());
        Arc::new(Allowed { part: Part::Set(set_number(Some(set))), rows, is_too_large, groups, others })
    };
    let here = sets.iter().filter(|(_, is_here)| **is_here).map(|(set, _)| *set);
    here.map(|set| (set.clone(), allowed(set))).collect()
}
