//! Checks whether this node can reach a leader.
//!
//! Raft state alone does not show this. With pre-vote, a partitioned follower keeps its last known leader,
//! and a partitioned leader still considers itself the leader. The check therefore uses the time since the
//! last contact with the leader or, on the leader, with a quorum.

use std::{sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than a normal election, so that an election causes no rejected requests.
const CONTACT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Keeps [`Node::has_leader`] up to date. The timeout grows with slower Raft timing, as on a WAN: an election
/// starts within `election_max` and may take as long again.
pub(crate) async fn monitor(node: Arc<Node>, election_max: Duration) {
    let contact_timeout = CONTACT_TIMEOUT_MIN.max(2 * election_max);
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let raft_status = node.hosted.group.status();
        let other_voters =
            raft_status.members.iter().filter(|member| member.voter && member.id != raft_status.node_id);
        let since_contact = Duration::from_millis(raft_status.leader_contact_ms);
        let leader_reachable = has_leader(other_voters.count(), since_contact, contact_timeout);
        node.has_leader
            .send_if_modified(|current| std::mem::replace(current, leader_reachable) != leader_reachable);
    }
}

/// A sole voter needs no contact with other nodes.
fn has_leader(other_voters: usize, since_contact: Duration, contact_timeout: Duration) -> bool {
    other_voters == 0 || since_contact <= contact_timeout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_is_lost_after_contact_timeout() {
        assert!(has_leader(2, CONTACT_TIMEOUT_MIN, CONTACT_TIMEOUT_MIN));
        assert!(!has_leader(2, CONTACT_TIMEOUT_MIN + POLL_INTERVAL, CONTACT_TIMEOUT_MIN));
        assert!(has_leader(0, Duration::MAX, CONTACT_TIMEOUT_MIN));
    }
}
