//! Recovers a follower whose log is intact but lacks entries that it acknowledged.
//!
//! That happens when a disk drops synced writes, or a node starts from an old copy of its data directory.
//! Only the leader's heartbeats reveal it. The leader ignores such a follower until it has checked with its
//! peers, as after a [lost tail](super::lost_tail).

use std::io;

use super::Replica;
use crate::{log::region::Tail, simulation};

impl Replica {
    /// Rejoins the region whenever the transport reports a reverted log. Never returns.
    pub(super) async fn rejoin_after_reversions(&self) {
        loop {
            self.log_reverted.notified().await;
            self.region_log.set_tail(Tail::Unchecked);
            self.update_candidacy();
            tracing::error!(
                region_id = self.region_id,
                "the Raft log lacks entries that this node acknowledged: its disk lost synced writes, or its data \
                 directory is an old copy; recovering from the peers"
            );
            let dir = self.dir.clone();
            let result = simulation::blocking(move || dir.mark_tail_unverified()).await;
            if let Err(error) = result.map_err(io::Error::other).flatten() {
                tracing::warn!(%error, "cannot record the loss; do not restart this node before it is ready");
            }
            self.recover_tail().await;
            self.enable_elections_when_caught_up().await;
        }
    }
}
