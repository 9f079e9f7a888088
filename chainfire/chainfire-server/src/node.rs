//! One node of a ChainFire cluster: its data directory, store and member attributes.

use std::{
    ops::Deref,
    sync::{Arc, atomic::AtomicI64},
    time::Duration,
};

use chainfire_store::{
    Store,
    internal::{Caller, MemberAttributes, command::Request},
};
use flaredb_node::{Admission, Host, Hosted, Identity, OpenError, Settings, reads};
use flaredb_raft::{Connector, Leadership};
use parking_lot::Mutex;
use photon_runtime::client::Endpoint;
use photon_runtime::{Context, Tasks};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::{
    commands::{StoreCommands, command},
    config::{Config, RequestLimits},
    lease_expiry::LeaseExpiry,
    revision_cache::RecentRevisions,
    tokens::Tokens,
};

/// The single region that holds all keys.
pub(crate) const REGION: u64 = 1;
/// Maximum number of concurrent password hash operations, which are CPU-heavy.
const PASSWORDS_MAX: u32 = 16;
/// Maximum number of concurrent snapshot saves. Each uses a thread and some memory.
pub(crate) const SNAPSHOTS_MAX: u32 = 2;
/// The connect timeout for peers, and the keep-alive interval and timeout.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between attempts to publish this node's member attributes.
const PUBLISH_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a running node.
#[derive(Debug)]
pub(crate) struct Node {
    /// The open data directory.
    pub(crate) host: Host,
    /// The local replica and its Raft group.
    pub(crate) hosted: Arc<Hosted>,
    /// The replica's key-value store.
    pub(crate) store: Store,
    /// The newest revisions, for watches.
    pub(crate) recent: RecentRevisions,
    /// Signalled on every store change.
    pub(crate) changes: watch::Sender<()>,
    /// The highest revision sent in a response. After a forwarded write, it may be ahead of the local
    /// replica.
    pub(crate) reported_revision: AtomicI64,
    /// The current leader and term.
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Whether this node is in contact with a leader.
    pub(crate) has_leader: watch::Sender<bool>,
    /// The node's name in the member list.
    pub(crate) name: String,
    /// Derived from the cluster's name.
    pub(crate) cluster_id: u64,
    /// The advertised client URLs.
    pub(crate) client_urls: Vec<String>,
    /// Opens connections to peers.
    pub(crate) connector: Peers,
    /// Whether peer connections use TLS.
    pub(crate) is_secure: bool,
    /// Spawns background tasks.
    pub(crate) tasks: Tasks,
    /// Renews and expires leases while this node is the leader.
    pub(crate) lease_expiry: LeaseExpiry,
    /// Size limits for client requests.
    pub(crate) requests: RequestLimits,
    /// Issues and validates auth tokens.
    pub(crate) tokens: Tokens,
    /// Limits concurrent password hashing.
    pub(crate) passwords: Admission,
    /// Bounds the open watches.
    pub(crate) watches: Admission,
    /// Interval between watch progress notifications.
    pub(crate) watch_progress: Duration,
    /// Limits concurrent snapshot saves.
    pub(crate) snapshots: Admission,
    /// Cancelled on shutdown to end watches.
    pub(crate) stop: CancellationToken,
}

/// Opens gRPC channels to other nodes.
pub(crate) struct Peers {
    dial: Box<Dial>,
    /// The last known leader's endpoint and the channel shared by all forwarded requests.
    leader: Mutex<Option<(String, Channel)>>,
}

type Dial = dyn Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync;

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Peers")
    }
}

impl Peers {
    fn new(dial: impl Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync + 'static) -> Self {
        Self { dial: Box::new(dial), leader: Mutex::default() }
    }

    /// Returns a channel that connects on first use.
    pub(crate) fn channel(&self, endpoint: &str) -> Result<Channel, tonic::transport::Error> {
        let endpoint = (self.dial)(endpoint)?.connect_timeout(PEER_TIMEOUT);
        Ok(endpoint.keep_alive(PEER_TIMEOUT, PEER_TIMEOUT).connect_lazy())
    }

    /// Returns the cached channel to the leader, replacing it if the endpoint changed.
    pub(crate) fn leader(&self, endpoint: &str) -> Result<Channel, tonic::transport::Error> {
        let mut cached = self.leader.lock();
        if let Some((_, channel)) = cached.as_ref().filter(|(cached_endpoint, _)| cached_endpoint == endpoint)
        {
            return Ok(channel.clone());
        }
        let channel = self.channel(endpoint)?;
        *cached = Some((endpoint.to_owned(), channel.clone()));
        Ok(channel)
    }
}

impl Deref for Node {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl Node {
    /// Opens the data directory and starts Raft. Fails without modifying the data if it belongs to another
    /// node or cluster.
    pub(crate) async fn open(
        config: &Config,
        name: String,
        client_urls: Vec<String>,
        context: &Context,
    ) -> Result<Self, OpenError> {
        let dial = || flaredb_node::dial(context.tls.as_ref());
        let host = Host::open(settings(config, Connector::new(dial()))).await?;
        let mut opened_store = None;
        let commands = |engine: &flaredb_engine::Engine, id| {
            let store = Store::open(engine, id)?;
            opened_store = Some(store.clone());
            Ok::<_, flaredb_engine::EngineError>(StoreCommands(store))
        };
        let hosted = host.region(REGION, config.storage.write_limits(), commands).await?;
        let store = opened_store.ok_or_else(|| OpenError::Engine("the store was not opened".into()))?;
        let changes = watch::Sender::new(());
        let notifier = changes.clone();
        store.set_listener(Box::new(move || notifier.send_replace(())));
        Ok(Self {
            host,
            leadership: hosted.group.watch_leadership(),
            has_leader: watch::Sender::new(true),
            hosted: Arc::new(hosted),
            recent: RecentRevisions::new(store.clone()),
            store,
            changes,
            reported_revision: AtomicI64::default(),
            cluster_id: cluster_id(&config.cluster.id),
            name,
            client_urls,
            connector: Peers::new(dial()),
            is_secure: context.tls.is_some(),
            tasks: context.tasks.clone(),
            lease_expiry: LeaseExpiry::new(),
            requests: config.client.request_limits(),
            tokens: Tokens::new(config.client.token_lifetime()),
            passwords: Admission::new("passwords", PASSWORDS_MAX),
            watches: Admission::new("watches", config.storage.watches_max),
            watch_progress: config.client.watch_progress(),
            snapshots: Admission::new("snapshots", SNAPSHOTS_MAX),
            stop: context.shutdown.draining().child_token(),
        })
    }

    /// Whether this node believes that it is the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.hosted.group.leads()
    }

    /// This node's name and client URLs.
    pub(crate) fn attributes(&self) -> MemberAttributes {
        MemberAttributes {
            id: self.identity.node_id,
            name: self.name.clone(),
            client_urls: self.client_urls.clone(),
        }
    }

    /// Proposes this node's attributes until they appear in the store.
    pub(crate) async fn publish_attributes(self: Arc<Self>) {
        let attributes = self.attributes();
        loop {
            match reads::lookup_now(|| self.store.members()) {
                Ok(members) if members.contains(&attributes) => return,
                Ok(_) => self.propose_attributes(&attributes).await,
                Err(error) => tracing::debug!(%error, "the members cannot be read yet"),
            }
            tokio::time::sleep(PUBLISH_RETRY_INTERVAL).await;
        }
    }

    async fn propose_attributes(&self, attributes: &MemberAttributes) {
        // A newly added node must wait until it sees itself in the membership.
        if !self.hosted.group.status().members.iter().any(|member| member.id == attributes.id) {
            return;
        }
        let command = command(Caller::default(), Request::Member(attributes.clone()));
        let bytes = command.encoded_len();
        let encode = || command.encode_to_vec().into();
        if let Err(error) = self.hosted.proposals.propose_anywhere(false, bytes, encode).await {
            tracing::debug!(%error, "failed to publish this node's client URLs; retrying");
        }
    }
}

fn settings(config: &Config, connector: Connector) -> Settings {
    Settings {
        identity: Identity {
            service: "chainfire",
            node_id: config.node.id,
            cluster: config.cluster.id.clone(),
        },
        data_dir: config.node.data_dir.clone(),
        memory_bytes: config.storage.memory_bytes,
        log_cache_bytes: config.storage.log_cache_bytes(),
        space_low_bytes: config.storage.space_low_bytes,
        checkpoint_interval: Duration::from_millis(config.storage.checkpoint_interval_ms),
        log_entries_kept: config.storage.log_entries_kept,
        log_bytes_kept: config.storage.log_bytes_kept,
        timing: config.raft.timing(config.server.request_timeout()),
        connector,
    }
}

/// Hashes the cluster name, so that all nodes derive the same ID and other clusters are unlikely to.
fn cluster_id(name: &str) -> u64 {
    let hash = Sha256::digest(name);
    hash.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
