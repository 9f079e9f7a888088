//! Forward migration: copy the records at one revision, replay later changes, verify, and cut over.
//!
//! The service blocks from when the gate is written until the namespace opens. That window is short: it
//! covers only importing the last milliseconds of changes and comparing the records changed since the last
//! full comparison.

use std::{collections::BTreeSet, pin::pin};

use bytes::Bytes;
use chainfire_client::Revision;
use chainfire_proto::mvccpb::event::EventType;
use flaredb_proto::v1::{self, ImportedRevision, Write, write::Op};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::{MigrateError, Migration, ObservedState, Step, lock::Lock, throttle::Priority};
use crate::{chainfire::gate, planted};

/// Limits of one import batch. The byte limit is approximate.
const REVISIONS_MAX: usize = 256;
const BYTES_MAX: usize = 2 << 20;
/// Maximum number of changed records to compare during the cutover.
const CHANGED_MAX: usize = 500;
/// Number of full comparisons after which the cutover starts regardless.
const COMPARISONS_MAX: u32 = 3;

impl Migration {
    /// Copies everything to FlareDB and opens it for the service. Restarts the copy if ChainFire has
    /// compacted changes that were not replayed yet.
    pub(super) async fn migrate_forward(
        &self,
        lock: &Lock,
        observed: &ObservedState,
    ) -> Result<(), MigrateError> {
        let mut restart = false;
        loop {
            match self.try_migrate_forward(lock, observed, restart).await {
                Err(error) if error.is_too_old() => {
                    tracing::warn!(%error, "ChainFire has compacted the changes to follow; restarting the copy");
                    self.monitor.disable_throttle();
                    restart = true;
                }
                result => return result,
            }
        }
    }

    async fn try_migrate_forward(
        &self,
        lock: &Lock,
        observed: &ObservedState,
        restart: bool,
    ) -> Result<(), MigrateError> {
        self.monitor.mark_lagging();
        if observed.gate_info.is_some() {
            self.monitor.disable_throttle();
        }
        let revision = self.source.revision().await?;
        let begin = self.target.begin(lock, revision, restart, observed.opened_at);
        let namespace = self.run_step(Step::Begin, begin).await?;
        self.monitor.record_replicated(namespace.revision, false);
        let copied = self.copy(lock, namespace).await?;
        match &observed.gate_info {
            Some(gate_info) if copied.revision >= unsigned(gate_info.revision) => {
                self.open(lock, gate_info.revision, Unverified::All { at: copied.revision }).await
            }
            _ => self.replay_and_cut_over(lock, copied.revision, observed.gate_info.is_some()).await,
        }
    }

    /// Copies the records that have not been imported yet.
    async fn copy(&self, lock: &Lock, namespace: v1::Namespace) -> Result<v1::Namespace, MigrateError> {
        let progress = namespace.r#move.clone().unwrap_or_default();
        if progress.copied {
            return Ok(namespace);
        }
        let mut pages =
            pin!(self.source.pages(signed(namespace.revision), &progress.copied_to, Priority::Low));
        let mut next = pages.try_next().await?;
        while let Some(page) = next {
            let start = Instant::now();
            let records = page.len();
            // The next page is read while this one is written.
            let copy = self.run_step(Step::CopyPage, self.target.import_records(lock, page, false));
            next = tokio::try_join!(copy, pages.try_next())?.1;
            self.monitor.record_copied(records);
            self.monitor.throttle(start.elapsed()).await;
        }
        self.run_step(Step::EndCopy, self.target.import_records(lock, Vec::new(), true)).await
    }

    /// Replays the changes after `from` while running a full comparison. Then writes the gate, and opens the
    /// namespace once the watch delivers the gate.
    async fn replay_and_cut_over(
        &self,
        lock: &Lock,
        from: u64,
        mut is_closed: bool,
    ) -> Result<(), MigrateError> {
        let mut changes = pin!(self.source.changes(signed(from + 1)).await?.ready_chunks(REVISIONS_MAX));
        let mut state = ReplayState { reached: from, changed: BTreeSet::new(), comparisons: 0 };
        // If another migrator or an attempt with a lost response wrote the gate, the keys changed before it
        // are unknown.
        let is_resumed = is_closed;
        let compare = |at, priority| Box::pin(self.run_step(Step::Compare, self.compare(at, priority)));
        let mut comparison = compare(from, Priority::Low);
        loop {
            tokio::select! {
                batch = changes.next() => {
                    // A watch should end with an error. If it does not, the caller rereads the phase.
                    let Some(batch) = batch else { return Ok(()) };
                    let batch = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
                    let is_caught_up = batch.len() < REVISIONS_MAX;
                    self.monitor.mark_lagging();
                    if let Some(closed_at) = self.import_changes(lock, batch, &mut state).await? {
                        let unverified = match is_closed && !is_resumed {
                            true => Unverified::Changed(state.changed),
                            false => Unverified::All { at: state.reached },
                        };
                        return self.open(lock, closed_at, unverified).await;
                    }
                    self.monitor.record_replicated(state.reached, is_caught_up);
                }
                result = &mut comparison, if !is_closed => {
                    result?.check()?;
                    state.comparisons += 1;
                    if state.is_ready_for_cutover() {
                        if planted::skips_seal() {
                            return self.open_unsealed(lock, state.reached).await;
                        }
                        if !self.run_step(Step::Close, self.source.close(lock)).await? {
                            return Ok(());
                        }
                        is_closed = true;
                    } else {
                        state.changed.clear();
                        comparison = compare(state.reached, state.priority());
                    }
                }
            }
        }
    }

    /// A deliberately injected bug: opens FlareDB before writing the gate.
    async fn open_unsealed(&self, lock: &Lock, reached: u64) -> Result<(), MigrateError> {
        self.target.open(lock, signed(reached)).await?;
        self.source.close(lock).await.map(drop)
    }

    /// Imports changes up to the gate. Returns the gate's revision if it is among them.
    async fn import_changes(
        &self,
        lock: &Lock,
        changes: Vec<Revision>,
        state: &mut ReplayState,
    ) -> Result<Option<i64>, MigrateError> {
        let gate = gate::key(&self.source.namespace);
        // Ignore deletions of the gate, which come from an earlier rollback.
        let is_gate = |change: &Revision| {
            change.events.iter().any(|event| key(event) == gate && event.r#type() == EventType::Put)
        };
        let closed_at = changes.iter().find(|change| is_gate(change)).map(|change| change.revision);
        let last = closed_at.unwrap_or(i64::MAX);
        let mut revisions = Vec::new();
        let mut bytes = 0;
        for change in changes.into_iter().filter(|change| change.revision <= last) {
            // A progress notification may repeat the last revision.
            if unsigned(change.revision) <= state.reached {
                continue;
            }
            let revision = to_imported_revision(change, &gate);
            bytes += size(&revision);
            state.record(&revision);
            revisions.push(revision);
            if bytes > BYTES_MAX {
                let batch = std::mem::take(&mut revisions);
                self.run_step(Step::Follow, self.target.import_revisions(lock, batch)).await?;
                bytes = 0;
            }
        }
        if !revisions.is_empty() {
            self.run_step(Step::Follow, self.target.import_revisions(lock, revisions)).await?;
        }
        Ok(closed_at)
    }

    /// Compares the unverified records, and opens the namespace if they match.
    async fn open(&self, lock: &Lock, closed_at: i64, unverified: Unverified) -> Result<(), MigrateError> {
        self.run_step(Step::CompareLast, async {
            match unverified {
                Unverified::Changed(changed) => self.compare_keys(changed).await,
                Unverified::All { at } => self.compare(at, Priority::High).await?.check(),
            }
        })
        .await?;
        self.run_step(Step::Open, self.target.open(lock, closed_at)).await
    }

    /// Reopens ChainFire after an interrupted cutover. Discards the copy first, so that a stale migrator can
    /// no longer open FlareDB.
    pub(super) async fn abort_cutover(&self, lock: &Lock, opened_at: u64) -> Result<(), MigrateError> {
        let revision = self.source.revision().await?;
        self.run_step(Step::Begin, self.target.begin(lock, revision, true, opened_at)).await?;
        self.run_step(Step::Reopen, self.source.reopen(lock)).await
    }
}

/// The records that still need to be compared.
enum Unverified {
    /// Only these keys.
    Changed(BTreeSet<Bytes>),
    /// All records, at a revision that both clusters retain. The gate's revision may have been compacted.
    All { at: u64 },
}

struct ReplayState {
    /// The last imported revision.
    reached: u64,
    /// The keys changed since the revision of the current full comparison.
    changed: BTreeSet<Bytes>,
    comparisons: u32,
}

impl ReplayState {
    fn record(&mut self, revision: &ImportedRevision) {
        self.reached = revision.revision;
        self.changed.extend(revision.writes.iter().map(|write| write.key.clone()));
    }

    /// The last comparison is not throttled, because the keys that change during it prolong the cutover.
    fn priority(&self) -> Priority {
        if self.comparisons + 1 < COMPARISONS_MAX { Priority::Low } else { Priority::High }
    }

    fn is_ready_for_cutover(&self) -> bool {
        self.changed.len() <= CHANGED_MAX || self.comparisons >= COMPARISONS_MAX
    }
}

/// Converts a revision for import into FlareDB, omitting the gate.
fn to_imported_revision(change: Revision, gate: &Bytes) -> ImportedRevision {
    let events = change.events.into_iter().filter(|event| key(event) != gate);
    let writes = events.filter_map(|event| {
        let is_put = event.r#type() == EventType::Put;
        let record = event.kv?;
        let op = if is_put { Op::Put(record.value) } else { Op::Delete(true) };
        Some(Write { key: record.key, op: Some(op) })
    });
    ImportedRevision { revision: unsigned(change.revision), writes: writes.collect() }
}

fn key(event: &chainfire_proto::mvccpb::Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |record| &record.key)
}

fn size(revision: &ImportedRevision) -> usize {
    let writes = revision.writes.iter().map(|write| match &write.op {
        Some(Op::Put(value)) => write.key.len() + value.len(),
        _ => write.key.len(),
    });
    writes.sum()
}

fn signed(revision: u64) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX)
}

pub(super) fn unsigned(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}
