//! Finds the lowest feature level in the cloud, for all gates of a process.
//!
//! Each probe costs a TLS handshake, and every process of the cloud probes. So while one process or node keeps
//! the gates closed, which can last for days, only that one is probed.

use std::{collections::BTreeSet, io::ErrorKind, path::PathBuf, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use http::Uri;
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::{FeatureLevelError, PROBES_MAX, endpoints, level_at};
use crate::{ClientTls, errors::chain};

/// The shortest pause between probes, however many requests wait.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The knowledge that a process's gates share.
#[derive(Debug)]
pub(super) struct State {
    /// The highest level of a gate.
    pub(super) required: Option<u32>,
    /// The highest level that all nodes have had. It never falls.
    confirmed: Option<u32>,
    /// The result of the last probe.
    blocker: Blocker,
    pub(super) probe_started: Instant,
}

/// The reason why no higher level is confirmed.
#[derive(Debug, Clone)]
enum Blocker {
    /// The process with the lowest level.
    Lowest { endpoint: String, level: u32 },
    /// A process, or the list of processes, gave no answer.
    Unknown { endpoint: Option<String>, reason: String },
}

impl State {
    pub(super) fn new() -> Self {
        let reason = "not all nodes have reported their level yet".to_owned();
        let blocker = Blocker::Unknown { endpoint: None, reason };
        Self { required: None, confirmed: None, blocker, probe_started: Instant::now() }
    }

    pub(super) fn confirm(&mut self, level: u32) {
        self.confirmed = self.confirmed.max(Some(level));
    }

    pub(super) fn has_confirmed(&self, level: u32) -> bool {
        self.confirmed >= Some(level)
    }

    /// Returns why `required` is not confirmed.
    pub(super) fn obstacle_to(&self, required: u32) -> Option<String> {
        match &self.blocker {
            _ if self.has_confirmed(required) => None,
            Blocker::Lowest { endpoint, level } => {
                let endpoint = endpoint.clone();
                Some(FeatureLevelError::Outdated { endpoint, actual: *level, required }.to_string())
            }
            Blocker::Unknown { reason, .. } => Some(reason.clone()),
        }
    }
}

impl From<FeatureLevelError> for Blocker {
    fn from(error: FeatureLevelError) -> Self {
        let reason = chain(&error).to_string();
        match error {
            FeatureLevelError::Unavailable { endpoint, .. } => {
                Self::Unknown { endpoint: Some(endpoint), reason }
            }
            _ => Self::Unknown { endpoint: None, reason },
        }
    }
}

/// Queries the processes that are listed beside `ca_file`.
pub(super) struct Prober {
    pub(super) ca_file: PathBuf,
    pub(super) credentials: ClientTls,
}

impl Prober {
    /// Probes whenever a gate is closed. `wake` shortens the pause. Runs until cancelled.
    pub(super) async fn run(self, state: watch::Sender<State>, wake: Arc<Notify>) {
        let mut pause = PAUSE_MIN;
        let mut changes = state.subscribe();
        while changes.wait_for(|state| state.confirmed < state.required).await.is_ok() {
            let probe_started = Instant::now();
            let previous = state.borrow().blocker.clone();
            let blocker = self.probe(previous).await;
            state.send_modify(|state| {
                if let Blocker::Lowest { level, .. } = blocker {
                    state.confirm(level);
                }
                state.blocker = blocker;
                state.probe_started = probe_started;
            });
            sleep(PAUSE_MIN).await;
            timeout(pause, wake.notified()).await.ok();
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// Probes all processes, unless the previous blocker is unchanged.
    async fn probe(&self, previous: Blocker) -> Blocker {
        let endpoints = match endpoints(&self.ca_file) {
            Ok(endpoints) => endpoints,
            Err(error) => return error.into(),
        };
        match &previous {
            Blocker::Lowest { endpoint, level }
                if endpoints.contains(endpoint)
                    && level_at(endpoint, &self.credentials).await.is_ok_and(|actual| actual == *level) =>
            {
                return previous;
            }
            Blocker::Unknown { endpoint: Some(endpoint), .. } if endpoints.contains(endpoint) => {
                let node = host(endpoint);
                let on_node = endpoints.iter().filter(|other| host(other) == node).cloned().collect();
                if let blocker @ Blocker::Unknown { .. } = self.find_lowest(on_node).await {
                    return blocker;
                }
            }
            _ => {}
        }
        self.find_lowest(endpoints).await
    }

    /// Accepts a stopped process if another one on its node answers. All processes of a node start from one
    /// package, and a node need not run every service.
    async fn find_lowest(&self, endpoints: Vec<String>) -> Blocker {
        let mut probes = stream::iter(endpoints)
            .map(|endpoint| async move { (level_at(&endpoint, &self.credentials).await, endpoint) })
            .buffer_unordered(PROBES_MAX);
        let mut levels = BTreeSet::new();
        let mut unavailable = Vec::new();
        while let Some((result, endpoint)) = probes.next().await {
            match result {
                Ok(level) => drop(levels.insert((level, endpoint))),
                Err(error) => unavailable.push((endpoint, error)),
            }
        }
        let answering_hosts: BTreeSet<String> =
            levels.iter().filter_map(|(_, endpoint)| host(endpoint)).collect();
        for (endpoint, error) in unavailable {
            let has_answered = host(&endpoint).is_some_and(|host| answering_hosts.contains(&host));
            if !has_answered || !refuses_connections(&endpoint).await {
                return error.into();
            }
        }
        match levels.pop_first() {
            Some((level, endpoint)) => Blocker::Lowest { endpoint, level },
            None => State::new().blocker,
        }
    }
}

fn host(endpoint: &str) -> Option<String> {
    endpoint.parse::<Uri>().ok()?.host().map(str::to_owned)
}

/// Distinguishes a stopped process from a hung one, which may be outdated.
async fn refuses_connections(endpoint: &str) -> bool {
    let uri = endpoint.parse::<Uri>().unwrap_or_default();
    let Some(authority) = uri.authority() else { return false };
    let result = timeout(CONNECT_TIMEOUT, TcpStream::connect(authority.as_str())).await;
    matches!(result, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
