//! Checks whether this node can reach a leader.
//!
//! A node that is cut off knows who led last for as long as it is: it asks for no other term before somebody would let it
//! lead, and a leader goes on to take itself for one. So what counts is when a leader was heard from last, and at a leader,
//! when a quorum answered it last.

use std::{sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use crate::node::Node;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Longer than an election takes on a machine that is well, so that nobody is turned away because of one.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// Keeps [`Node::is_led`] true to what is known, for as long as it is polled. Where heartbeats are rare, as between distant
/// places, silence has to be longer: an election begins after `election_max`, and is over after as long again.
pub(crate) async fn follow(node: Arc<Node>, election_max: Duration) {
    let silence_max = SILENCE_MIN.max(2 * election_max);
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let known = node.hosted.group.status();
        let others = known.members.iter().filter(|member| member.voter && member.id != known.node_id);
        let silence = Duration::from_millis(known.leader_contact_ms);
        let is_led = is_led(others.count(), silence, silence_max);
        node.is_led.send_if_modified(|known| std::mem::replace(known, is_led) != is_led);
    }
}

/// Whoever votes alone needs to hear from nobody.
fn is_led(other_voters: usize, silence: Duration, silence_max: Duration) -> bool {
    other_voters == 0 || silence <= silence_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_counts_only_while_it_is_heard_of() {
        assert!(is_led(2, SILENCE_MIN, SILENCE_MIN));
        assert!(!is_led(2, SILENCE_MIN + LOOK_EVERY, SILENCE_MIN));
        assert!(is_led(0, Duration::MAX, SILENCE_MIN));
    }
}
