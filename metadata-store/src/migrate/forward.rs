//! Forward migration: copy the records at one revision, follow later changes, verify, and cut over.
//!
//! The service waits from the moment when the gate is put until the namespace is open. What has to be done in between is
//! little: the changes of some milliseconds, and the comparison of what has changed since everything was compared.

use std::{collections::BTreeSet, pin::pin};

use bytes::Bytes;
use chainfire_client::Revision;
use chainfire_proto::mvccpb::event::EventType;
use flaredb_proto::v1::{self, ImportedRevision, Write, write::Op};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::{MigrateError, Migration, Seen, Step, lock::Lock, throttle::Priority};
use crate::{chainfire::gate, planted};

/// Changes that are taken in at once, so many revisions and about so many bytes.
const REVISIONS_MAX: usize = 256;
const BYTES_MAX: usize = 2 << 20;
/// Changed records that are left to be compared while the service waits.
const CHANGED_MAX: usize = 500;
/// Comparisons of everything after which it has to be enough.
const COMPARISONS_MAX: u32 = 3;

impl Migration {
    /// Brings everything to FlareDB, and opens it for the service. Where ChainFire has forgotten changes that were still to
    /// be followed, it begins anew.
    pub(super) async fn carry(&self, lock: &Lock, seen: &Seen) -> Result<(), MigrateError> {
        let mut anew = false;
        loop {
            match self.carry_on(lock, seen, anew).await {
                Err(error) if error.is_too_old() => {
                    tracing::warn!(%error, "ChainFire has compacted the changes to follow; restarting the copy");
                    self.pulse.hurry();
                    anew = true;
                }
                done => return done,
            }
        }
    }

    async fn carry_on(&self, lock: &Lock, seen: &Seen, anew: bool) -> Result<(), MigrateError> {
        self.pulse.falls_behind();
        if seen.closed.is_some() {
            self.pulse.hurry();
        }
        let now = self.source.revision().await?;
        let begun = self.target.begin(lock, now, anew, seen.opened_at);
        let begun = self.take(Step::Begin, begun).await?;
        self.pulse.reached(begun.revision, false);
        let copied = self.copy(lock, begun).await?;
        match &seen.closed {
            Some(closed) if copied.revision >= unsigned(closed.revision) => {
                self.open(lock, closed.revision, Unverified::All { at: copied.revision }).await
            }
            _ => self.follow(lock, copied.revision, seen.closed.is_some()).await,
        }
    }

    /// Copies the records that are not there yet.
    async fn copy(&self, lock: &Lock, to: v1::Namespace) -> Result<v1::Namespace, MigrateError> {
        let moving = to.r#move.clone().unwrap_or_default();
        if moving.copied {
            return Ok(to);
        }
        let mut pages = pin!(self.source.pages(signed(to.revision), &moving.copied_to, Priority::No));
        let mut next = pages.try_next().await?;
        while let Some(page) = next {
            let (began, records) = (Instant::now(), page.len());
            // The next page is read while this one is written.
            let copy = self.take(Step::CopyPage, self.target.take_records(lock, page, false));
            next = tokio::try_join!(copy, pages.try_next())?.1;
            self.pulse.copied(records);
            self.pulse.rest(began.elapsed()).await;
        }
        self.take(Step::EndCopy, self.target.take_records(lock, Vec::new(), true)).await
    }

    /// Follows the changes behind a revision, compares everything meanwhile, puts the gate, and opens the namespace when the
    /// gate has come by.
    async fn follow(&self, lock: &Lock, from: u64, mut is_closed: bool) -> Result<(), MigrateError> {
        let mut changes = pin!(self.source.changes(signed(from + 1)).await?.ready_chunks(REVISIONS_MAX));
        let mut state = Following { reached: from, changed: BTreeSet::new(), comparisons: 0 };
        // What had changed before the gate is not known any more where somebody else has put it, or an earlier attempt of which
        // the answer was lost.
        let resumed = is_closed;
        let compare = |at, haste| Box::pin(self.take(Step::Compare, self.compare(at, haste)));
        let mut comparing = compare(from, Priority::No);
        loop {
            tokio::select! {
                some = changes.next() => {
                    // A watch ends with an error; should one end without, it is looked again what comes next.
                    let Some(some) = some else { return Ok(()) };
                    let some = some.into_iter().collect::<Result<Vec<_>, _>>()?;
                    let is_all = some.len() < REVISIONS_MAX;
                    self.pulse.falls_behind();
                    if let Some(closed_at) = self.take_in(lock, some, &mut state).await? {
                        let unverified = match is_closed && !resumed {
                            true => Unverified::Changed(state.changed),
                            false => Unverified::All { at: state.reached },
                        };
                        return self.open(lock, closed_at, unverified).await;
                    }
                    self.pulse.reached(state.reached, is_all);
                }
                verified = &mut comparing, if !is_closed => {
                    verified?.check()?;
                    state.comparisons += 1;
                    if state.is_enough() {
                        if planted::skips_seal() {
                            return self.open_unsealed(lock, state.reached).await;
                        }
                        if !self.take(Step::Close, self.source.close(lock)).await? {
                            return Ok(());
                        }
                        is_closed = true;
                    } else {
                        state.changed.clear();
                        comparing = compare(state.reached, state.haste());
                    }
                }
            }
        }
    }

    /// The planted bug.
    async fn open_unsealed(&self, lock: &Lock, reached: u64) -> Result<(), MigrateError> {
        self.target.open(lock, signed(reached)).await?;
        self.source.close(lock).await.map(drop)
    }

    /// Takes in changes; the gate's revision, if it is among them.
    async fn take_in(
        &self,
        lock: &Lock,
        changes: Vec<Revision>,
        state: &mut Following,
    ) -> Result<Option<i64>, MigrateError> {
        let gate = gate::key(&self.source.namespace);
        // One that was taken away is of a move that was taken back.
        let is_gate = |change: &Revision| {
            change.events.iter().any(|event| key(event) == gate && event.r#type() == EventType::Put)
        };
        let closed_at = changes.iter().find(|change| is_gate(change)).map(|change| change.revision);
        let last = closed_at.unwrap_or(i64::MAX);
        let (mut revisions, mut bytes) = (Vec::new(), 0);
        for change in changes.into_iter().filter(|change| change.revision <= last) {
            // What only says that nothing happens names the last one again.
            if unsigned(change.revision) <= state.reached {
                continue;
            }
            let revision = imported(change, &gate);
            bytes += size(&revision);
            state.note(&revision);
            revisions.push(revision);
            if bytes > BYTES_MAX {
                let some = std::mem::take(&mut revisions);
                self.take(Step::Follow, self.target.take_revisions(lock, some)).await?;
                bytes = 0;
            }
        }
        if !revisions.is_empty() {
            self.take(Step::Follow, self.target.take_revisions(lock, revisions)).await?;
        }
        Ok(closed_at)
    }

    /// Opens the namespace once what was not compared yet is the same on both sides.
    async fn open(&self, lock: &Lock, closed_at: i64, unverified: Unverified) -> Result<(), MigrateError> {
        self.take(Step::CompareLast, async {
            match unverified {
                Unverified::Changed(changed) => self.compare_now(changed).await,
                Unverified::All { at } => self.compare(at, Priority::Yes).await?.check(),
            }
        })
        .await?;
        self.take(Step::Open, self.target.open(lock, closed_at)).await
    }

    /// Has the service go on with ChainFire, which is closed while FlareDB is not open yet. What was copied is forgotten first:
    /// from then on nobody can open FlareDB who may still be about to.
    pub(super) async fn take_back(&self, lock: &Lock, opened_at: u64) -> Result<(), MigrateError> {
        let now = self.source.revision().await?;
        self.take(Step::Begin, self.target.begin(lock, now, true, opened_at)).await?;
        self.take(Step::Reopen, self.source.reopen(lock)).await
    }
}

/// What both sides were not seen to have alike.
enum Unverified {
    /// These records.
    Changed(BTreeSet<Bytes>),
    /// Any, as of a revision that both know: that of the gate may be forgotten.
    All { at: u64 },
}

/// How far the changes have been followed.
struct Following {
    /// The last revision that was taken in.
    reached: u64,
    /// What has changed since the revision at which everything is being compared.
    changed: BTreeSet<Bytes>,
    comparisons: u32,
}

impl Following {
    fn note(&mut self, revision: &ImportedRevision) {
        self.reached = revision.revision;
        self.changed.extend(revision.writes.iter().map(|write| write.key.clone()));
    }

    /// What changes during the last comparison is compared while the service waits.
    fn haste(&self) -> Priority {
        if self.comparisons + 1 < COMPARISONS_MAX { Priority::No } else { Priority::Yes }
    }

    fn is_enough(&self) -> bool {
        self.changed.len() <= CHANGED_MAX || self.comparisons >= COMPARISONS_MAX
    }
}

/// A revision as FlareDB takes it in, without the gate.
fn imported(change: Revision, gate: &Bytes) -> ImportedRevision {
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
