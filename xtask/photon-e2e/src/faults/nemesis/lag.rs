//! A follower that falls too far behind for the log, and catches up by snapshot.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Nemesis, Proof, links::isolation_rules};
use crate::{
    faults::{
        network::{End, cut},
        subject::Subject,
    },
    wait::wait_for,
};

/// More entries than the test configuration retains for lagging followers.
const LAG_ENTRIES: u64 = 600;
/// The test configuration flushes and compacts the log once per second.
const COMPACTION_WAIT: Duration = Duration::from_secs(3);
const LAG_TIMEOUT: Duration = Duration::from_secs(60);
/// The time allowed for a follower to catch up.
pub(in crate::faults) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

impl<S: Subject> Nemesis<S> {
    pub(super) async fn snapshot_catch_up(&mut self) -> Result<Proof> {
        let (victim, leader) = self.random_follower().await?;
        let last_index = self.cluster.replica_status(victim).await?.last_log_index;
        let snapshots_before = S::installed_snapshots(&self.cluster, victim).await?;
        let mut peers: Vec<End> = self.others(victim).into_iter().map(End::Node).collect();
        peers.push(End::Clients);
        let partition = cut(&isolation_rules(End::Node(victim), &peers))?;
        let purged = self.wait_for_compaction(last_index, leader).await?;
        let target_index = self.cluster.replica_status(leader).await?.committed_index;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        let healed_at = Instant::now();
        wait_for("the follower to catch up", CATCH_UP_TIMEOUT, async || {
            self.cluster
                .replica_status(victim)
                .await
                .is_ok_and(|status| status.applied_index >= target_index)
                .then_some(())
        })
        .await?;
        let snapshots_after = S::installed_snapshots(&self.cluster, victim).await?;
        ensure!(
            snapshots_before.is_none() || snapshots_after > snapshots_before,
            "the follower caught up without a snapshot"
        );
        Ok(Proof {
            evidence: format!(
                "{} held the log up to {last_index} while the leader {purged}; {dropped} packets dropped",
                self.name(victim)
            ),
            effect: format!("it had applied {target_index} after {} ms", healed_at.elapsed().as_millis()),
        })
    }

    /// Waits until the leader has compacted its log past `last_index`. If the store does not report its
    /// purged index, waits until the leader is far ahead instead, and the caller checks the follower's
    /// snapshot counter.
    async fn wait_for_compaction(&self, last_index: u64, leader: usize) -> Result<String> {
        let description = wait_for("the log to be compacted beyond the follower", LAG_TIMEOUT, async || {
            let status = self.cluster.replica_status(leader).await.ok()?;
            match status.purged_index {
                Some(purged) => (purged > last_index).then(|| format!("had purged it up to {purged}")),
                None => {
                    let ahead = status.committed_index.saturating_sub(last_index);
                    (ahead > LAG_ENTRIES).then(|| format!("was {ahead} entries ahead"))
                }
            }
        })
        .await?;
        if self.cluster.replica_status(leader).await?.purged_index.is_none() {
            self.hold(COMPACTION_WAIT).await;
        }
        Ok(description)
    }
}
