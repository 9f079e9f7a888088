//! Lets a follower apply frequent writes in fewer, larger batches.
//!
//! No client waits for a follower's `apply`, and each batch costs thread switches and a RocksDB write. So after
//! a batch, a follower pauses briefly while the next entries accumulate. A write after a quiet period is applied
//! at once. The pause is skipped or ended if a read waits for an entry, or if many entries are pending.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{sync::Notify, time::timeout};

const PAUSE: Duration = Duration::from_millis(10);
/// With this many committed entries pending, a pause could keep the follower from catching up.
const BACKLOG_MAX: u64 = 256;

/// Decides how long a follower pauses.
#[derive(Debug, Default)]
pub(super) struct Deferral {
    /// The highest index that a read has waited for.
    awaited: AtomicU64,
    has_new_reader: Notify,
}

impl Deferral {
    /// Records that a read waits until `index` is applied.
    pub(super) fn require(&self, index: u64) {
        if self.awaited.fetch_max(index, Ordering::SeqCst) < index {
            self.has_new_reader.notify_waiters();
        }
    }

    /// Pauses after the entries up to `applied`. `committed` is the log's commit position.
    pub(super) async fn pause(&self, applied: u64, committed: u64) {
        // A notification reaches this future even before its first poll.
        let new_reader = self.has_new_reader.notified();
        let backlog = committed.saturating_sub(applied);
        if backlog < BACKLOG_MAX && self.awaited.load(Ordering::SeqCst) <= applied {
            timeout(PAUSE, new_reader).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    async fn pause_length(deferral: &Deferral, applied: u64, committed: u64) -> Duration {
        let started = Instant::now();
        deferral.pause(applied, committed).await;
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_or_waiting_read_skips_the_pause() {
        let deferral = Deferral::default();
        assert_eq!(pause_length(&deferral, 5, 6).await, PAUSE);
        assert_eq!(pause_length(&deferral, 5, 5 + BACKLOG_MAX).await, Duration::ZERO);

        deferral.require(7);
        assert_eq!(pause_length(&deferral, 6, 6).await, Duration::ZERO);
        assert_eq!(pause_length(&deferral, 7, 7).await, PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn read_ends_the_pause() {
        let deferral = Deferral::default();
        let read = async {
            sleep(PAUSE / 10).await;
            deferral.require(6);
        };

        let (length, ()) = tokio::join!(pause_length(&deferral, 5, 6), read);

        assert_eq!(length, PAUSE / 10);
    }
}
