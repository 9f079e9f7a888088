//! Checks the client history against the replicas' final state.
//!
//! Revisions give the order of writes, so there is no need to search for a linearization. Each response is
//! compared with the state at the revisions that the operation could have observed.

use std::collections::BTreeMap;

use bytes::Bytes;
use flaredb_engine::{RawRecord, RevisionEvents, ScanPage};

use crate::{
    checker::Checker,
    client::op_from_value,
    history::{Change, Op, OpKind, Outcome},
};

/// The changes of a key in revision order. `None` is a deletion.
type Timeline = Vec<(u64, Option<Bytes>)>;

/// The replicas' data at the end of a run.
pub(crate) struct FinalState {
    pub(crate) revisions: Vec<RevisionEvents>,
    pub(crate) raw: BTreeMap<Bytes, Option<RawRecord>>,
}

/// Checks the client history of a run.
pub(crate) struct Oracle<'a> {
    checker: &'a Checker,
    ops: &'a [Op],
    final_state: &'a FinalState,
    keys: BTreeMap<Bytes, Timeline>,
    /// The end time of each operation, with the newest revision that any client had observed by then.
    observed_revisions: Vec<(u64, u64)>,
    /// The index of the operation that wrote each revision.
    op_by_revision: BTreeMap<u64, usize>,
}

impl<'a> Oracle<'a> {
    pub(crate) fn new(checker: &'a Checker, ops: &'a [Op], final_state: &'a FinalState) -> Self {
        let mut keys: BTreeMap<Bytes, Timeline> = BTreeMap::new();
        for revision in &final_state.revisions {
            for event in &revision.events {
                let timeline = keys.entry(event.key.clone()).or_default();
                timeline.push((revision.revision, event.value.clone()));
            }
        }
        Self {
            checker,
            ops,
            final_state,
            keys,
            observed_revisions: observed_revisions(ops),
            op_by_revision: BTreeMap::new(),
        }
    }

    pub(crate) fn check(mut self, watch_logs: &[Vec<RevisionEvents>]) {
        for (index, revision) in self.final_state.revisions.iter().enumerate() {
            self.check_revision(index, revision);
        }
        for (number, op) in self.ops.iter().enumerate() {
            self.check_op(number, op);
        }
        for (watcher, received) in watch_logs.iter().enumerate() {
            if self.final_state.revisions.get(..received.len()) != Some(received) {
                let index = received
                    .iter()
                    .zip(&self.final_state.revisions)
                    .position(|(received, expected)| received != expected);
                self.checker.report(format_args!(
                    "watcher {watcher} received revisions that differ from the history, starting at {index:?}"
                ));
            }
        }
        for (key, record) in &self.final_state.raw {
            self.check_raw(key, record.as_ref());
        }
    }

    /// Returns the newest revision that any client had observed before the given time.
    fn revision_floor(&self, start_time: u64) -> u64 {
        let count = self.observed_revisions.partition_point(|(end_time, _)| *end_time < start_time);
        let last_observation = count.checked_sub(1).and_then(|last| self.observed_revisions.get(last));
        last_observation.map_or(0, |(_, revision)| *revision)
    }

    /// A key's version and value at a revision; version 0 if it is absent.
    fn record_at(&self, key: &[u8], revision: u64) -> (u64, Option<&Bytes>) {
        let Some(timeline) = self.keys.get(key) else { return (0, None) };
        let end = timeline.partition_point(|(changed_at, _)| *changed_at <= revision);
        match end.checked_sub(1).and_then(|last| timeline.get(last)) {
            Some((version, Some(value))) => (*version, Some(value)),
            _ => (0, None),
        }
    }

    /// True if `key` had `version` at any revision at or after `floor`.
    fn had_version(&self, key: &[u8], version: u64, floor: u64) -> bool {
        if self.record_at(key, floor).0 == version {
            return true;
        }
        let later_changes =
            self.keys.get(key).into_iter().flatten().filter(|(revision, _)| *revision > floor);
        later_changes
            .map(|(revision, value)| if value.is_some() { *revision } else { 0 })
            .any(|revision| revision == version)
    }

    /// Checks that revisions are contiguous, and that each was written by one operation whose compares held
    /// and whose reported outcome agrees.
    fn check_revision(&mut self, index: usize, revision: &RevisionEvents) {
        let number = revision.revision;
        if number != index as u64 + 1 {
            self.checker.report(format_args!("found revision {number}, expected {}", index + 1));
        }
        for event in &revision.events {
            let previous_version = self.record_at(&event.key, number - 1).0;
            if event.previous_version != previous_version {
                let key = &event.key;
                let reported_version = event.previous_version;
                self.checker.report(format_args!(
                    "revision {number} reports the previous version of {key:?} as {reported_version}, expected {previous_version}"
                ));
            }
        }
        let Some(op) = self.find_writer(revision) else {
            return self
                .checker
                .report(format_args!("no operation wrote revision {number}: {:?}", revision.events));
        };
        self.op_by_revision.insert(number, op);
        let Op { kind: OpKind::Write { compares, .. }, outcome, .. } = &self.ops[op] else { return };
        match outcome {
            Outcome::Done(reported_revision) if *reported_revision != number => {
                self.checker.report(format_args!(
                    "operation {op} wrote revision {number}, but its response reported {reported_revision}"
                ));
            }
            Outcome::Failed | Outcome::Conflicts(_) => {
                self.checker.report(format_args!(
                    "operation {op} was reported as failed, but wrote revision {number}"
                ));
            }
            _ => {}
        }
        for (key, version) in compares {
            let previous_version = self.record_at(key, number - 1).0;
            if previous_version != *version {
                self.checker.report(format_args!(
                    "operation {op} overwrote {key:?} at version {previous_version}, but expected version {version}"
                ));
            }
        }
    }

    /// Finds the operation that wrote `revision`. An operation can account for only one revision.
    fn find_writer(&self, revision: &RevisionEvents) -> Option<usize> {
        let is_unused = |op: &usize| !self.op_by_revision.values().any(|writer| writer == op);
        let value = revision.events.iter().find_map(|event| event.value.as_deref());
        if let Some(value) = value {
            return op_from_value(value)
                .filter(is_unused)
                .filter(|op| self.op_matches_revision(*op, revision));
        }
        let is_acknowledged = |op: &usize| matches!(self.ops[*op].outcome, Outcome::Done(number) if number == revision.revision);
        let is_unknown = |op: &usize| matches!(self.ops[*op].outcome, Outcome::Unknown);
        let candidates: Vec<usize> =
            (0..self.ops.len()).filter(|op| self.op_matches_revision(*op, revision)).collect();
        let acknowledged_op = candidates.iter().copied().find(is_acknowledged);
        acknowledged_op.or_else(|| candidates.into_iter().filter(is_unused).find(is_unknown))
    }

    fn op_matches_revision(&self, op: usize, revision: &RevisionEvents) -> bool {
        let Some(Op { kind: OpKind::Write { writes, compares }, .. }) = self.ops.get(op) else {
            return false;
        };
        let has_effect =
            |(key, value): &&Change| value.is_some() || self.record_at(key, revision.revision - 1).0 > 0;
        let effects = writes.iter().filter(has_effect).map(|(key, value)| (key, value));
        let events = revision.events.iter().map(|event| (&event.key, &event.value));
        // A deletion has no unique value that identifies its operation, so its compares must match too.
        let is_delete_only = writes.iter().all(|(_, value)| value.is_none());
        let compares_hold =
            compares.iter().all(|(key, version)| self.record_at(key, revision.revision - 1).0 == *version);
        effects.eq(events) && (!is_delete_only || compares_hold)
    }

    fn check_op(&self, number: usize, op: &Op) {
        let floor = self.revision_floor(op.start_time);
        match (&op.kind, &op.outcome) {
            (OpKind::Write { .. }, Outcome::Done(revision)) => {
                if self.op_by_revision.get(revision) != Some(&number) {
                    let client = op.client;
                    let kind = &op.kind;
                    self.checker.report(format_args!(
                        "client {client}'s operation {number} is lost; it was acknowledged with revision {revision}: {kind:?}"
                    ));
                }
                if *revision <= floor {
                    self.checker.report(format_args!(
                        "operation {number} got revision {revision} after revision {floor} was observed"
                    ));
                }
            }
            (OpKind::Write { .. }, Outcome::Conflicts(conflicts)) => {
                for (key, version) in
                    conflicts.iter().filter(|(key, version)| !self.had_version(key, *version, floor))
                {
                    self.checker.report(format_args!(
                        "operation {number} conflicted on {key:?} at version {version}, which the key has not had since revision {floor}"
                    ));
                }
            }
            (OpKind::Get(key), Outcome::Record(record, revision)) => {
                let version = record.as_ref().map_or(0, |record| record.version);
                let value = record.as_ref().map(|record| &record.value);
                let value_matches = version == 0 || self.record_at(key, version) == (version, value);
                if *revision < floor || !self.had_version(key, version, floor) || !value_matches {
                    self.checker.report(format_args!(
                        "operation {number} read {key:?} at version {version}, revision {revision}, when {floor} \
                         was known and it was {}",
                        self.record_at(key, floor).0
                    ));
                }
            }
            (OpKind::Scan(requested_revision), Outcome::Page(page)) => {
                self.check_page(number, page, *requested_revision, floor)
            }
            _ => {}
        }
    }

    fn check_page(&self, number: usize, page: &ScanPage, requested_revision: Option<u64>, floor: u64) {
        let revision_matches = requested_revision
            .map_or(page.revision >= floor, |requested_revision| page.revision == requested_revision);
        let live_record = |key: &Bytes| match self.record_at(key, page.revision) {
            (version, Some(value)) => Some((key.clone(), version, value.clone())),
            _ => None,
        };
        let expected = self.keys.keys().filter_map(live_record);
        let actual =
            page.records.iter().map(|record| (record.key.clone(), record.version, record.value.clone()));
        if !revision_matches || !expected.eq(actual) {
            let revision = page.revision;
            let records = &page.records;
            self.checker.report(format_args!(
                "operation {number} scanned revision {revision} ({requested_revision:?}, {floor} was known): {records:?}"
            ));
        }
    }

    /// Checks last-writer-wins: the record must come from the newest acknowledged write, or from a newer one
    /// with an unknown outcome.
    fn check_raw(&self, key: &Bytes, record: Option<&RawRecord>) {
        let mut newest = (0, 0);
        let mut candidates = Vec::new();
        for op in self.ops {
            let OpKind::Raw { key: op_key, value, ts, origin } = &op.kind else { continue };
            match &op.outcome {
                Outcome::Done(_) if op_key == key => newest = newest.max((*ts, *origin)),
                Outcome::Unknown if op_key == key => {}
                _ => continue,
            }
            candidates.push(((*ts, *origin), value));
        }
        let matches_record = |value: &Option<Bytes>, ts: u64| match record {
            Some(record) => Some(&record.value) == value.as_ref() && record.ts == ts,
            None => value.is_none(),
        };
        let is_possible =
            candidates.iter().any(|(stamp, value)| *stamp >= newest && matches_record(value, stamp.0));
        let is_untouched = newest == (0, 0) && record.is_none();
        if !is_possible && !is_untouched {
            self.checker.report(format_args!("{key:?} is {record:?} although {newest:?} was acknowledged"));
        }
    }
}

fn observed_revisions(ops: &[Op]) -> Vec<(u64, u64)> {
    let revision = |op: &Op| match (&op.kind, &op.outcome) {
        (OpKind::Write { .. }, Outcome::Done(revision)) | (_, Outcome::Record(_, revision)) => {
            Some(*revision)
        }
        (OpKind::Scan(None), Outcome::Page(page)) => Some(page.revision),
        _ => None,
    };
    let mut observations: Vec<(u64, u64)> =
        ops.iter().filter_map(|op| Some((op.end_time, revision(op)?))).collect();
    observations.sort_unstable();
    let mut newest = 0;
    for (_, revision) in &mut observations {
        newest = newest.max(*revision);
        *revision = newest;
    }
    observations
}
