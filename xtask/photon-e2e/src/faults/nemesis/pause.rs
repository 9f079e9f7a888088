//! Suspends the leader and resumes it after another node has been elected. It must not serve stale reads.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::sync::watch;

use super::{Nemesis, Proof};
use crate::faults::subject::{Load as _, Subject};

/// Longer than the TTL of the leases that clients renew meanwhile.
const PAUSE_MS_MIN: u64 = 4_500;
/// Short enough that connections survive the keepalive, which has a 5 s interval and a 3 s timeout.
const PAUSE_MS_MAX: u64 = 7_500;
/// Reads queued in the old leader's sockets when it resumes. All are sent after the new leader has committed
/// writes.
const READS: u32 = 24;
const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// Time for the reads to be sent.
const SEND_DELAY: Duration = Duration::from_millis(150);

impl<S: Subject> Nemesis<S> {
    pub(super) async fn pause_leader(&mut self) -> Result<Proof> {
        let (leader, term) = self.cluster.leader().await?;
        let duration = self.fault_duration(PAUSE_MS_MIN, PAUSE_MS_MAX);
        let (start_reads, start_signal) = watch::channel(false);
        self.load.prepare_reads(&self.cluster, leader, READS, READ_TIMEOUT, &start_signal).await?;
        self.cluster.freeze(leader).await?;
        let since_ms = self.now_ms();
        let outcome = self.queue_reads_after_failover(leader, since_ms, duration, &start_reads).await;
        // Resume the process even after an error.
        self.cluster.thaw(leader).await?;
        let (downtime, new_leader, new_term) = outcome?;
        ensure!(new_term > term, "there was no election");
        Ok(Proof {
            evidence: format!("{} was in state T for {} ms", self.name(leader), self.now_ms() - since_ms),
            effect: format!(
                "{} leads in term {new_term}; first new write after {} ms; {READS} reads were queued at the old leader",
                self.name(new_leader),
                downtime.as_millis()
            ),
        })
    }

    async fn queue_reads_after_failover(
        &mut self,
        leader: usize,
        since_ms: u64,
        duration: Duration,
        start_reads: &watch::Sender<bool>,
    ) -> Result<(Duration, usize, u64)> {
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        let (new_leader, new_term) = self.cluster.leader_excluding(&[leader]).await?;
        self.hold(duration.saturating_sub(Duration::from_millis(self.now_ms() - since_ms))).await;
        let now_ms = self.now_ms();
        self.load.wait_for_new_write(now_ms).await?;
        start_reads.send_replace(true);
        self.hold(SEND_DELAY).await;
        Ok((downtime, new_leader, new_term))
    }
}
