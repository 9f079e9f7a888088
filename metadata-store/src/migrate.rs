//! Moves a service's records from ChainFire, or from etcd, to FlareDB, while the service goes on reading and writing.
//!
//! Start at [`Migration`]. Nothing but the two clusters remembers how far a move is: its [`Phase`] follows from a key beside
//! the records in the one, the *gate*, and from the state of the namespace in the other. So [`Migration::run`] is a
//! reconciler: it looks where the records are, does what comes next, and looks again, whoever began and wherever that one
//! stopped.
//!
//! | phase | the gate in ChainFire | the namespace in FlareDB | the service reads and writes |
//! | --- | --- | --- | --- |
//! | untouched | absent | absent, or gone back | ChainFire |
//! | copying | absent | arriving | ChainFire |
//! | closed | there | arriving | neither: it waits |
//! | moved | there | here | FlareDB; ChainFire is kept up to date |
//! | returning | there | gone | neither: it waits |
//! | completed | there, and nothing is brought back any more | here | FlareDB |
//!
//! # Invariants
//! - A record keeps its version and a change its revision, so versions and positions of watches stay true.
//! - No write is taken by both clusters, and none by neither that was acknowledged: the gate is put by a transaction that
//!   every write of the service is ordered with, and the namespace opens when everything before the gate is there.
//! - Whoever moves records holds a lock in ChainFire, which every step names on both sides.
//! - Records that were opened in FlareDB are forgotten there only by who has seen that they are all back.
//!
//! One thing is left to who runs a move: records that have gone back are not to be moved again while the service still asks
//! what became of a commit to FlareDB. The ids of commits go with the records, and it would be told of a conflict with itself.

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
    verify::{Difference, Verified},
};
use self::{
    lock::Lock,
    monitor::Monitor,
    source::{Closed, Source},
    steps::Observer,
    target::Target,
};
use crate::{Backend, Location, Namespace, chainfire::gate};

/// After a cluster was away, before it is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// The move of one service's records. Any number of them may look; one works.
#[derive(Debug, Clone)]
pub struct Migration {
    source: Source,
    target: Target,
    observer: Observer,
    pulse: Arc<Monitor>,
}

impl Migration {
    /// The move of a service's records between two clusters. The endpoints are what each of them tells the service about the
    /// other one.
    pub fn new(
        namespace: Namespace,
        source: (Client, Vec<String>),
        target: (RdbClient, Vec<String>),
    ) -> Migration {
        Migration {
            source: Source::new(source.0, namespace, target.1),
            target: Target::new(target.0, namespace, source.1),
            observer: Observer::default(),
            pulse: Arc::default(),
        }
    }

    /// How far the move is.
    ///
    /// # Errors
    /// When one of the clusters does not answer, or what they say does not fit.
    pub async fn phase(&self) -> Result<Phase, MigrateError> {
        Ok(self.look().await?.phase)
    }

    async fn look(&self) -> Result<Seen, MigrateError> {
        loop {
            // In this order: the namespace is never behind what the gate says.
            let closed = self.source.gate().await?;
            let namespace = self.target.describe().await?;
            let phase = match Phase::of(closed.as_ref(), namespace.as_ref()) {
                // The records have arrived between the two looks.
                Err(MigrateError::Occupied { .. }) if self.source.gate().await?.is_some() => continue,
                phase => phase?,
            };
            let known = namespace.and_then(|namespace| namespace.r#move);
            if let (Phase::Copying | Phase::Closed | Phase::Returning, Some(known)) = (phase, &known) {
                self.reject_third_store(&known.endpoints, closed.is_some()).await?;
            }
            return Ok(Seen { phase, closed, opened_at: known.map_or(0, |known| known.opened_at) });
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

    /// How far the move is, in numbers.
    ///
    /// # Errors
    /// As [`Migration::phase`].
    pub async fn status(&self) -> Result<Status, MigrateError> {
        let phase = self.phase().await?;
        let (source, revision) = self.source.count().await?;
        let (paused, report) = self.source.reported().await?;
        let target = self.target.describe().await?.unwrap_or_default();
        let left = if phase == Phase::Copying { source.saturating_sub(target.keys) } else { 0 };
        let rate = report.as_ref().map_or(0, |report| report.records_per_s);
        Ok(Status {
            service: self.source.namespace.name.to_owned(),
            phase,
            paused,
            left_ms: (1_000 * left).checked_div(rate),
            report,
            source_records: source,
            source_revision: revision,
            target_records: target.keys,
            target_revision: target.revision,
        })
    }

    /// Moves the records, and then keeps ChainFire up to date, until the move is completed or taken back. What another one
    /// has begun is gone on with. A cluster that is away is waited for.
    ///
    /// # Errors
    /// When somebody else does it, or something is in the way that does not pass by itself. The service then goes on where it
    /// was.
    pub async fn run(&self) -> Result<Phase, MigrateError> {
        let mut wanted = Goal::InFlareDb;
        let done = self.work(&mut wanted).await;
        let has_failed = !matches!(done, Ok(_) | Err(MigrateError::Locked { .. }));
        if has_failed && wanted == Goal::InFlareDb {
            wanted = Goal::WhereTheyAre;
            // ChainFire may be closed already.
            if let Err(error) = self.work(&mut wanted).await {
                tracing::error!(%error, "the service may not have resumed");
            }
        }
        done
    }

    /// Has whoever moves the records wait until [`Migration::resume`].
    ///
    /// # Errors
    /// When they are not being copied: the service waits for what comes next, or nothing does.
    pub async fn pause(&self) -> Result<(), MigrateError> {
        let phase = self.phase().await?;
        if phase == Phase::Copying && self.source.pause().await? {
            return Ok(());
        }
        Err(MigrateError::NotNow { verb: "paused", phase: self.phase().await? })
    }

    /// Lets whoever moves the records go on.
    ///
    /// # Errors
    /// When ChainFire does not answer.
    pub async fn resume(&self) -> Result<(), MigrateError> {
        self.source.resume().await
    }

    /// Has the records go back to ChainFire, with everything that was written since. Whoever runs the move finishes it, and
    /// if nobody does, this call. Where ChainFire is closed and FlareDB not open yet, it opens ChainFire again.
    ///
    /// # Errors
    /// When the service works with ChainFire, or as [`Migration::run`].
    pub async fn roll_back(&self) -> Result<Phase, MigrateError> {
        match self.phase().await? {
            Phase::Moved => self.take(Step::Leave, self.target.leave()).await?,
            Phase::Closed | Phase::Returning => {}
            phase => return Err(MigrateError::NotNow { verb: "rolled back", phase }),
        }
        loop {
            let locked = match self.work(&mut Goal::InChainFire).await {
                Ok(phase @ Phase::Completed) => {
                    return Err(MigrateError::NotNow { verb: "rolled back", phase });
                }
                Err(error @ MigrateError::Locked { .. }) => error,
                done => return done,
            };
            match self.phase().await? {
                phase @ (Phase::Untouched | Phase::Copying) => return Ok(phase),
                // That is what whoever holds the lock is at.
                Phase::Returning => {}
                _ => return Err(locked),
            }
        }
    }

    /// Ends the way back: ChainFire is no longer kept up to date, and its records are removed. The gate stays, so that a
    /// service whose configuration still names ChainFire finds them.
    ///
    /// # Errors
    /// When the records are not in FlareDB, or as [`Migration::run`].
    pub async fn complete(&self) -> Result<Phase, MigrateError> {
        match self.phase().await? {
            Phase::Moved => self.take(Step::EndWayBack, self.source.forget_way_back()).await?,
            Phase::Completed => {}
            phase => return Err(MigrateError::NotNow { verb: "completed", phase }),
        }
        loop {
            match self.work(&mut Goal::WhereTheyAre).await {
                Err(MigrateError::Locked { .. }) => {}
                done => return done,
            }
        }
    }

    /// Does what is left to do. Where the lock was lost, to a cluster that was away or to sleep, it is taken again.
    async fn work(&self, wanted: &mut Goal) -> Result<Phase, MigrateError> {
        loop {
            match self.hold_lock(wanted).await {
                Err(error) if error.is_passing() || matches!(error, MigrateError::LockLost) => {
                    tracing::warn!(%error, "the migration will continue as soon as possible");
                    sleep(PAUSE).await;
                }
                done => return done,
            }
        }
    }

    async fn hold_lock(&self, wanted: &mut Goal) -> Result<Phase, MigrateError> {
        let lock = self.take(Step::Lock, Lock::take(&self.source)).await?;
        let done = tokio::select! {
            lost = lock.until_lost() => Err(lost),
            lost = self.beat(&lock) => Err(lost),
            done = self.go_on(&lock, wanted) => done,
        };
        if let Err(error) = self.take(Step::Unlock, lock.release()).await {
            tracing::warn!(%error, "could not release the migration lock; it will expire");
        }
        done
    }

    async fn go_on(&self, lock: &Lock, wanted: &mut Goal) -> Result<Phase, MigrateError> {
        loop {
            match Box::pin(self.step(lock, wanted)).await {
                Ok(Some(phase)) => return Ok(phase),
                Ok(None) => {}
                Err(error) if error.is_passing() => {
                    tracing::warn!(%error, "a migration step failed, and will be retried");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Does what comes next; the phase, if there is nothing more to do.
    async fn step(&self, lock: &Lock, wanted: &mut Goal) -> Result<Option<Phase>, MigrateError> {
        let seen = self.look().await?;
        let (phase, opened_at) = (seen.phase, seen.opened_at);
        tracing::info!(service = self.source.namespace.name, %phase, "moving records");
        // Records that have been there go back only if somebody wants it, and then they stay.
        if *wanted == Goal::InFlareDb && matches!(phase, Phase::Moved | Phase::Returning | Phase::Completed) {
            *wanted = Goal::WhereTheyAre;
        }
        match (phase, &seen.closed) {
            (Phase::Moved | Phase::Completed, _) if *wanted == Goal::Served => Ok(Some(phase)),
            (Phase::Untouched | Phase::Copying, _) if *wanted != Goal::InFlareDb => Ok(Some(phase)),
            (Phase::Closed, _) if *wanted != Goal::InFlareDb => {
                self.take_back(lock, opened_at).await.map(|()| None)
            }
            (Phase::Moved, _) if *wanted == Goal::InChainFire => {
                self.take(Step::Leave, self.target.leave()).await.map(|()| None)
            }
            (Phase::Returning, Some(closed)) if closed.way_back.is_none() => {
                self.renew_way_back(lock, closed, opened_at).await.map(|()| None)
            }
            (Phase::Moved | Phase::Returning, Some(closed)) => self.bring_back(lock, closed, opened_at).await,
            (Phase::Completed, _) => {
                self.take(Step::Clear, self.source.clear(lock)).await.map(|()| Some(phase))
            }
            _ => {
                self.pulse.until(false).await;
                tokio::select! {
                    // What was under way is gone on with, as after a crash.
                    () = self.pulse.until(true) => Ok(None),
                    done = self.carry(lock, &seen) => done.map(|()| None),
                }
            }
        }
    }
}

/// How far a move is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Status {
    /// The service.
    pub service: String,
    /// The phase.
    pub phase: Phase,
    /// Whether it waits to be resumed.
    pub paused: bool,
    /// What its migrator says; `None`: nobody moves the records at the moment.
    pub report: Option<Report>,
    /// About how long copying still takes, in milliseconds; `None`: nothing is being copied.
    pub left_ms: Option<u64>,
    /// Records in ChainFire.
    pub source_records: u64,
    /// ChainFire's revision.
    pub source_revision: u64,
    /// Records in FlareDB.
    pub target_records: u64,
    /// The revision of ChainFire's that FlareDB has reached, or its own once it serves.
    pub target_revision: u64,
}

/// Where records are to be in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    InFlareDb,
    InChainFire,
    /// Where the service works with them, or did last.
    WhereTheyAre,
    /// The same, without keeping ChainFire up to date afterwards.
    Served,
}

/// What the two clusters show.
struct Seen {
    phase: Phase,
    closed: Option<Closed>,
    /// The revision of FlareDB's at which it began to serve, the last time that it did; 0: never.
    opened_at: u64,
}
