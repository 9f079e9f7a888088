//! Handover state.
//!
//! What a process leaves to the next one of its machine: the addresses that it has given to interfaces, and its sessions with routers.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};

use fiberlb_bgp::Handover;
use photon_runtime::Takeover;
use serde::{Deserialize, Serialize};

/// Where the note is written. Clones write the same one.
#[derive(Debug, Clone)]
pub(super) struct HandoverFile {
    takeover: Takeover,
    note: Arc<Mutex<HandoverState>>,
}

/// What the next process goes on with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HandoverState {
    /// The addresses that the machine has for itself, and whether it has been given each of them here.
    pub(super) held: BTreeMap<IpAddr, bool>,
    /// By the addresses of their routers.
    pub(super) sessions: BTreeMap<IpAddr, Handover>,
}

impl HandoverFile {
    pub(super) fn new(takeover: Takeover) -> Self {
        Self { takeover, note: Arc::default() }
    }

    /// What the old process has left, if there was one. It is known once that has said its last.
    pub(super) fn inherited(&self) -> HandoverState {
        // Without a process before this one there is no note.
        serde_json::from_str(&self.takeover.noted()).unwrap_or_default()
    }

    /// Changes what the next process will get.
    pub(super) fn write(&self, change: impl FnOnce(&mut HandoverState)) {
        // A change replaces one field as a whole.
        let mut note = self.note.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut note);
        // Addresses and numbers can always be written.
        self.takeover.note(serde_json::to_string(&*note).unwrap_or_default());
    }
}
