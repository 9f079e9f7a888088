//! Checks whether this node can reach a leader.
//!
//! Raft state alone does not show this. With pre-vote, a partitioned follower keeps its last known leader,
//! and a partitioned leader still considers itself the leader. The check therefore uses the time since the
//! last contact with the leader or, on the leader, with a quorum.

use std::{sync::Arc, time::Duration};

use photon_runtime::next_tick;

use crate::node::Node;

/// The interval while there is no leader, or the contact could time out before the next slow poll.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a normal election, so that an election causes no rejected requests.
const CONTACT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Keeps [`Node::has_leader`] up to date. The timeout grows with slower Raft timing, as on a WAN: an election
/// starts within `election_max` and may take as long again.
pub(crate) async fn monitor(node: Arc<Node>, election_max: Duration) {
    let contact_timeout = CONTACT_TIMEOUT_MIN.max(2 * election_max);
    loop {
        let raft_status = node.hosted.group.status();
        let other_voters = raft_status
            .members
            .iter()
            .filter(|member| member.voter && member.id != raft_status.node_id)
            .count();
        let since_contact = Duration::from_millis(raft_status.leader_contact_ms);
        let leader_reachable = has_leader(other_voters, since_contact, contact_timeout);
        node.has_leader
            .send_if_modified(|current| std::mem::replace(current, leader_reachable) != leader_reachable);
        next_tick(poll_interval(other_voters, since_contact, contact_timeout)).await;
    }
}

fn poll_interval(other_voters: usize, since_contact: Duration, contact_timeout: Duration) -> Duration {
    match has_leader(other_voters, since_contact.saturating_add(SLOW_POLL_INTERVAL), contact_timeout) {
        true => SLOW_POLL_INTERVAL,
        false => POLL_INTERVAL,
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

    #[test]
    fn slow_poll_never_passes_the_contact_timeout() {
        for since_contact in (0..2_000).map(Duration::from_millis) {
            let interval = poll_interval(2, since_contact, CONTACT_TIMEOUT_MIN);
            assert!(interval == POLL_INTERVAL || since_contact + interval <= CONTACT_TIMEOUT_MIN);
        }
        assert_eq!(poll_interval(2, POLL_INTERVAL, CONTACT_TIMEOUT_MIN), SLOW_POLL_INTERVAL);
        assert_eq!(poll_interval(0, Duration::MAX, CONTACT_TIMEOUT_MIN), SLOW_POLL_INTERVAL);
    }
}
