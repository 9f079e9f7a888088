//! Election eligibility of a replica.
//!
//! A replica that joins with an empty disk replays the region's log from the start, and treats each
//! historical membership as current until the next one arrives. If it was once the only voter, like the first
//! node of a cluster that later grew, openraft elects it immediately without requesting votes. It would then
//! lead a separate region with only part of the data.
//!
//! Such a replica therefore does not stand for election until its log reaches the position that its peers had
//! when it joined. That position is persisted, because the replica may restart while catching up.
//!
//! This loses no election: a quorum has a longer log and would not vote for this replica anyway.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::sleep;

use super::{Group, Replica, empty_replica::PROBE_INTERVAL};

/// Whether the host bars the replica from standing for election. The lock is held while updating openraft, so
/// that the latest value wins.
#[derive(Debug)]
pub(crate) struct Candidacy(Mutex<bool>);

impl Candidacy {
    pub(crate) fn new(is_barred: bool) -> Self {
        Self(Mutex::new(is_barred))
    }

    fn barred(&self) -> MutexGuard<'_, bool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Replica {
    /// Enables or disables elections in openraft according to the replica's current eligibility.
    pub(crate) fn update_candidacy(&self) {
        let barred = self.candidacy.barred();
        // A replica that lost only its log still has a membership, in its state machine.
        let has_lost_log = self.empty_replica.is_new() && self.machine.last_applied().is_some();
        self.raft.runtime_config().elect(!*barred && !has_lost_log && !self.region_log.is_catching_up());
    }

    /// Waits until this replica has the entries it missed, then updates its eligibility.
    pub(super) async fn enable_elections_when_caught_up(&self) {
        while self.region_log.is_catching_up() {
            sleep(PROBE_INTERVAL).await;
        }
        self.update_candidacy();
    }
}

impl Group {
    /// Sets whether this replica may start an election. It votes and replicates either way.
    pub fn set_electable(&self, electable: bool) {
        *self.0.candidacy.barred() = !electable;
        self.0.update_candidacy();
    }
}
