//! Tracks whether other voters hold this replica's data.
//!
//! A damaged replica cannot read its own membership, so the answer is kept in a marker file.

use std::{io, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep;

use super::{Group, Replica, current_metrics, empty_replica::PROBE_INTERVAL};
use crate::{damage::RaftDir, simulation, types::StoredMembership};

/// The pause after a failure to write the marker.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Writes the marker for a replica without a log, from the `applied` membership of its state machine. The
/// marker is lost if the whole Raft directory is. Blocks.
pub(crate) fn restore_marker(dir: &RaftDir, applied: &StoredMembership, node_id: u64) -> io::Result<()> {
    if applied.voter_ids().any(|id| id != node_id) { dir.set_has_peers(true) } else { Ok(()) }
}

/// Keeps the marker in sync with the membership until the replica stops.
pub(super) async fn run(replica: Arc<Replica>) {
    replica.stop.run_until_cancelled(replica.track_peers()).await;
}

impl Replica {
    async fn track_peers(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut stored = self.dir.has_peers();
        loop {
            let membership = Arc::clone(&metrics.borrow_watched().membership_config);
            let has_peers = membership.voter_ids().any(|id| id != self.node_id);
            if has_peers == stored || membership.voter_ids().next().is_none() {
                if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // A replica that catches up replays old memberships, in which it may have been the only voter.
            let may_be_outdated = !has_peers && self.region_log.is_catching_up();
            if may_be_outdated || !self.region_log.has_written(*membership.log_id()) {
                sleep(PROBE_INTERVAL).await;
                continue;
            }
            let dir = self.dir.clone();
            let result = simulation::blocking(move || dir.set_has_peers(has_peers)).await;
            match result.map_err(io::Error::other).flatten() {
                Ok(()) => stored = has_peers,
                Err(error) => {
                    tracing::warn!(%error, "cannot record whether this node has peers");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

impl Group {
    /// Whether enough other voters are running for this replica to rejoin with an empty disk.
    pub async fn can_be_rebuilt(&self) -> bool {
        let reports = self.0.probe_peers().await;
        let has_log = |id: u64| reports.iter().any(|report| report.id == id && report.last_log_id.is_some());
        let membership = current_metrics(&self.0.raft).membership_config;
        membership.get_joint_config().iter().all(|voters| {
            let is_pair = voters.len() == 2 && voters.contains(&self.0.node_id);
            let required = if is_pair { 1 } else { voters.len() / 2 + 1 };
            voters.iter().filter(|id| has_log(**id)).count() >= required
        })
    }
}
