//! Checks periodically that this replica is up to date, for readiness and watchers.
//!
//! The question is a read index: it is answered only when a leader with a quorum exists and this replica has applied
//! all that was committed. So "ready" means that a linearizable read works here, and nothing less.

use std::{sync::Arc, time::Duration};

use flaredb_raft::Group;
use photon_runtime::Condition;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::hub::Hub;

/// How often the question is asked; watchers get progress as often.
const EVERY: Duration = Duration::from_millis(500);

/// An answer that takes longer makes the node not ready.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a node is told that comes back after its removal.
pub const REMOVED: &str = "the member has been permanently removed from the cluster: stop it, and delete its data folder \
                           or add it anew under another id and with an empty one";

/// What a node says that began with an empty folder and may have lost what the others count on.
const NEW: &str = "the data folder was empty: this node takes part as soon as it is a member and most of the other members \
                   are running";

const LOST_TAIL: &str = "the end of the Raft log was torn or damaged: this node takes part once the other voters have a \
                         leader, or all of them are running";

/// Confirms the replica of `group` for as long as it is polled.
pub(crate) async fn keep(group: Group, hub: Arc<Hub>, ready: Condition) {
    ready.not_ready("no leader has been heard yet");
    let mut tick = interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let asked = Instant::now();
        match timeout(TIMEOUT, group.read_index()).await {
            Ok(Ok(_index)) => {
                hub.confirm(asked);
                ready.ok();
            }
            _ if group.was_removed() => ready.not_ready(REMOVED),
            _ if group.is_new() => ready.not_ready(NEW),
            _ if group.is_recovering_tail() => ready.not_ready(LOST_TAIL),
            Ok(Err(error)) => ready.not_ready(error.to_string()),
            Err(_elapsed) => ready.not_ready(why(&group)),
        }
    }
}

fn why(group: &Group) -> String {
    let status = group.status();
    match status.leader {
        None => "no leader is known: are enough of the members running and reachable?".to_owned(),
        Some(leader) => format!(
            "node {leader} leads, but did not answer in {} ms or this node (at {}) has not caught up",
            TIMEOUT.as_millis(),
            status.applied_index
        ),
    }
}
