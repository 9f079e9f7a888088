//! A replica whose state machine is damaged or stalled.
//!
//! After damage, the log is the only intact copy on this node. The replica keeps voting and appending. It
//! purges nothing and installs no snapshot, until the host has replaced the state machine. One that cannot be
//! opened has a [stand-in](crate::machine::stand_in).

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use super::{Group, Replica};

/// The condition of a replica's state machine.
#[derive(Debug)]
pub(crate) struct StateCondition {
    is_stand_in: bool,
    is_damaged: AtomicBool,
    is_stalled: watch::Sender<bool>,
}

impl StateCondition {
    pub(crate) fn new(is_stand_in: bool) -> Self {
        Self { is_stand_in, is_damaged: AtomicBool::new(false), is_stalled: watch::Sender::new(false) }
    }

    pub(crate) fn is_stand_in(&self) -> bool {
        self.is_stand_in
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_stand_in || self.is_damaged.load(Ordering::Acquire)
    }

    pub(super) fn watch_stalled(&self) -> watch::Receiver<bool> {
        self.is_stalled.subscribe()
    }
}

impl Replica {
    /// Saves the membership for a later stand-in.
    pub(super) async fn save_checkpoint(&self) {
        let state = self.machine.state();
        if self.state_condition.is_stand_in() || state.last_applied.is_none() {
            return;
        }
        let dir = self.dir.clone();
        let region_id = self.region_id;
        let save = move || crate::machine::stand_in::save_checkpoint(&dir, region_id, &state);
        if let Ok(Err(error)) = crate::simulation::blocking(save).await {
            tracing::debug!(region_id, %error, "cannot save the membership beside the log");
        }
    }
}

impl Group {
    /// Sets whether the state machine may be damaged. If so, the whole log is kept.
    pub fn set_state_damaged(&self, is_damaged: bool) {
        self.0.state_condition.is_damaged.store(is_damaged, Ordering::Release);
    }

    /// Sets whether the state machine has stopped applying entries. If so, proposals do not wait for it, and
    /// fail with [`ProposeError::Indeterminate`](crate::ProposeError::Indeterminate).
    pub fn set_state_stalled(&self, is_stalled: bool) {
        self.0.state_condition.is_stalled.send_replace(is_stalled);
    }

    /// Whether a snapshot is being installed. No entries are applied meanwhile.
    pub fn is_installing_snapshot(&self) -> bool {
        self.0.machine.is_installing()
    }

    /// Whether the log has every vote and entry that this replica has acknowledged.
    pub fn has_complete_log(&self) -> bool {
        !self.is_new() && !self.is_recovering_tail() && !self.0.region_log.is_catching_up()
    }

    /// The leader's ID and endpoint. Unlike [`Self::status`], this needs no membership.
    pub fn leader_address(&self) -> Option<(u64, String)> {
        let leadership = self.0.leadership.borrow().clone();
        let leader = leadership.leader?;
        let caller = || self.0.empty_replica.known_endpoints().remove(&leader);
        // A stand-in records the address of every request, which is newer than any membership.
        let recorded = self.0.state_condition.is_stand_in().then(caller).flatten();
        let endpoint = recorded.or(leadership.endpoint)?;
        Some((leader, endpoint))
    }
}
