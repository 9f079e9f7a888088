//! Determines the time that a majority of the cluster's clocks agree on.
//!
//! The leader validates the timestamps of Eventual namespaces and the age of their tombstones. If its clock
//! were days off, it would reject valid writes or make them permanently too old. So each node polls the
//! voters' clocks and follows the majority. A single node uses its own clock, as does a node that finds no
//! majority; [`ClockAgreement::has_majority`] is false in the latter case.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_raft::MemberStatus;
use futures::future::join_all;
use tokio::time::sleep;

use crate::{budget::Budget, clock, node::Node, peer_status::peer_status};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval after a poll without a majority, as happens while nodes are starting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum difference between clocks that count as agreeing.
const SKEW_MAX_MS: u64 = 2_000;

/// Whether a majority of the cluster's clocks agrees.
#[derive(Debug, Default)]
pub(crate) struct ClockAgreement(AtomicBool);

impl ClockAgreement {
    /// Whether the last poll found a majority. A single voter is its own majority.
    pub(crate) fn has_majority(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Periodically updates the node's clock with the cluster time, until the future is dropped.
pub(crate) async fn track_cluster_time(node: Arc<Node>) {
    let Ok(region) = node.regions.first() else { return };
    loop {
        let members = region.group.status().members;
        let voters: Vec<_> = members.into_iter().filter(|member| member.voter).collect();
        let cluster_time = poll_voters(&node, &region.budget, &voters).await;
        // A single node follows its own clock, even when the operator changes it.
        node.clock.set_cluster_time(cluster_time.filter(|_| voters.len() > 1));
        node.clock_agreement.0.store(cluster_time.is_some(), Ordering::Relaxed);
        sleep(if cluster_time.is_some() { POLL_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Polls the voters and returns the majority's time. Also reports their free disk space to `budget`.
async fn poll_voters(node: &Node, budget: &Budget, voters: &[MemberStatus]) -> Option<u64> {
    let local_id = node.identity.node_id;
    let started = Instant::now();
    let polls = join_all(voters.iter().map(async |voter| {
        if voter.id == local_id {
            return Some(((clock::wall_ms(), started.elapsed()), 0));
        }
        // Older releases do not report their clock, and send 0.
        let status = peer_status(node, &voter.endpoint).await.filter(|status| status.clock_ms > 0)?;
        Some(((status.clock_ms, started.elapsed()), status.disk_free_bytes))
    }));
    let (samples, free_bytes): (Vec<_>, _) = polls.await.into_iter().flatten().unzip();
    budget.observe_peers(free_bytes, voters.len());
    let elapsed = started.elapsed();
    // Advance each sample by the time spent waiting for slower responses.
    let extrapolate = |(clock_ms, sampled_at): (u64, Duration)| {
        clock_ms.saturating_add(clock::millis(elapsed.saturating_sub(sampled_at)))
    };
    majority_time(samples.into_iter().map(extrapolate).collect(), voters.len())
}

/// Returns the median of a majority of clocks that are within [`SKEW_MAX_MS`] of each other, if there is
/// such a majority.
fn majority_time(mut times_ms: Vec<u64>, voter_count: usize) -> Option<u64> {
    times_ms.sort_unstable();
    let quorum = voter_count / 2 + 1;
    let within_skew = |clocks: &&[u64]| clocks[quorum - 1] - clocks[0] <= SKEW_MAX_MS;
    times_ms.windows(quorum).find(within_skew).map(|clocks| clocks[quorum / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_requires_agreeing_majority() {
        let three_days = 3 * 86_400_000;
        let now = 10 * three_days;
        assert_eq!(majority_time(vec![now + three_days, now, now + 1], 3), Some(now + 1));
        assert_eq!(
            majority_time(vec![now - three_days, now], 3),
            None,
            "one voter is down, the other two differ"
        );
        assert_eq!(majority_time(vec![now, now + 7], 3), Some(now + 7), "one voter is down");
        assert_eq!(majority_time(vec![now, now + three_days], 2), None);
        assert_eq!(majority_time(vec![now], 3), None, "the others are older versions");
        assert_eq!(majority_time(vec![now], 1), Some(now));
        assert_eq!(majority_time(Vec::new(), 0), None);
    }
}
