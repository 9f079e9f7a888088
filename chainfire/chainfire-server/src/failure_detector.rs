//! The failure detector: the leader turns gossip's failure hints into verdicts. Nothing else writes verdicts.
//!
//! While this node is the leader, a [`FailureConfirmer`] receives the hints and probes the suspect several
//! times with a gRPC call, independently of gossip. Verdicts are proposed only locally, never forwarded, and
//! the registry is read again before each decision. Verdicts do not affect Raft membership.

mod metrics;
mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use chainfire_client::registry::{self, Catalog};
use chainfire_gossip::{
    Event, FailureConfirmer, LivenessProbe, Metadata, NodeId, Rules, Status, Step, Verdict,
};
use chainfire_proto::{
    etcdserverpb::{DeleteRangeRequest, PutRequest},
    v1::{IdentifyRequest, gossip_client::GossipClient},
};
use chainfire_store::internal::{Caller, Outcome, command::Request};
use photon_runtime::errors::chain;
use prost::Message as _;
use tokio::{sync::mpsc, task::JoinSet, time::Instant};
use tonic::transport::Channel;

pub(crate) use self::metrics::Metrics;
use self::records::{census, down, names};
use crate::{
    commands::{command, frees_space},
    gossip::{Gossip, node_id_for_name, now_ms},
    node::Node,
    status,
};

/// Maximum interval between registry reads. A proposal with an unknown outcome may have been committed.
const REGISTRY_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Age at which a verdict is deleted if its node is no longer known. Matches gossip's `forget_after`.
const VERDICT_RETENTION_MS: u64 = 3_600_000;

/// Confirms node failures and commits verdicts.
#[derive(Debug, Clone)]
pub(crate) struct FailureDetector {
    node: Arc<Node>,
    gossip: Arc<Gossip>,
    rules: Rules,
    metrics: Metrics,
    started_at: Instant,
}

/// The detector's state during one term as leader.
#[derive(Debug)]
struct Session {
    term: u64,
    confirmer: FailureConfirmer,
    probes: JoinSet<(LivenessProbe, bool)>,
    proposals: JoinSet<()>,
    /// Failed nodes whose withheld verdict has already been logged.
    withheld: BTreeSet<NodeId>,
    /// Forces a registry read even if no step is due.
    needs_refresh: bool,
    refreshed_at: Instant,
}

impl FailureDetector {
    pub(crate) fn new(node: Arc<Node>, gossip: Arc<Gossip>, metrics: Metrics) -> Self {
        Self { node, gossip, rules: Rules::default(), metrics, started_at: Instant::now() }
    }

    /// Runs until gossip stops. Acts only while this node is the leader.
    pub(crate) async fn run(self, mut events: mpsc::Receiver<Event>) {
        let mut leadership = self.node.leadership.clone();
        let mut session = None;
        loop {
            self.sync_session(&mut session);
            self.step_if_due(&mut session).await;
            let event = tokio::select! {
                event = events.recv() => match event {
                    Some(event) => Some(event),
                    None => return,
                },
                changed = leadership.changed() => match changed {
                    Ok(()) => None,
                    Err(_stopped) => return,
                },
                () = self.wait_for_work(&mut session) => None,
            };
            if let Some((session, event)) = session.as_mut().zip(event) {
                session.handle_event(self.now(), event);
            }
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Starts a session, seeded with gossip's failed members, when this node becomes leader. Drops it when
    /// leadership is lost.
    fn sync_session(&self, session: &mut Option<Session>) {
        let term = self.node.is_leader().then(|| self.node.leadership.borrow().term);
        if session.as_ref().map(|session| session.term) == term {
            return;
        }
        *session = term.map(|term| {
            let mut confirmer = FailureConfirmer::new(self.rules.clone());
            let members = self.gossip.members();
            let failed = members.iter().filter(|member| member.status == Status::Failed);
            failed.for_each(|member| confirmer.hint(self.now(), member.identity.node));
            Session {
                term,
                confirmer,
                probes: JoinSet::new(),
                proposals: JoinSet::new(),
                withheld: BTreeSet::new(),
                needs_refresh: true,
                refreshed_at: Instant::now(),
            }
        });
    }

    /// Waits for a probe or proposal to finish, or for the next timer.
    async fn wait_for_work(&self, session: &mut Option<Session>) {
        let Some(session) = session else { return std::future::pending().await };
        let wake_at = session.confirmer.step_at().map(|at| self.started_at + at);
        let wake = async {
            match wake_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Some(result) = session.probes.join_next() => match result {
                Ok((probe, true)) => session.confirmer.answered(self.started_at.elapsed(), probe),
                Ok((probe, false)) => session.confirmer.silent(self.started_at.elapsed(), probe),
                Err(error) => tracing::error!(%error, "could not probe a node"),
            },
            // Reread the registry so that a committed verdict is tracked, even if its node has already
            // recovered.
            Some(_proposed) = session.proposals.join_next() => session.needs_refresh = true,
            () = tokio::time::sleep_until(session.refreshed_at + REGISTRY_POLL_INTERVAL) => session.needs_refresh = true,
            () = wake => {}
        }
    }

    /// Reads the registry and runs the confirmer if a step or refresh is due.
    async fn step_if_due(&self, session: &mut Option<Session>) {
        let Some(session) = session else { return };
        let due = session.confirmer.step_at().is_some_and(|at| at <= self.now());
        if !due && !session.needs_refresh {
            return;
        }
        match self.read_registry().await {
            Ok(catalog) => self.execute_steps(session, &catalog),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "the registry cannot be read; failure detection is paused");
                tokio::time::sleep(self.rules.spacing).await;
            }
        }
    }

    fn execute_steps(&self, session: &mut Session, catalog: &Catalog) {
        session.needs_refresh = false;
        session.refreshed_at = Instant::now();
        let members = self.gossip.members();
        let gossip_names = members.iter().filter_map(|member| {
            member.metadata.as_ref().map(|metadata| (member.identity.node, metadata.name()))
        });
        let names = names(catalog, gossip_names);
        let addresses = members.iter().filter_map(|member| {
            let address = member.metadata.as_ref().map(Metadata::addresses)?.first()?;
            Some((member.identity.node, *address))
        });
        let addresses: BTreeMap<_, _> = addresses.collect();
        for step in session.confirmer.step(self.now(), &census(catalog), &down(catalog)) {
            match step {
                // Gossip's members exclude this node, which may have been marked down before it became leader.
                Step::Ask(probe) if probe.node == node_id_for_name(&self.gossip.name) => {
                    session.confirmer.answered(self.now(), probe);
                }
                Step::Ask(probe) => {
                    // A node without an advertised address cannot be probed, and is never marked down on
                    // gossip alone.
                    if let Some(address) = addresses.get(&probe.node) {
                        self.spawn_probe(session, probe, *address);
                    }
                }
                Step::Propose(node, verdict) => {
                    session.withheld.remove(&node);
                    // `Alive` and `Left` need a write only if there is a verdict to delete.
                    let needs_write =
                        |name: &&String| verdict == Verdict::Failed || catalog.verdict(name).is_some();
                    if let Some(name) = names.get(&node).filter(needs_write) {
                        self.propose(session, name, verdict);
                    }
                }
                Step::Withheld(node, service) => self.withhold(session, node, &service),
            }
        }
        let orphaned_verdicts = records::orphaned_verdicts(
            catalog,
            now_ms().saturating_sub(VERDICT_RETENTION_MS),
            &member_names(&members),
        );
        orphaned_verdicts.iter().for_each(|name| self.propose(session, name, Verdict::Left));
    }

    fn spawn_probe(&self, session: &mut Session, probe: LivenessProbe, address: std::net::SocketAddr) {
        self.metrics.probes.inc();
        let scheme = if self.node.is_secure { "https" } else { "http" };
        let timeout = self.rules.timeout;
        let url = format!("{scheme}://{address}");
        let channel = self.node.connector.channel(&url);
        session.probes.spawn(async move {
            let request =
                async { identify(channel?).await.map_err(Box::<dyn std::error::Error + Send + Sync>::from) };
            match tokio::time::timeout(timeout, request).await {
                Ok(Ok(id)) => (probe, id == probe.node.0),
                Ok(Err(error)) => {
                    tracing::debug!(url, %error, "a node did not respond to a probe");
                    (probe, false)
                }
                Err(_elapsed) => (probe, false),
            }
        });
    }

    fn withhold(&self, session: &mut Session, node: NodeId, service: &str) {
        self.metrics.withheld.inc();
        if session.withheld.insert(node) {
            tracing::warn!(%node, service, "a node is down and stays in the registry: removing it would deregister too much of a service");
        }
    }

    fn propose(&self, session: &mut Session, name: &str, verdict: Verdict) {
        let key = registry::Verdict::key_of(name).into();
        let request = match verdict {
            Verdict::Failed => {
                let judge = self.gossip.name.clone();
                let record = registry::Verdict { node: name.to_owned(), since_ms: now_ms(), judge };
                match serde_json::to_vec(&record) {
                    Ok(value) => {
                        Request::Put(PutRequest { key, value: value.into(), ..PutRequest::default() })
                    }
                    Err(error) => return tracing::error!(%error, name, "could not commit a failure verdict"),
                }
            }
            Verdict::Alive | Verdict::Left => {
                Request::DeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
            }
        };
        let node = Arc::clone(&self.node);
        let metrics = self.metrics.clone();
        let name = name.to_owned();
        session.proposals.spawn(async move {
            match commit(&node, request).await {
                Ok(()) => {
                    metrics.verdicts.inc();
                    tracing::warn!(node = name, ?verdict, "a verdict was committed");
                }
                // The confirmer proposes the verdict again while it still applies.
                Err(error) => tracing::warn!(node = name, ?verdict, %error, "a verdict was not committed"),
            }
        });
    }

    async fn read_registry(&self) -> Result<Catalog, records::ReadError> {
        // A read index ensures that no committed change is missed and that a deposed leader makes no
        // decisions.
        self.node.hosted.group.read_index().await?;
        let store = self.node.store.clone();
        let caller = caller(&self.node)?;
        let result = tokio::task::spawn_blocking(move || records::read(&store, &caller)).await;
        result.map_err(|_stopped| records::ReadError::Stopped)?
    }
}

impl Session {
    fn handle_event(&mut self, now: Duration, event: Event) {
        let node = event.node();
        match event {
            Event::FailedHint(_) => self.confirmer.hint(now, node),
            Event::Joined(_) | Event::Returned(_) => self.confirmer.returned(now, node),
            Event::Left(_) => self.confirmer.left(now, node),
            Event::Suspected(_) | Event::Refuted(_) | Event::MetadataChanged(_) => {}
        }
    }
}

/// The identity for ChainFire's own requests: root if authentication is enabled.
fn caller(node: &Node) -> Result<Caller, chainfire_store::StoreError> {
    let auth = node.store.auth()?;
    Ok(match auth.enabled() {
        true => Caller { user: "root".to_owned(), auth_revision: auth.revision() },
        false => Caller::default(),
    })
}

/// Returns the gossip ID of the node at the other end.
async fn identify(channel: Channel) -> Result<u64, tonic::Status> {
    Ok(GossipClient::new(channel).identify(IdentifyRequest {}).await?.into_inner().id)
}

/// Proposes locally, without forwarding, so that a deposed leader commits nothing.
async fn commit(node: &Node, request: Request) -> Result<(), tonic::Status> {
    let frees_space = frees_space(&request);
    let command = command(caller(node).map_err(status::unreadable)?, request);
    let bytes = command.encoded_len();
    let encode = || command.encode_to_vec().into();
    let outcome = node.hosted.proposals.propose(frees_space, bytes, encode).await;
    let outcome = Outcome::decode(outcome.map_err(status::not_proposed)?);
    status::outcome(outcome.map_err(|error| status::storage(&error))?).map(drop)
}

fn member_names(members: &[chainfire_gossip::Member]) -> BTreeSet<&str> {
    members.iter().filter_map(|member| member.metadata.as_ref()).map(Metadata::name).collect()
}
