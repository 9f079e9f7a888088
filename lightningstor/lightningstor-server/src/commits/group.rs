//! Selects the changes of a group commit. Pure.
//!
//! No key is written by two changes in one commit or by two in-flight commits, and no change compares a key
//! that another is writing. Changes to the same key keep their order.

use std::collections::HashSet;

use metadata_store::{Compare, Write};

use super::Change;

/// The limit on compares and writes per commit. The database allows 1,024.
const OPERATIONS_MAX: usize = 1_000;
/// Each bucket whose usage changes adds a compare and a write for both its usage row and its quota.
const OPERATIONS_PER_BUCKET: usize = 4;
/// The size limit of a commit. The database allows 8 MiB.
const BYTES_MAX: usize = 4 << 20;

/// The keys that in-flight commits write.
#[derive(Debug, Default)]
pub(super) struct BusyKeys(HashSet<String>);

/// Changes that share a commit.
#[derive(Debug)]
pub(super) struct Group<M> {
    /// The members' changes, merged.
    pub(super) change: Change,
    pub(super) members: Vec<M>,
}

impl BusyKeys {
    /// Releases the keys of a finished commit.
    pub(super) fn release<M>(&mut self, group: &Group<M>) {
        for write in &group.change.writes {
            self.0.remove(write.key());
        }
    }
}

impl<M> Group<M> {
    /// Removes compatible changes from the queue, starting at the front.
    pub(super) fn gather(
        queue: &mut Vec<M>,
        busy_keys: &mut BusyKeys,
        change_of: fn(&M) -> &Change,
    ) -> Option<Self> {
        let mut group = Self { change: Change::default(), members: Vec::new() };
        let mut written_keys = HashSet::new();
        let mut deferred_keys = HashSet::new();
        let mut compared_keys = HashSet::new();
        let mut unique_compares = HashSet::new();
        let mut operations = 0;
        let mut bytes = 0;
        let mut deferred = Vec::new();
        let mut buckets = HashSet::new();
        for member in queue.drain(..) {
            let change = change_of(&member);
            let keys = || change.writes.iter().map(Write::key);
            let reads = || change.compares.iter().map(|compare| compare.key.as_str());
            let is_blocked = |key: &str| {
                busy_keys.0.contains(key) || written_keys.contains(key) || deferred_keys.contains(key)
            };
            operations += change.compares.len() + change.nothing_under.len();
            let new_buckets = change.usage.iter().filter(|(bucket, _)| buckets.insert(*bucket)).count();
            operations += change.writes.len() + new_buckets * OPERATIONS_PER_BUCKET;
            bytes += size(change);
            let is_full = !group.members.is_empty() && (operations > OPERATIONS_MAX || bytes > BYTES_MAX);
            let overlaps = keys().chain(reads()).any(is_blocked)
                || keys().any(|key| compared_keys.contains(key))
                || !change.nothing_under.is_empty() && !group.members.is_empty()
                || !group.change.nothing_under.is_empty()
                || change.is_alone && !group.members.is_empty()
                || group.change.is_alone;
            if is_full || overlaps {
                deferred_keys.extend(keys().map(str::to_owned));
                deferred.push(member);
                continue;
            }
            written_keys.extend(keys().map(str::to_owned));
            for compare in &change.compares {
                compared_keys.insert(compare.key.clone());
                // Two changes may expect different versions of a key that neither writes. Both compares are
                // sent, and one fails.
                if unique_compares.insert((compare.key.clone(), compare.version)) {
                    group.change.compares.push(compare.clone());
                }
            }
            group.change.nothing_under.extend(change.nothing_under.iter().cloned());
            group.change.writes.extend(change.writes.iter().cloned());
            group.change.usage.extend(&change.usage);
            group.change.charges.extend(&change.charges);
            group.change.is_alone = change.is_alone;
            group.members.push(member);
        }
        *queue = deferred;
        busy_keys.0.extend(written_keys);
        (!group.members.is_empty()).then_some(group)
    }
}

fn size(change: &Change) -> usize {
    let compares = change.compares.iter().map(|Compare { key, .. }| key.len());
    let writes = change.writes.iter().map(|write| match write {
        Write::Put { key, value } => key.len() + value.len(),
        Write::Delete { key } => key.len(),
    });
    compares.chain(writes).sum()
}
