//! Checks periodically that this replica is up to date, for readiness and watchers.
//!
//! The probe is a read index request. It succeeds only if there is a leader with a quorum and this replica
//! has applied all committed entries. "Ready" therefore means that a linearizable read works on this node.

use std::{sync::Arc, time::Duration};

use flaredb_raft::Group;
use photon_runtime::{Condition, aligned_interval};
use tokio::time::{Instant, timeout};

use crate::hub::Hub;

/// Also the longest delay before a watcher learns that its namespace has a new revision.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// A slower probe marks the node as not ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The message reported by a node that restarts after it was removed from the cluster.
pub const REMOVED: &str = "the member has been permanently removed from the cluster: stop it, \
                           or add it again with a new id and an empty data directory";

/// The message reported by a node that started with an empty data directory and may have lost state that its
/// peers rely on.
const EMPTY_DATA_DIR: &str = "the data directory was empty or had a damaged Raft log: this node takes part as soon as it is a member and most of the other members \
                   are running";

const LOST_TAIL: &str = "the end of the Raft log was torn or damaged: this node takes part once the other voters have a \
                         leader, or all of them are running";

/// Probes the replica's freshness and updates `hub` and `ready`. Never returns.
pub(crate) async fn monitor(group: Group, hub: Arc<Hub>, ready: Condition) {
    ready.not_ready("no leader has contacted this node yet");
    let mut tick = aligned_interval(PROBE_INTERVAL);
    loop {
        tick.tick().await;
        let probe_start = Instant::now();
        match timeout(PROBE_TIMEOUT, group.read_index()).await {
            Ok(Ok(_index)) => {
                hub.confirm(probe_start);
                ready.ok();
            }
            _ if group.was_removed() => ready.not_ready(REMOVED),
            _ if group.is_new() => ready.not_ready(EMPTY_DATA_DIR),
            _ if group.is_recovering_tail() => ready.not_ready(LOST_TAIL),
            Ok(Err(error)) => ready.not_ready(error.to_string()),
            Err(_elapsed) => ready.not_ready(timeout_reason(&group)),
        }
    }
}

fn timeout_reason(group: &Group) -> String {
    let status = group.status();
    match status.leader {
        None => "no leader is known: are enough of the members running and reachable?".to_owned(),
        Some(leader) => format!(
            "node {leader} leads, but did not answer in {} ms or this node (at {}) has not caught up",
            PROBE_TIMEOUT.as_millis(),
            status.applied_index
        ),
    }
}
