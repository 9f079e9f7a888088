//! Every node's part: fetches changes from the voters, applies them, and answers other nodes.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use parking_lot::Mutex;
use photon_cluster::{
    CredentialError, CredentialStore, STANDALONE_NODE,
    loaded::lagging_processes,
    secrets::{Peer, SecretError},
};
use photon_join_proto::v1::{
    GetChangesRequest, GetChangesResponse,
    secret_changes_server::{SecretChanges, SecretChangesServer},
};
use photon_runtime::{errors::chain, next_tick, pki::sha256_hex};
use tokio::{sync::Notify, time::sleep};
use tonic::{Request, Response, Status};

use super::{
    link::{Answer, Link, Query, Report, identify},
    progress::{NodeView, Presence},
};
use crate::JoinConfig;

const IDLE_INTERVAL: Duration = Duration::from_secs(3);
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// A node counts as switched off after this long without an answer, and after this many calls.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const FAILED_CALLS_MIN: u32 = 5;
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// This node, as other nodes see it. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct LocalNode {
    pub(super) store: CredentialStore,
    key_sha256: String,
    report: Arc<Mutex<Report>>,
    wake: Arc<Notify>,
}

impl LocalNode {
    pub(crate) fn service(&self) -> SecretChangesServer<Self> {
        SecretChangesServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits for the next round.
    pub(super) async fn pause(&self, is_busy: bool) {
        if is_busy {
            return sleep(BUSY_INTERVAL).await;
        }
        tokio::select! {
            () = next_tick(IDLE_INTERVAL) => {}
            () = self.wake.notified() => sleep(BUSY_INTERVAL).await,
        }
    }

    pub(super) fn answer(&self, request: &GetChangesRequest) -> Result<Answer, Status> {
        // The list is read last, so it lacks every node that was removed before these changes were made.
        let ledger = self.store.ledger();
        let peers = self.store.peers();
        let caller = identify(request, &self.key_sha256, &peers);
        let caller = caller.ok_or_else(|| Status::permission_denied("it does not know this node"))?;
        let ledger = ledger.map_err(|error| Status::failed_precondition(chain(&error).to_string()))?;
        let query: Query = serde_json::from_str(&request.query)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let versions = ledger.versions();
        if caller.voter && query.versions.iter().any(|(id, version)| versions.get(id) < Some(version)) {
            self.wake();
        }
        let changes = ledger.newer_than(&query.versions);
        let changes = if caller.voter && query.is_voter { changes } else { changes.for_worker() };
        let peers = (peers.version > query.peers_version).then_some(peers);
        Ok(Answer { peers, changes, report: self.report.lock().clone() })
    }
}

#[tonic::async_trait]
impl SecretChanges for LocalNode {
    async fn get_changes(
        &self,
        request: Request<GetChangesRequest>,
    ) -> Result<Response<GetChangesResponse>, Status> {
        let answer = serde_json::to_string(&self.answer(request.get_ref())?);
        let answer = answer.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(GetChangesResponse { answer }))
    }
}

/// What this node knows of another.
#[derive(Debug)]
struct Contact {
    peer: Peer,
    link: Option<Link>,
    report: Option<Report>,
    /// When the calls began to fail, and how many have.
    silence: Option<(Instant, u32)>,
}

impl Contact {
    async fn ask(&mut self, store: &CredentialStore, query: &Query) -> Option<(Peer, Answer)> {
        let mut link = self.link.take().or_else(|| Link::new(store, &self.peer).ok())?;
        let Some(answer) = link.ask(query).await else {
            self.silence.get_or_insert_with(|| (Instant::now(), 0)).1 += 1;
            return None;
        };
        self.link = Some(link);
        self.silence = None;
        self.report = Some(answer.report.clone());
        Some((self.peer.clone(), answer))
    }

    fn view(&self) -> NodeView {
        let presence = match self.silence {
            Some((since, calls)) if since.elapsed() >= SILENCE_MAX && calls >= FAILED_CALLS_MIN => {
                Presence::Absent
            }
            None if self.report.is_some() => Presence::Answering,
            _ => Presence::Silent,
        };
        let report = self.report.clone().unwrap_or_default();
        NodeView { name: self.peer.name.clone(), is_voter: self.peer.voter, presence, report }
    }
}

/// This node's connections to the others.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) local: LocalNode,
    name: String,
    config_dir: PathBuf,
    contacts: Vec<Contact>,
}

impl Exchange {
    pub(crate) fn new(config: &JoinConfig) -> Result<Self, CredentialError> {
        let store = CredentialStore::new(&config.credentials);
        let is_standalone = config.name.is_empty();
        let key_sha256 = if is_standalone { String::new() } else { sha256_hex(&store.node_public_key()?) };
        Ok(Self {
            local: LocalNode { store, key_sha256, report: Arc::default(), wake: Arc::default() },
            name: if is_standalone { STANDALONE_NODE.to_owned() } else { config.name.clone() },
            config_dir: config.config_dir.clone(),
            contacts: Vec::new(),
        })
    }

    /// Keeps a worker's secrets current, and never returns.
    pub(crate) async fn follow(mut self) {
        loop {
            self.round().await;
            let is_busy = self.local.report.lock().obstacle.is_some();
            self.local.pause(is_busy).await;
        }
    }

    /// Catches up, and finds out what this node's processes have loaded.
    pub(super) async fn round(&mut self) {
        let mut obstacle = self.catch_up().await.err().map(|error| chain(&error).to_string());
        let applied = self.local.store.ledger().unwrap_or_default().applied_versions();
        if applied != self.local.report.lock().loaded {
            let lagging = lagging_processes(&self.config_dir).await;
            if lagging.is_empty() {
                self.local.report.lock().loaded = applied;
            } else {
                obstacle
                    .get_or_insert_with(|| format!("the new files are not loaded by {}", lagging.join(", ")));
            }
        }
        self.local.report.lock().obstacle = obstacle;
    }

    /// Fetches the voters' changes, and applies them. A voter also calls the workers that may be behind.
    pub(crate) async fn catch_up(&mut self) -> Result<(), SecretError> {
        let peers_version = self.update_contacts();
        let store = &self.local.store;
        let is_voter = store.is_voter();
        let query = Query { peers_version, versions: store.ledger()?.complete_versions(is_voter), is_voter };
        let is_needed = |contact: &&mut Contact| {
            let is_current = contact.report.as_ref().is_some_and(|report| report.loaded == query.versions);
            contact.peer.voter || (is_voter && !is_current)
        };
        let calls = self.contacts.iter_mut().filter(is_needed).map(|contact| contact.ask(store, &query));
        let answers = join_all(calls).await;
        store_answers(store, answers.into_iter().flatten().collect())?;
        self.update_contacts();
        let store = &self.local.store;
        let ledger = store.ledger()?;
        if ledger.applied_versions() != ledger.versions() {
            store.lock_ledger()?.apply()?;
        }
        Ok(())
    }

    /// Returns all nodes, as of the last round. Only a voter has the workers' reports.
    pub(super) fn views(&self) -> Vec<NodeView> {
        let report = self.local.report.lock().clone();
        let own = NodeView { name: self.name.clone(), is_voter: true, presence: Presence::Answering, report };
        self.contacts.iter().map(Contact::view).chain([own]).collect()
    }

    /// Follows the stored list of nodes, and returns its version.
    fn update_contacts(&mut self) -> u64 {
        let peers = self.local.store.peers();
        self.contacts.retain(|contact| peers.nodes.contains(&contact.peer));
        for peer in peers.nodes.into_iter().filter(|peer| peer.key_sha256 != self.local.key_sha256) {
            if self.contacts.iter().all(|contact| contact.peer != peer) {
                self.contacts.push(Contact { peer, link: None, report: None, silence: None });
            }
        }
        peers.version
    }
}

/// Stores the newest list of nodes, and then the changes of those that it still has as voters.
pub(super) fn store_answers(
    store: &CredentialStore,
    mut answers: Vec<(Peer, Answer)>,
) -> Result<(), SecretError> {
    answers.retain(|(sender, _)| sender.voter);
    for peers in answers.iter().filter_map(|(_, answer)| answer.peers.as_ref()) {
        store.update_peers(peers, None)?;
    }
    for (sender, answer) in answers {
        if !answer.changes.is_empty() && store.peers().find(&sender.key_sha256).is_some() {
            store.lock_ledger()?.merge(answer.changes)?;
        }
    }
    Ok(())
}
