//! Compiles the security rules of local ports for the kernel. Pure.
//!
//! Ports with the same set of security groups share table rows. Rows refer to other group sets rather than to
//! their members, so adding a member changes no row.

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
pub(super) type GroupSet = BTreeSet<Uuid>;

/// The compiled rules of the group sets that local ports use.
pub(super) type CompiledSets = BTreeMap<GroupSet, Arc<CompiledSet>>;

/// The compiled rules of one group set.
#[derive(Debug)]
pub(super) struct CompiledSet {
    pub(super) part: Part,
    pub(super) rows: Arc<Rows>,
    /// Rules were left out, so the set allows less than it should.
    pub(super) is_too_large: bool,
    /// The inputs of the compilation: the groups, and the remote sets that their rules match.
    groups: Vec<Arc<Group>>,
    remote_sets: BTreeSet<GroupSet>,
}

/// Compiles the group sets that have local ports, which `sets` maps to `true`. Unchanged results are reused
/// from `previous`.
pub(super) fn compile(
    previous: &CompiledSets,
    sets: &BTreeMap<&GroupSet, bool>,
    groups: &Groups,
    fabric: &Fabric,
) -> CompiledSets {
    let mut sets_by_group: BTreeMap<Uuid, Vec<&GroupSet>> = BTreeMap::new();
    for set in sets.keys().copied() {
        for group in set {
            sets_by_group.entry(*group).or_default().push(set);
        }
    }
    let compile_set = |set: &GroupSet| {
        let resolved = set.iter().filter_map(|group| groups.all.get(group));
        let remotes = resolved.clone().flat_map(|resolved| &resolved.remotes);
        let remote_sets = remotes.filter_map(|group| sets_by_group.get(group)).flatten();
        let remote_sets: BTreeSet<GroupSet> = remote_sets.copied().cloned().collect();
        let is_truncated = resolved.clone().any(|resolved| resolved.is_truncated);
        let groups: Vec<Arc<Group>> = resolved.map(|resolved| Arc::clone(&resolved.group)).collect();
        let is_unchanged = |previous: &&Arc<CompiledSet>| {
            previous.remote_sets == remote_sets
                && previous.groups.len() == groups.len()
                && previous
                    .groups
                    .iter()
                    .zip(&groups)
                    .all(|(previous, current)| Arc::ptr_eq(previous, current))
        };
        if let Some(unchanged) = previous.get(set).filter(is_unchanged) {
            return Arc::clone(unchanged);
        }
        let rows = fabric.bounded_set_rows(set, &remote_sets, ENTRIES_MAX);
        let is_too_large = is_truncated || rows.is_none();
        let rows = Arc::new(rows.unwrap_or_default());
        Arc::new(CompiledSet {
            part: Part::Set(set_number(Some(set))),
            rows,
            is_too_large,
            groups,
            remote_sets,
        })
    };
    let local_sets = sets.iter().filter(|(_, is_local)| **is_local).map(|(set, _)| *set);
    local_sets.map(|set| (set.clone(), compile_set(set))).collect()
}
