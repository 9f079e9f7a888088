//! Keeps the log short: flushes the state machine now and then, so that the log before it can go.
//!
//! A flush is due after so many bytes of log, after so long, or when the log engine asks for it because this
//! region holds its oldest file. The log is purged after it, but for what a follower that was briefly away needs: so many
//! entries, and so many bytes. While a peer catches up from a snapshot, nothing is purged, unless the disk is about to be
//! full or the log has become too long.

use std::{sync::Arc, time::Duration};

use openraft::metrics::WaitError;
use tokio::time::Instant;

use super::{Replica, metrics_of};
use crate::{
    error::ReadError,
    types::{RaftMetrics, position},
};

/// How long a purge waits for the flush before it; the next checkpoint tries again.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Checkpoints until the replica stops.
pub(crate) async fn run(replica: Arc<Replica>, interval: Duration) {
    let mut covered = replica.machine.flushed_index();
    loop {
        tokio::select! {
            () = replica.machine.checkpoint_due.notified() => {}
            () = tokio::time::sleep(interval) => {}
            () = replica.stop.cancelled() => return,
        }
        let applied = *replica.machine.watch_applied().borrow();
        if applied > covered {
            match replica.checkpoint(applied).await {
                Ok(Purged::Yes) => covered = applied,
                Ok(Purged::NotYet) => {}
                Err(_stopped) => return,
            }
        }
    }
}

/// Whether a checkpoint let the log go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purged {
    Yes,
    /// Somebody still needs it.
    NotYet,
}

impl Replica {
    /// Flushes what was applied, and lets the log before it be purged, if nobody needs it.
    pub(crate) async fn checkpoint(&self, applied: u64) -> Result<Purged, ReadError> {
        let _alone = self.checkpointing.lock().await;
        let end = applied.saturating_sub(self.entries_kept).max(self.region_log.kept_position()).min(applied);
        let has_room = !self.log.space().is_short() && !self.region_log.is_overlong();
        if has_room {
            self.network.catch_ups.leave_behind(0);
        }
        if has_room && self.is_log_needed(end) {
            let flushed = self.machine.flushed().await;
            return flushed.map(|_view| Purged::NotYet).map_err(|_told| ReadError::Stopped);
        }
        self.raft.trigger().snapshot().await.map_err(|_fatal| ReadError::Stopped)?;
        let purged = self.purge(end).await?;
        if purged == Purged::Yes && !has_room {
            // openraft purges nothing that it still sends. Whoever is cut off from now on gets a snapshot.
            self.network.catch_ups.leave_behind(end);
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
        let purged = self.raft.trigger().purge_log(last).await;
        purged.map(|()| Purged::Yes).map_err(|_fatal| ReadError::Stopped)
    }

    /// Whether somebody who catches up needs entries before `end`.
    fn is_log_needed(&self, end: u64) -> bool {
        let metrics = metrics_of(&self.raft);
        let matched = |peer: u64| Some(position(metrics.replication.as_ref()?.get(&peer)?.as_ref()));
        let patience = 2 * self.timing().snapshot_chunk_timeout;
        self.network.catch_ups.need(end, Instant::now(), patience, matched)
    }
}
