//! Monitors a migration: cluster latency, pause requests and progress reports.
//!
//! That a move is paused is a key in ChainFire beside the lock, and stays until it is resumed. The gate is put by a transaction
//! that finds no such key, and the key by one that finds no gate: a service never waits for a move that is paused. The report
//! lives as long as the lock does.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use chainfire_proto::etcdserverpb::{Compare, DeleteRangeRequest, RangeRequest, TxnRequest};
use flaredb_proto::v1::r#move::State;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    MigrateError, Migration,
    lock::{Lock, holder},
    source::{Source, found, put, put_under},
    throttle::Throttle,
};
use crate::chainfire::{
    gate,
    transaction::{at_revision, read},
};

/// How often the clusters are asked, and how many answers make a report.
const ASK_EVERY: Duration = Duration::from_millis(100);
const ANSWERS: u32 = 10;

/// What a migrator says of its work, about once a second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Who moves the records.
    pub by: String,
    /// Records that are copied in a second.
    pub records_per_s: u64,
    /// Revisions that the cluster which follows has not got yet.
    pub lag_revisions: u64,
    /// How long it has lacked any, in milliseconds.
    pub lag_ms: u64,
    /// The share of its time that it works in, in percent. It is lowered while a cluster answers slowly.
    pub pace_percent: u32,
}

/// What the work and its pulse tell each other.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    paused: watch::Sender<bool>,
    work: Mutex<Work>,
}

#[derive(Debug, Default)]
struct Work {
    pace: Throttle,
    /// Nobody is spared, because history is forgotten sooner than it is copied.
    hurries: bool,
    /// Records since the last report, and when that was.
    copied: u64,
    reported: Option<Instant>,
    /// The newest revision of the cluster that is followed, and the one that the other has got.
    newest: u64,
    reached: u64,
    /// Since when something has been waiting.
    behind: Option<Instant>,
}

impl Monitor {
    fn work(&self) -> MutexGuard<'_, Work> {
        // Every change under it is one step, so a panic elsewhere left nothing half done.
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a page was copied.
    pub(super) fn copied(&self, records: usize) {
        self.work().copied += records as u64;
    }

    /// Rests after work of so long, so that whoever uses the clusters notices little of it.
    pub(super) async fn rest(&self, worked: Duration) {
        let rest = Some(self.work()).filter(|work| !work.hurries).map(|work| work.pace.rest(worked));
        sleep(rest.unwrap_or_default()).await;
    }

    /// From now on records are copied as fast as it goes.
    pub(super) fn hurry(&self) {
        self.work().hurries = true;
    }

    /// Notes that changes wait to be taken in.
    pub(super) fn falls_behind(&self) {
        self.work().behind.get_or_insert_with(Instant::now);
    }

    /// Notes up to where they were; `all`: nothing else was waiting.
    pub(super) fn reached(&self, revision: u64, all: bool) {
        let mut work = self.work();
        work.reached = revision;
        if all {
            work.behind = None;
        }
    }

    /// Returns when the move is, or is not, paused.
    pub(super) async fn until(&self, paused: bool) {
        // The sender is this value's own.
        drop(self.paused.subscribe().wait_for(|now| *now == paused).await);
    }

    fn report(&self) -> Report {
        let mut work = self.work();
        work.pace.adapt();
        let lag = work.behind.map(|since| (work.newest.saturating_sub(work.reached), since.elapsed()));
        let (lag_revisions, lag) = lag.filter(|(revisions, _)| *revisions > 0).unwrap_or_default();
        let since = work.reported.replace(Instant::now()).map_or(ASK_EVERY * ANSWERS, |last| last.elapsed());
        Report {
            by: holder(),
            records_per_s: std::mem::take(&mut work.copied) * 1_000 / millis(since).max(1),
            lag_revisions,
            lag_ms: millis(lag),
            pace_percent: work.pace.percent(),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Migration {
    /// Asks and reports for as long as the lock is held. A cluster that is away is met by the work as well.
    pub(super) async fn beat(&self, lock: &Lock) -> MigrateError {
        let mut tick = interval(ASK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            for _ in 0..ANSWERS {
                tick.tick().await;
                drop(self.ask().await);
            }
            if let Err(MigrateError::LockLost) = self.source.report(lock, &self.pulse.report()).await {
                return MigrateError::LockLost;
            }
        }
    }

    async fn ask(&self) -> Result<(), MigrateError> {
        let began = Instant::now();
        let (paused, revision) = self.source.is_paused().await?;
        let between = Instant::now();
        let namespace = self.target.describe().await?.unwrap_or_default();
        self.pulse.paused.send_replace(paused);
        let mut work = self.pulse.work();
        work.pace.note(between - began);
        work.pace.note(between.elapsed());
        let is_here = namespace.r#move.is_some_and(|moving| moving.state() != State::Arriving);
        work.newest = if is_here { namespace.revision } else { revision };
        Ok(())
    }
}

impl Source {
    fn paused_key(&self) -> Vec<u8> {
        self.own_key("paused").into_bytes()
    }

    fn report_key(&self) -> Vec<u8> {
        self.own_key("report").into_bytes()
    }

    /// That the move is not paused.
    pub(super) fn goes_on(&self) -> Compare {
        at_revision(self.paused_key().into(), 0)
    }

    async fn is_paused(&self) -> Result<(bool, u64), MigrateError> {
        let key = self.paused_key().into();
        let read = self.client.range(RangeRequest { key, ..RangeRequest::default() }).await?;
        let revision = read.header.map_or(0, |header| header.revision);
        Ok((!read.kvs.is_empty(), u64::try_from(revision).unwrap_or(0)))
    }

    /// Pauses the move, unless the gate is there.
    pub(super) async fn pause(&self) -> Result<bool, MigrateError> {
        let compare = vec![at_revision(gate::key(&self.namespace), 0)];
        let success = vec![put(self.paused_key().into(), "true".into())];
        let txn = TxnRequest { compare, success, ..TxnRequest::default() };
        Ok(self.client.txn_repeatable(txn).await?.succeeded)
    }

    /// Lets it go on.
    pub(super) async fn resume(&self) -> Result<(), MigrateError> {
        let key = self.paused_key().into();
        self.client.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
        Ok(())
    }

    async fn report(&self, lock: &Lock, report: &Report) -> Result<(), MigrateError> {
        let report = serde_json::to_vec(report).unwrap_or_default().into();
        let write = put_under(lock.lease(), self.report_key().into(), report);
        self.write(lock, Vec::new(), vec![write]).await.map(drop)
    }

    /// Whether the move is paused, and what its migrator says, if there is one.
    pub(super) async fn reported(&self) -> Result<(bool, Option<Report>), MigrateError> {
        let reads = [self.paused_key(), self.report_key()].map(|key| read(key.into(), false));
        let answer = self.client.txn(TxnRequest { success: reads.into(), ..TxnRequest::default() }).await?;
        let mut found = found(answer).into_iter();
        let (paused, report) = (found.next().flatten(), found.next().flatten());
        Ok((paused.is_some(), report.and_then(|report| serde_json::from_slice(&report.value).ok())))
    }
}
