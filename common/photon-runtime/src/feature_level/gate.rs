//! Lets a server wait until all nodes have a feature level.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tonic::Status;

use super::{
    CURRENT, ENDPOINTS_FILE, ROSTER_FILE,
    prober::{Prober, State},
};
use crate::Context;

/// How long a request waits for a probe.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens once all nodes have a feature level, and then stays open. Clones share the state.
///
/// Each process starts with a closed gate. Check it before writing a new kind of record, and apply stored
/// records regardless of it.
#[derive(Debug, Clone)]
pub struct FeatureGate {
    level: u32,
    state: watch::Sender<State>,
    /// Requests an early probe. `None` if the gate does not probe.
    wake: Option<Arc<Notify>>,
}

impl Context {
    /// Starts a gate for `level`. It is open at once in a deployment without a list of nodes.
    pub fn feature_gate(&self, level: u32) -> FeatureGate {
        let Some((tls, ca_file)) = self.tls.as_ref().zip(self.ca_file.clone()) else {
            return FeatureGate::open();
        };
        let exists = |name| ca_file.with_file_name(name).try_exists().unwrap_or(true);
        if !exists(ROSTER_FILE) && !exists(ENDPOINTS_FILE) {
            return FeatureGate::open();
        }
        let first_gate = self.first_gate.get_or_init(|| {
            let state = watch::Sender::new(State::new());
            let wake = Arc::new(Notify::new());
            let prober = Prober { ca_file, credentials: tls.client() };
            self.spawn_watcher("feature level", prober.run(state.clone(), Arc::clone(&wake)));
            FeatureGate { level, state, wake: Some(wake) }
        });
        first_gate.state.send_modify(|state| state.required = state.required.max(Some(level)));
        FeatureGate { level, ..first_gate.clone() }
    }
}

impl FeatureGate {
    /// A gate that is already open.
    pub fn open() -> Self {
        let gate = Self::closed();
        gate.force_open();
        gate
    }

    /// A gate that only [`Self::force_open`] opens.
    pub fn closed() -> Self {
        Self { level: CURRENT, state: watch::Sender::new(State::new()), wake: None }
    }

    /// Opens the gate, and the process's gates of lower levels, without probing the nodes.
    pub fn force_open(&self) {
        self.state.send_modify(|state| state.confirm(self.level));
    }

    /// Whether the level is confirmed.
    pub fn is_open(&self) -> bool {
        self.state.borrow().has_confirmed(self.level)
    }

    /// The reason why the gate is closed.
    pub fn blocker(&self) -> Option<String> {
        self.state.borrow().obstacle_to(self.level)
    }

    /// Waits until the gate is open. The process probes itself too, so its start must not wait for this.
    pub async fn opened(&self) {
        self.wait_for(|state| state.has_confirmed(self.level)).await;
    }

    /// Admits a request for `feature`, such as "a shared port". A closed gate first probes again.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, which names the blocking process.
    pub async fn require(&self, feature: &str) -> Result<(), Status> {
        if let Some(wake) = self.wake.as_ref().filter(|_| !self.is_open()) {
            let now = Instant::now();
            wake.notify_one();
            let probed = self.wait_for(|state| state.has_confirmed(self.level) || state.probe_started >= now);
            timeout(REQUEST_TIMEOUT, probed).await.ok();
        }
        let Some(blocker) = self.blocker() else { return Ok(()) };
        let message = format!("{feature} needs all nodes at feature level {}: {blocker}", self.level);
        Err(Status::failed_precondition(message))
    }

    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        // This gate holds a sender, so the channel cannot close.
        self.state.subscribe().wait_for(condition).await.ok();
    }
}
