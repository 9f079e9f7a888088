//! The state that a process hands to its successor on the same node: the addresses that it assigned to
//! interfaces, and its BGP sessions.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use fiberlb_bgp::Handover;
use parking_lot::Mutex;
use photon_runtime::Takeover;
use serde::{Deserialize, Serialize};

/// Reads and writes the handover state. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct HandoverFile {
    takeover: Takeover,
    state: Arc<Mutex<HandoverState>>,
}

/// The state that the successor resumes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HandoverState {
    /// The failover addresses that the node holds, each with whether FiberLB added it to the interface.
    pub(super) held: BTreeMap<IpAddr, bool>,
    /// The BGP sessions, keyed by router address.
    pub(super) sessions: BTreeMap<IpAddr, Handover>,
}

impl HandoverFile {
    pub(super) fn new(takeover: Takeover) -> Self {
        Self { takeover, state: Arc::default() }
    }

    /// The old process's state. It is only complete once that process has made its final update.
    pub(super) fn inherited(&self) -> HandoverState {
        // Without a predecessor the text is empty, which yields the default.
        serde_json::from_str(&self.takeover.predecessor_note()).unwrap_or_default()
    }

    /// Updates the state for the successor.
    pub(super) fn write(&self, change: impl FnOnce(&mut HandoverState)) {
        let mut state = self.state.lock();
        change(&mut state);
        // Serializing addresses and numbers cannot fail.
        self.takeover.note(serde_json::to_string(&*state).unwrap_or_default());
    }
}
