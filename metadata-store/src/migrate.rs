//! Online migration of a service's records from ChainFire or etcd to FlareDB, while the service keeps reading
//! and writing.
//!
//! Start at [`Migration`]. All migration state is in the two clusters: the [`Phase`] is derived from a key in
//! the service's ChainFire prefix (the *gate*) and the state of its FlareDB namespace. [`Migration::run`] is
//! therefore a reconciler. It reads that state and runs the next step in a loop, so it can resume any
//! interrupted migration.
//!
//! | phase | the gate in ChainFire | the namespace in FlareDB | the service reads and writes |
//! | --- | --- | --- | --- |
//! | untouched | absent | absent, or gone after a rollback | ChainFire |
//! | copying | absent | arriving | ChainFire |
//! | closed | present | arriving | neither: it waits |
//! | moved | present | here | FlareDB; ChainFire is kept up to date |
//! | returning | present | gone | neither: it waits |
//! | completed | present, with no rollback position | here | FlareDB |
//!
//! # Invariants
//! - Records keep their versions and changes keep their revisions, so versions and watch positions stay
//!   valid.
//! - No write is accepted by both clusters, and no acknowledged write is lost. The transaction that writes
//!   the gate is ordered with all of the service's writes, and the namespace opens only after every earlier
//!   write is copied.
//! - A rollback removes the gate only after it has compared every record, and corrected ChainFire's copy.
//! - The migrator holds a lock in ChainFire, which fences every step on both clusters.
//! - Once FlareDB has served the records, only a migrator that has seen them all copied back may discard
//!   them.
//!
//! The operator must ensure one thing: after a rollback, do not migrate again while the service is still
//! retrying a commit that it sent to FlareDB. Idempotency ids are discarded with the records, so the commit
//! would conflict with itself.

mod copy_state;
mod digest;
mod error;
mod forward;
mod lock;
#[cfg(test)]
mod model;
mod monitor;
pub mod offline;
mod phase;
mod plan;
mod recovery;
mod reverse;
mod source;
mod steps;
mod target;
mod throttle;
mod verify;

use std::{sync::Arc, time::Duration};

use chainfire_client::Client;
use flaredb_client::RdbClient;
use serde::Serialize;
use tokio::time::sleep;

pub use self::{
    digest::Digest,
    error::MigrateError,
    monitor::Report,
    phase::Phase,
    plan::{Keys, Plan},
    steps::{Moment, Step},
    verify::{Comparison, Difference, Verified},
};
use self::{
    lock::Lock,
    monitor::Monitor,
    source::{GateInfo, Source},
    steps::Observer,
    target::Target,
};
use crate::{Backend, Location, Namespace, chainfire::gate};

/// The delay before retrying after a transient error.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The migration of one service's records. Any number of instances may inspect it, but only the lock holder
/// runs it.
#[derive(Debug, Clone)]
pub struct Migration {
    source: Source,
    target: Target,
    observer: Observer,
    monitor: Arc<Monitor>,
}

impl Migration {
    /// Creates a migration between two clusters. Each client comes with the endpoints to which the other
    /// cluster redirects the service.
    pub fn new(
        namespace: Namespace,
        source: (Client, Vec<String>),
        target: (RdbClient, Vec<String>),
    ) -> Migration {
        Migration {
            source: Source::new(source.0, namespace, target.1),
            target: Target::new(target.0, namespace, source.1),
            observer: Observer::default(),
            monitor: Arc::default(),
        }
    }

    /// Returns the current phase.
    ///
    /// # Errors
    /// If a cluster does not respond, or the clusters' states are inconsistent.
    pub async fn phase(&self) -> Result<Phase, MigrateError> {
        Ok(self.read_state().await?.phase)
    }

    async fn read_state(&self) -> Result<ObservedState, MigrateError> {
        loop {
            // Read the gate first, so that the namespace's state is at least as recent.
            let gate_info = self.source.gate().await?;
            let namespace = self.target.describe().await?;
            let phase = match Phase::from_state(gate_info.as_ref(), namespace.as_ref()) {
                // The cutover happened between the two reads.
                Err(MigrateError::Occupied { .. }) if self.source.gate().await?.is_some() => continue,
                phase => phase?,
            };
            let last_move = namespace.and_then(|namespace| namespace.r#move);
            if let (Phase::Copying | Phase::Closed | Phase::Returning, Some(last_move)) = (phase, &last_move)
            {
                self.reject_third_store(&last_move.endpoints, gate_info.is_some()).await?;
            }
            return Ok(ObservedState {
                phase,
                gate_info,
                opened_at: last_move.map_or(0, |last_move| last_move.opened_at),
            });
        }
    }

    /// After an offline copy to a third store, both clusters are closed, as in an interrupted cutover.
    /// Resuming that would reopen outdated records.
    async fn reject_third_store(&self, redirect: &[String], has_gate: bool) -> Result<(), MigrateError> {
        let mut third = Some(Location::from_redirect(redirect)).filter(|to| to.backend != Backend::Chainfire);
        if third.is_none() && has_gate {
            let record = self.source.record(gate::key(&self.source.namespace)).await?;
            let location = record.and_then(|record| serde_json::from_slice::<Location>(&record.value).ok());
            third = location.filter(|to| to.backend != Backend::Flaredb);
        }
        let Some(third) = third else { return Ok(()) };
        Err(MigrateError::Target(flaredb_client::Error::Invalid {
            field: "service".to_owned(),
            found: format!("{}, whose records are in {third},", self.source.namespace.name),
            accepted: "a service on these two clusters; use photon migrate copy".to_owned(),
        }))
    }

    /// Returns the phase with progress figures.
    ///
    /// # Errors
    /// The same as [`Migration::phase`].
    pub async fn status(&self) -> Result<Status, MigrateError> {
        let phase = self.phase().await?;
        let (source_records, revision) = self.source.count().await?;
        let (paused, report) = self.source.read_report().await?;
        let target = self.target.describe().await?.unwrap_or_default();
        let remaining = if phase == Phase::Copying { source_records.saturating_sub(target.keys) } else { 0 };
        let rate = report.as_ref().map_or(0, |report| report.records_per_s);
        Ok(Status {
            service: self.source.namespace.name.to_owned(),
            phase,
            paused,
            left_ms: (1_000 * remaining).checked_div(rate),
            report,
            source_records,
            source_revision: revision,
            target_records: target.keys,
            target_revision: target.revision,
        })
    }

    /// Migrates the records, then replicates changes back to ChainFire until the migration is completed or
    /// rolled back. Resumes an interrupted migration, and waits for unavailable clusters.
    ///
    /// # Errors
    /// If another migrator holds the lock, or on a permanent failure. The service then continues on its
    /// current cluster.
    pub async fn run(&self) -> Result<Phase, MigrateError> {
        let mut goal = Goal::InFlareDb;
        let result = self.reconcile(&mut goal).await;
        let has_failed = !matches!(result, Ok(_) | Err(MigrateError::Locked { .. }));
        if has_failed && goal == Goal::InFlareDb {
            goal = Goal::CurrentCluster;
            // The gate may already be blocking the service.
            if let Err(error) = self.reconcile(&mut goal).await {
                tracing::error!(%error, "the service may not have resumed");
            }
        }
        result
    }

    /// Pauses the migrator until [`Migration::resume`].
    ///
    /// # Errors
    /// [`MigrateError::NotNow`] outside [`Phase::Copying`], where a pause would either block the service or
    /// have no effect.
    pub async fn pause(&self) -> Result<(), MigrateError> {
        let phase = self.phase().await?;
        if phase == Phase::Copying && self.source.pause().await? {
            return Ok(());
        }
        Err(MigrateError::NotNow { verb: "paused", phase: self.phase().await? })
    }

    /// Resumes a paused migration.
    ///
    /// # Errors
    /// If ChainFire does not respond.
    pub async fn resume(&self) -> Result<(), MigrateError> {
        self.source.resume().await
    }

    /// Moves the records back to ChainFire, including all writes since the cutover. The running migrator
    /// finishes the rollback if there is one; otherwise this call does. After an interrupted cutover, it
    /// reopens ChainFire.
    ///
    /// # Errors
    /// [`MigrateError::NotNow`] if the service still uses ChainFire or the migration is completed, and the
    /// errors of [`Migration::run`].
    pub async fn roll_back(&self) -> Result<Phase, MigrateError> {
        match self.phase().await? {
            Phase::Moved => self.run_step(Step::Leave, self.target.leave()).await?,
            Phase::Closed | Phase::Returning => {}
            phase => return Err(MigrateError::NotNow { verb: "rolled back", phase }),
        }
        loop {
            let lock_error = match self.reconcile(&mut Goal::InChainFire).await {
                Ok(phase @ Phase::Completed) => {
                    return Err(MigrateError::NotNow { verb: "rolled back", phase });
                }
                Err(error @ MigrateError::Locked { .. }) => error,
                result => return result,
            };
            match self.phase().await? {
                phase @ (Phase::Untouched | Phase::Copying) => return Ok(phase),
                // The lock holder is performing the rollback.
                Phase::Returning => {}
                _ => return Err(lock_error),
            }
        }
    }

    /// Returns how many records this instance has corrected in ChainFire, because its copy was damaged.
    pub fn mended_records(&self) -> u64 {
        self.monitor.mended()
    }

    /// Makes the migration final: stops reverse replication and deletes the records in ChainFire. The gate
    /// stays, to redirect services that are still configured for ChainFire.
    ///
    /// # Errors
    /// [`MigrateError::NotNow`] if FlareDB does not serve the records, and the errors of [`Migration::run`].
    pub async fn complete(&self) -> Result<Phase, MigrateError> {
        match self.phase().await? {
            Phase::Moved => self.run_step(Step::EndWayBack, self.source.disable_rollback()).await?,
            Phase::Completed => {}
            phase => return Err(MigrateError::NotNow { verb: "completed", phase }),
        }
        loop {
            match self.reconcile(&mut Goal::CurrentCluster).await {
                Err(MigrateError::Locked { .. }) => {}
                result => return result,
            }
        }
    }

    /// Reconciles towards `goal`. Reacquires the lock if it is lost to an outage or a process pause.
    async fn reconcile(&self, goal: &mut Goal) -> Result<Phase, MigrateError> {
        loop {
            match self.reconcile_with_lock(goal).await {
                Err(error) if error.is_transient() || matches!(error, MigrateError::LockLost) => {
                    tracing::warn!(%error, "the migration will continue as soon as possible");
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn reconcile_with_lock(&self, goal: &mut Goal) -> Result<Phase, MigrateError> {
        let lock = self.run_step(Step::Lock, Lock::acquire(&self.source)).await?;
        let result = tokio::select! {
            error = lock.until_lost() => Err(error),
            error = self.run_monitor(&lock) => Err(error),
            result = self.run_steps(&lock, goal) => result,
        };
        if let Err(error) = self.run_step(Step::Unlock, lock.release()).await {
            tracing::warn!(%error, "could not release the migration lock; it will expire");
        }
        result
    }

    async fn run_steps(&self, lock: &Lock, goal: &mut Goal) -> Result<Phase, MigrateError> {
        loop {
            match Box::pin(self.step(lock, goal)).await {
                Ok(Some(phase)) => return Ok(phase),
                Ok(None) => {}
                Err(error) if error.is_transient() => {
                    tracing::warn!(%error, "a migration step failed, and will be retried");
                    sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs the next action for the current phase. Returns the final phase once nothing is left to do.
    async fn step(&self, lock: &Lock, goal: &mut Goal) -> Result<Option<Phase>, MigrateError> {
        let state = self.read_state().await?;
        let phase = state.phase;
        let opened_at = state.opened_at;
        tracing::info!(service = self.source.namespace.name, %phase, "migrating records");
        // After the cutover, records return to ChainFire only by a deliberate rollback, which must not be
        // undone.
        if *goal == Goal::InFlareDb && matches!(phase, Phase::Moved | Phase::Returning | Phase::Completed) {
            *goal = Goal::CurrentCluster;
        }
        match (phase, &state.gate_info) {
            (Phase::Moved | Phase::Completed, _) if *goal == Goal::Unblocked => Ok(Some(phase)),
            (Phase::Untouched | Phase::Copying, _) if *goal != Goal::InFlareDb => Ok(Some(phase)),
            (Phase::Closed, _) if *goal != Goal::InFlareDb => {
                self.abort_cutover(lock, opened_at).await.map(|()| None)
            }
            (Phase::Moved, _) if *goal == Goal::InChainFire => {
                self.run_step(Step::Leave, self.target.leave()).await.map(|()| None)
            }
            (Phase::Returning, Some(gate_info)) if gate_info.rollback_position.is_none() => {
                self.restore_rollback_position(lock, gate_info, opened_at).await.map(|()| None)
            }
            (Phase::Moved | Phase::Returning, Some(gate_info)) => {
                self.replicate_back(lock, gate_info, opened_at).await
            }
            (Phase::Completed, _) => {
                self.run_step(Step::Clear, self.source.clear(lock)).await.map(|()| Some(phase))
            }
            _ => {
                self.monitor.wait_for_paused(false).await;
                tokio::select! {
                    // On a pause, cancel the copy. It resumes later as it would after a crash.
                    () = self.monitor.wait_for_paused(true) => Ok(None),
                    result = self.migrate_forward(lock, &state) => result.map(|()| None),
                }
            }
        }
    }
}

/// The progress of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Status {
    /// The service's name.
    pub service: String,
    /// The current phase.
    pub phase: Phase,
    /// Whether the migration is paused.
    pub paused: bool,
    /// The migrator's latest report, or `None` if no migrator is running.
    pub report: Option<Report>,
    /// The estimated remaining copy time in milliseconds, or `None` if no copy is in progress.
    pub left_ms: Option<u64>,
    /// Records in ChainFire.
    pub source_records: u64,
    /// ChainFire's revision.
    pub source_revision: u64,
    /// Records in FlareDB.
    pub target_records: u64,
    /// The last ChainFire revision that FlareDB has imported, or FlareDB's own revision after the cutover.
    pub target_revision: u64,
}

/// The desired final location of the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    InFlareDb,
    InChainFire,
    /// The cluster that serves the records, or served them last.
    CurrentCluster,
    /// Like the previous variant, but returns without running reverse replication.
    Unblocked,
}

/// The migration state read from both clusters.
struct ObservedState {
    phase: Phase,
    gate_info: Option<GateInfo>,
    /// The FlareDB revision at which the namespace was last opened, or 0 if it never was.
    opened_at: u64,
}
