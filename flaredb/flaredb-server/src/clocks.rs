//! The time that a majority of clocks agree on, so that one broken clock cannot decide what is old.
//!
//! Timestamps of Eventual namespaces, and the age of their tombstones, are judged by the node that leads. One whose clock
//! is days off would refuse everybody else's writes, or make them too old for good. So each node asks the others what time
//! it is, and goes by what a majority says. Where there is none (a node alone, or two that differ) it has its own clock,
//! and [`Clocks::agree`] says so.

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

/// How often the others are asked.
const EVERY: Duration = Duration::from_secs(10);
/// How soon again, if they did not agree, perhaps because some have just started.
const AGAIN: Duration = Duration::from_secs(1);
/// Clocks that are no further apart agree.
const APART_MAX_MS: u64 = 2_000;

/// Whether a majority of the cluster's clocks agrees.
#[derive(Debug, Default)]
pub(crate) struct Clocks(AtomicBool);

impl Clocks {
    /// Whether it does; a cluster of one node agrees with itself.
    pub(crate) fn agree(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Keeps a node's clock to what most of the cluster say, for as long as it is polled.
pub(crate) async fn keep(node: Arc<Node>) {
    let Ok(region) = node.regions.first() else { return };
    loop {
        let members = region.group.status().members;
        let voters: Vec<_> = members.into_iter().filter(|member| member.voter).collect();
        let agreed = ask_all(&node, &region.budget, &voters).await;
        // Alone, a clock has nobody to differ from, and may be set as its operator likes.
        node.clock.agree(agreed.filter(|_| voters.len() > 1));
        node.clocks.0.store(agreed.is_some(), Ordering::Relaxed);
        sleep(if agreed.is_some() { EVERY } else { AGAIN }).await;
    }
}

/// The answers also tell the budget how much space the others have.
async fn ask_all(node: &Node, budget: &Budget, voters: &[MemberStatus]) -> Option<u64> {
    let own = node.identity.node_id;
    let began = Instant::now();
    let said = join_all(voters.iter().map(async |voter| {
        if voter.id == own {
            return Some(((clock::wall_ms(), began.elapsed()), 0));
        }
        // 0 is of a version that does not say.
        let status = peer_status(node, &voter.endpoint).await.filter(|status| status.clock_ms > 0)?;
        Some(((status.clock_ms, began.elapsed()), status.disk_free_bytes))
    }));
    let (said, free_bytes): (Vec<_>, _) = said.await.into_iter().flatten().unzip();
    budget.observe_peers(free_bytes, voters.len());
    let took = began.elapsed();
    // The slowest answer is waited for, and time goes on meanwhile.
    let now =
        |(clock_ms, at): (u64, Duration)| clock_ms.saturating_add(clock::millis(took.saturating_sub(at)));
    majority(said.into_iter().map(now).collect(), voters.len())
}

/// What more than half of `all` clocks say, within [`APART_MAX_MS`]; `None`: there is no such majority. Pure.
fn majority(mut said: Vec<u64>, all: usize) -> Option<u64> {
    said.sort_unstable();
    let enough = all / 2 + 1;
    let near = |clocks: &&[u64]| clocks[enough - 1] - clocks[0] <= APART_MAX_MS;
    said.windows(enough).find(near).map(|clocks| clocks[enough / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_clocks_decide_and_no_single_one_does() {
        let three_days = 3 * 86_400_000;
        let now = 10 * three_days;
        assert_eq!(majority(vec![now + three_days, now, now + 1], 3), Some(now + 1));
        assert_eq!(majority(vec![now - three_days, now], 3), None, "one is silent, the other two differ");
        assert_eq!(majority(vec![now, now + 7], 3), Some(now + 7), "one is silent");
        assert_eq!(majority(vec![now, now + three_days], 2), None);
        assert_eq!(majority(vec![now], 3), None, "the others are older versions");
        assert_eq!(majority(vec![now], 1), Some(now));
        assert_eq!(majority(Vec::new(), 0), None);
    }
}
