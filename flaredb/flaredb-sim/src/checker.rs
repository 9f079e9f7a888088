//! The invariant checker: collects violations and the reference state for replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use flaredb_raft::{EntrySummary, LogSummary};

use crate::{durable::DurabilityTracker, trace::Trace};

/// The maximum number of findings to keep. The first is the most informative.
const FINDINGS_MAX: usize = 20;

/// Checks the invariants of a run. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checker(Arc<Mutex<Inner>>);

/// A log entry's index, term and leader.
type EntryId = (u64, u64, u64);

#[derive(Debug, Default)]
struct Inner {
    trace: Trace,
    findings: Vec<String>,
    /// The checksum of the command at each log index, as applied by the first replica to reach it.
    applied: BTreeMap<u64, u32>,
    /// The log index of each applied command, by checksum.
    positions: BTreeMap<u32, u64>,
    /// The checksum and predecessor of each entry seen in any log.
    entries: BTreeMap<EntryId, (u32, Option<EntryId>)>,
    /// The committed entries by index, each with a term in which it was known to be committed.
    committed: BTreeMap<u64, (EntryId, u64)>,
    /// The state hash at each log index at which a replica was inspected.
    states: BTreeMap<u64, [u8; 32]>,
    /// The terms that had a leader.
    terms: BTreeSet<u64>,
    /// The distinct voter sets that leaders reported.
    memberships: BTreeSet<Vec<u64>>,
    installs: u64,
    /// The index of the newest snapshot installed on each node.
    installed: BTreeMap<u64, u64>,
}

fn id_of(entry: &EntrySummary) -> EntryId {
    (entry.index, entry.term, entry.leader)
}

impl Inner {
    fn report(&mut self, message: fmt::Arguments<'_>) {
        // Keep each finding on one line, including panic messages.
        let message = message.to_string().replace('\n', " ");
        self.trace.record(format_args!("FOUND {message}"));
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(message);
        }
    }
}

impl Checker {
    pub(crate) fn new(trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Inner { trace, ..Inner::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an invariant violation.
    pub(crate) fn report(&self, message: fmt::Arguments<'_>) {
        self.lock().report(message);
    }

    pub(crate) fn findings(&self) -> Vec<String> {
        self.lock().findings.clone()
    }

    pub(crate) fn has_no_findings(&self) -> bool {
        self.lock().findings.is_empty()
    }

    /// State machine safety: all replicas apply the same command at a given index.
    pub(crate) fn check_apply(&self, node: u64, index: u64, command: u32) {
        let mut inner = self.lock();
        inner.positions.insert(command, index);
        let first = *inner.applied.entry(index).or_insert(command);
        if first != command {
            inner.report(format_args!(
                "node {node} applied a different command at {index} than an earlier replica"
            ));
        }
    }

    /// Durability: an acknowledged command has been synced to at least `disks_min` disks.
    pub(crate) fn check_durability(
        &self,
        node: u64,
        command: &[u8],
        durable: &DurabilityTracker,
        disks_min: usize,
    ) {
        let mut inner = self.lock();
        let index = inner.positions.get(&crc32fast::hash(command)).copied();
        let holders = durable.holders(command, index.unwrap_or(u64::MAX));
        if holders < disks_min {
            inner.report(format_args!(
                "node {node} acknowledges the entry at {index:?}, which {holders} disks have synced, not {disks_min}"
            ));
        }
    }

    /// Determinism: replicas at the same index have the same state.
    pub(crate) fn check_state(&self, node: u64, index: u64, hash: [u8; 32]) {
        let mut inner = self.lock();
        let first = *inner.states.entry(index).or_insert(hash);
        if first != hash {
            inner
                .report(format_args!("node {node} has a different state at {index} than an earlier replica"));
        }
    }

    /// Log matching: an entry has the same content and predecessor in every log.
    pub(crate) fn check_log_matching(&self, node: u64, log: &LogSummary) {
        let mut inner = self.lock();
        let mut previous: Option<EntryId> = None;
        for entry in &log.entries {
            let id = id_of(entry);
            let reference = inner.entries.get(&id).copied();
            let (checksum, predecessor) = reference.unwrap_or((entry.checksum, previous));
            if checksum != entry.checksum {
                inner.report(format_args!("entry {id:?} has different content at node {node}"));
            }
            if previous.is_some() && predecessor.is_some() && previous != predecessor {
                inner.report(format_args!(
                    "entry {id:?} of node {node} has a different predecessor in another log"
                ));
            }
            inner.entries.insert(id, (checksum, predecessor.or(previous)));
            previous = Some(id);
        }
    }

    /// Records a leader's term and voters.
    pub(crate) fn record_leader(&self, term: u64, voters: Vec<u64>) {
        let mut inner = self.lock();
        inner.terms.insert(term);
        inner.memberships.insert(voters);
    }

    /// Records a snapshot installation, and checks that some replica has applied the snapshot's index.
    pub(crate) fn check_snapshot_install(&self, node: u64, index: u64) {
        let mut inner = self.lock();
        inner.installs += 1;
        let applied = inner.applied.last_key_value().map_or(0, |(index, _)| *index);
        if index > applied {
            inner.report(format_args!(
                "node {node} installs a snapshot at {index}, but the highest applied index is {applied}"
            ));
        }
        let newest_index = inner.installed.entry(node).or_default();
        *newest_index = index.max(*newest_index);
    }

    /// Returns the index of the newest snapshot that a node has installed.
    pub(crate) fn installed_index(&self, node: u64) -> u64 {
        self.lock().installed.get(&node).copied().unwrap_or_default()
    }

    /// Returns the highest index seen in any log.
    pub(crate) fn last_index(&self) -> u64 {
        self.lock().entries.last_key_value().map_or(0, |((index, ..), _)| *index)
    }

    /// Clears a node's installed snapshot after its disk was replaced.
    pub(crate) fn reset_node(&self, node: u64) {
        self.lock().installed.remove(&node);
    }

    /// Returns the number of terms with a leader, of installed snapshots and of distinct memberships.
    pub(crate) fn counts(&self) -> [u64; 3] {
        let inner = self.lock();
        [inner.terms.len() as u64, inner.installs, inner.memberships.len() as u64]
    }

    /// Records a replica's applied entries as committed, and checks that a committed entry never changes.
    pub(crate) fn check_committed(&self, node: u64, term: u64, log: &LogSummary, applied: u64) {
        let mut inner = self.lock();
        for entry in log.entries.iter().filter(|entry| entry.index <= applied) {
            let id = id_of(entry);
            let (first, _) = *inner.committed.entry(entry.index).or_insert((id, term));
            if first != id {
                inner.report(format_args!("node {node} has committed {id:?}, another replica {first:?}"));
            }
        }
    }

    /// Leader completeness: a leader has every entry that was committed in an earlier term.
    pub(crate) fn check_leader_completeness(&self, node: u64, term: u64, log: &LogSummary) {
        let mut inner = self.lock();
        let last = log.entries.last().map_or(log.purged_index, |entry| entry.index);
        let committed_earlier =
            |(_, (id, commit_term)): (&u64, &(EntryId, u64))| (*commit_term < term).then_some(*id);
        let missing = inner.committed.range(last + 1..).find_map(committed_earlier);
        if let Some(id) = missing {
            inner.report(format_args!("node {node} leads term {term} without the committed entry {id:?}"));
        }
        for entry in &log.entries {
            let committed_id = inner.committed.get_key_value(&entry.index).and_then(committed_earlier);
            if let Some(id) = committed_id.filter(|id| *id != id_of(entry)) {
                inner.report(format_args!(
                    "node {node} leads term {term} with an entry that differs from {id:?}"
                ));
            }
        }
    }
}
