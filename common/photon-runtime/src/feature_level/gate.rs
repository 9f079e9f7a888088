//! Lets a server wait until all nodes have a feature level.

use std::{collections::BTreeSet, io::ErrorKind, path::PathBuf, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use http::Uri;
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tonic::Status;

use super::{CURRENT, ENDPOINTS_FILE, FeatureLevelError, PROBES_MAX, ROSTER_FILE, endpoints, require_at};
use crate::{ClientTls, Context, errors::chain};

/// The shortest pause between probes, however many requests wait.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a request waits for a probe.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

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

#[derive(Debug)]
struct State {
    blocker: Option<String>,
    probe_started: Instant,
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
        let wake = Arc::new(Notify::new());
        let gate = FeatureGate { level, wake: Some(Arc::clone(&wake)), ..FeatureGate::closed() };
        self.spawn_watcher("feature level", gate.clone().probe_until_open(ca_file, tls.client(), wake));
        gate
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
        let blocker = Some("not all nodes have reported their level yet".to_owned());
        let state = watch::Sender::new(State { blocker, probe_started: Instant::now() });
        Self { level: CURRENT, state, wake: None }
    }

    /// Opens the gate without probing the nodes.
    pub fn force_open(&self) {
        self.state.send_modify(|state| state.blocker = None);
    }

    /// Whether the level is confirmed.
    pub fn is_open(&self) -> bool {
        self.state.borrow().blocker.is_none()
    }

    /// The reason why the gate is closed.
    pub fn blocker(&self) -> Option<String> {
        self.state.borrow().blocker.clone()
    }

    /// Waits until the gate is open. The process probes itself too, so its start must not wait for this.
    pub async fn opened(&self) {
        self.wait_for(|state| state.blocker.is_none()).await;
    }

    /// Admits a request for `feature`, such as "a shared port". A closed gate first probes again.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, which names the blocking process.
    pub async fn require(&self, feature: &str) -> Result<(), Status> {
        if let Some(wake) = self.wake.as_ref().filter(|_| !self.is_open()) {
            let now = Instant::now();
            wake.notify_one();
            let probed = self.wait_for(|state| state.blocker.is_none() || state.probe_started >= now);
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

    async fn probe_until_open(self, ca_file: PathBuf, credentials: ClientTls, wake: Arc<Notify>) {
        let mut pause = PAUSE_MIN;
        while !self.is_open() {
            let probe_started = Instant::now();
            let result = match endpoints(&ca_file) {
                Ok(endpoints) => confirm_nodes(self.level, endpoints, &credentials).await,
                Err(error) => Err(error),
            };
            let Err(error) = result else { return self.force_open() };
            self.state.send_modify(|state| {
                state.blocker = state.blocker.is_some().then(|| chain(&error).to_string());
                state.probe_started = probe_started;
            });
            sleep(PAUSE_MIN).await;
            timeout(pause, wake.notified()).await.ok();
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

/// Like [`super::require`], but accepts a stopped process if another one on its node has the level. All
/// processes of a node start from one package, and a node need not run every service.
async fn confirm_nodes(
    level: u32,
    endpoints: Vec<String>,
    credentials: &ClientTls,
) -> Result<(), FeatureLevelError> {
    let mut probes = stream::iter(endpoints)
        .map(|endpoint| async move {
            let uri = endpoint.parse::<Uri>().unwrap_or_default();
            (uri, require_at(level, endpoint, credentials).await)
        })
        .buffer_unordered(PROBES_MAX);
    let mut confirmed_hosts = BTreeSet::new();
    let mut unavailable = Vec::new();
    while let Some((uri, result)) = probes.next().await {
        match result {
            Ok(()) => confirmed_hosts.extend(uri.host().map(str::to_owned)),
            Err(error @ FeatureLevelError::Unavailable { .. }) => unavailable.push((uri, error)),
            Err(error) => return Err(error),
        }
    }
    for (uri, error) in unavailable {
        let is_confirmed = uri.host().is_some_and(|host| confirmed_hosts.contains(host));
        if !is_confirmed || !refuses_connections(&uri).await {
            return Err(error);
        }
    }
    Ok(())
}

/// Distinguishes a stopped process from a hung one, which may be outdated.
async fn refuses_connections(uri: &Uri) -> bool {
    let Some(authority) = uri.authority() else { return false };
    let result = timeout(CONNECT_TIMEOUT, TcpStream::connect(authority.as_str())).await;
    matches!(result, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
