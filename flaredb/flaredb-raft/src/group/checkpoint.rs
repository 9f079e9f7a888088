//! Keeps the log short by periodically flushing the state machine and purging the entries that it covers.
//!
//! A flush is triggered by log growth, by a timer, or by the log engine when this region pins its oldest
//! file. The purge that follows retains a tail, limited in entries and bytes, for followers that were briefly
//! offline. While a peer catches up from a snapshot nothing is purged, unless disk space is short or the log
//! has grown too long.

use std::{sync::Arc, time::Duration};

use openraft::metrics::WaitError;
use tokio::time::Instant;

use super::{Replica, current_metrics};
use crate::{
    error::ReadError,
    types::{RaftMetrics, position},
};

/// How long a purge waits for the preceding flush. After a timeout, the next checkpoint retries.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Checkpoints until the replica stops.
pub(crate) async fn run(replica: Arc<Replica>, interval: Duration) {
    let mut checkpointed_index = replica.machine.flushed_index();
    replica.save_checkpoint().await;
    loop {
        tokio::select! {
            () = replica.machine.checkpoint_due.notified() => {}
            () = tokio::time::sleep(interval) => {}
            () = replica.stop.cancelled() => return,
        }
        let applied = *replica.machine.watch_applied().borrow();
        if applied > checkpointed_index {
            match replica.checkpoint(applied).await {
                Ok(Purged::Yes) => checkpointed_index = applied,
                Ok(Purged::NotYet) => {}
                Err(_stopped) => return,
            }
        }
    }
}

/// Whether a checkpoint purged the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purged {
    Yes,
    /// A peer or a damaged state machine still needs the entries, or the flush timed out.
    NotYet,
}

impl Replica {
    /// Flushes the applied state and purges the log before it, unless a peer needs those entries.
    pub(crate) async fn checkpoint(&self, applied: u64) -> Result<Purged, ReadError> {
        let _guard = self.checkpoint_lock.lock().await;
        if self.state_condition.is_damaged() {
            return Ok(Purged::NotYet);
        }
        self.save_checkpoint().await;
        let end_by_count = applied.saturating_sub(self.entries_kept);
        let end_by_size = self.region_log.kept_position();
        let end = end_by_count.max(end_by_size).min(applied);
        let can_retain_log = !self.log.space().is_short() && !self.region_log.is_overlong();
        if can_retain_log {
            self.network.catch_ups.set_cutoff(0);
        }
        if can_retain_log && self.is_log_needed(end) {
            let flushed = self.machine.flushed_snapshot().await;
            return flushed.map(|_view| Purged::NotYet).map_err(|_reported| ReadError::Stopped);
        }
        self.raft.trigger().snapshot().await.map_err(|_fatal| ReadError::Stopped)?;
        let purged = self.purge(end).await?;
        if purged == Purged::Yes && !can_retain_log {
            // openraft does not purge entries that it is still sending. Cut off peers that are behind `end`;
            // they get a snapshot instead.
            self.network.catch_ups.set_cutoff(end);
        }
        Ok(purged)
    }

    /// Purges the log before `end` as soon as the last snapshot covers it.
    async fn purge(&self, end: u64) -> Result<Purged, ReadError> {
        let Some(last) = end.checked_sub(1) else { return Ok(Purged::Yes) };
        let covers = |metrics: &RaftMetrics| position(metrics.snapshot.as_ref()) >= end;
        match self.raft.wait(Some(SNAPSHOT_TIMEOUT)).metrics(covers, "a snapshot before a purge").await {
            Ok(_metrics) => {}
            // The disk is full, or very slow.
            Err(WaitError::Timeout(..)) => return Ok(Purged::NotYet),
            Err(WaitError::ShuttingDown) => return Err(ReadError::Stopped),
        }
        // The flush may have revealed damage.
        if self.state_condition.is_damaged() {
            return Ok(Purged::NotYet);
        }
        let purged = self.raft.trigger().purge_log(last).await;
        purged.map(|()| Purged::Yes).map_err(|_fatal| ReadError::Stopped)
    }

    /// Whether a peer that is catching up needs entries before `end`.
    fn is_log_needed(&self, end: u64) -> bool {
        let metrics = current_metrics(&self.raft);
        let matched = |peer: u64| Some(position(metrics.replication.as_ref()?.get(&peer)?.as_ref()));
        let stall_timeout = 2 * self.timing().snapshot_chunk_timeout;
        self.network.catch_ups.needs_log_before(end, Instant::now(), stall_timeout, matched)
    }
}
