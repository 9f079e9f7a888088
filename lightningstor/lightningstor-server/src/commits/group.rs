//! Selects the changes of a group commit. Pure.
//!
//! No key is written by two changes of a commit, or by two commits under way; and nobody compares what another one writes at
//! the same time. Changes of one key keep their order.

use std::collections::HashSet;

use metadata_store::{Compare, Write};

use super::Change;

/// Compares and writes of one commit; the database takes 1,024.
const OPERATIONS_MAX: usize = 1_000;
/// Those that a bucket adds whose usage changes: its row, and its quota, are compared and written.
const OPERATIONS_OF_BUCKET: usize = 4;
/// Bytes of one commit; the database takes 8 MiB.
const BYTES_MAX: usize = 4 << 20;

/// Keys that commits under way write.
#[derive(Debug, Default)]
pub(super) struct Busy(HashSet<String>);

/// Changes that share a commit.
#[derive(Debug)]
pub(super) struct Group<M> {
    /// All of them in one.
    pub(super) change: Change,
    pub(super) members: Vec<M>,
}

impl Busy {
    /// The group's commit was answered.
    pub(super) fn release<M>(&mut self, group: &Group<M>) {
        for write in &group.change.writes {
            self.0.remove(write.key());
        }
    }
}

impl<M> Group<M> {
    /// Takes what can go together out of the queue, from its front.
    pub(super) fn gather(queue: &mut Vec<M>, busy: &mut Busy, change_of: fn(&M) -> &Change) -> Option<Self> {
        let mut group = Self { change: Change::default(), members: Vec::new() };
        let (mut written, mut behind) = (HashSet::new(), HashSet::new());
        let (mut compared, mut asked) = (HashSet::new(), HashSet::new());
        let (mut operations, mut bytes, mut left) = (0, 0, Vec::new());
        let mut buckets = HashSet::new();
        for member in queue.drain(..) {
            let change = change_of(&member);
            let keys = || change.writes.iter().map(Write::key);
            let reads = || change.compares.iter().map(|compare| compare.key.as_str());
            let is_taken = |key: &str| busy.0.contains(key) || written.contains(key) || behind.contains(key);
            operations += change.compares.len() + change.nothing_under.len();
            let new = change.usage.iter().filter(|(bucket, _)| buckets.insert(*bucket)).count();
            operations += change.writes.len() + new * OPERATIONS_OF_BUCKET;
            bytes += size(change);
            let is_full = !group.members.is_empty() && (operations > OPERATIONS_MAX || bytes > BYTES_MAX);
            let overlaps = keys().chain(reads()).any(is_taken)
                || keys().any(|key| compared.contains(key))
                || !change.nothing_under.is_empty() && !group.members.is_empty()
                || !group.change.nothing_under.is_empty()
                || change.is_alone && !group.members.is_empty()
                || group.change.is_alone;
            if is_full || overlaps {
                behind.extend(keys().map(str::to_owned));
                left.push(member);
                continue;
            }
            written.extend(keys().map(str::to_owned));
            for compare in &change.compares {
                compared.insert(compare.key.clone());
                // Two may expect different versions of what neither writes: both are asked, and one is wrong.
                if asked.insert((compare.key.clone(), compare.version)) {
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
        *queue = left;
        busy.0.extend(written);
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
