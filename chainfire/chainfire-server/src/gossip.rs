//! Runs gossip for both the server and the agent: the driver, its keys, and the times of member state
//! changes.

mod config;
mod keys;
mod service;
mod transitions;

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use chainfire_gossip::{
    Config, ConfigError as TimingError, Event, Handle, Identity, Metadata, MetadataError, Metrics, Node,
    NodeId, Sockets, Start,
};
use parking_lot::{RwLock, RwLockReadGuard};
use photon_runtime::{Condition, ConfigError, Context, config::check_address, moves::Voters};
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};

pub use self::config::GossipConfig;
pub(crate) use self::{
    keys::{KEY_BYTES, KeyFileError, decode, encode, random},
    service::Service,
};
use self::{
    keys::{KeyFile, Keys},
    transitions::Transitions,
};

/// Maximum gRPC request size. The largest request holds one key.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 10;
/// Capacity of the failure detector's event queue.
const EVENTS_MAX: usize = 1_024;

/// This process's gossip node.
#[derive(Debug)]
pub(crate) struct Gossip {
    /// The node's gossip name.
    pub(crate) name: String,
    metadata: Metadata,
    handle: Handle,
    keys: Keys,
    transitions: RwLock<Transitions>,
    started_ms: u64,
}

/// An error from starting gossip.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The host name cannot be read.
    #[error("the node's name cannot be read; set gossip.name")]
    Hostname(#[source] std::io::Error),
    #[error("gossip.listen: {address} cannot be bound")]
    Bind {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// The keys cannot be read.
    #[error("gossip.key_file")]
    Keys(#[from] KeyFileError),
    /// The node's metadata is invalid or too large.
    #[error("[gossip]")]
    Metadata(#[from] MetadataError),
    /// The advertised address or the timings are invalid.
    #[error("[gossip]")]
    Timing(#[from] TimingError),
    #[error("the system's random number generator failed")]
    Entropy(#[source] std::io::Error),
}

impl Gossip {
    /// Binds the port and runs gossip until shutdown. Also returns the event receiver for the failure
    /// detector. On error, no task has been started.
    pub(crate) async fn start(
        config: &GossipConfig,
        listen: SocketAddr,
        service: &str,
        context: &Context,
    ) -> Result<(Arc<Self>, mpsc::Receiver<Event>), StartError> {
        let bind_error = |source| StartError::Bind { address: listen, source };
        let sockets = Sockets::bind(listen).await.map_err(bind_error)?;
        let local_addr = sockets.addr().map_err(bind_error)?;
        let address = config.advertised(local_addr);
        let name = config.name()?;
        let metadata = config.metadata(&name, service, address, context.grpc)?;
        let file = KeyFile::load(&config.key_file)?;
        let started_ms = now_ms();
        let start = Start {
            config: Config::default(),
            identity: Identity::new(node_id_for_name(&name), address, started_ms),
            metadata: metadata.clone(),
            seeds: config.join.clone(),
            keyring: file.keyring(),
            entropy: random().map_err(StartError::Entropy)?,
        };
        let metrics = Metrics::default();
        let (node, handle, events) = Node::new(sockets, start, metrics.clone())?;
        context.metrics.register(|registry| metrics.register(registry));
        context.tasks.spawn_critical("gossip", node.run(context.tasks.shutdown()));
        tracing::info!(name, %address, id = %node_id_for_name(&name), "gossip started");
        context.spawn_watcher(
            "gossip seeds",
            follow_seeds(handle.clone(), config.join.clone(), context.moves()),
        );
        let keys = Keys::new(file, handle.clone());
        let gossip =
            Arc::new(Self { name, metadata, handle, keys, transitions: RwLock::default(), started_ms });
        let follower = Arc::clone(&gossip);
        context.spawn_watcher("gossip keys", async move { follower.keys.follow().await });
        let (event_tx, event_rx) = mpsc::channel(EVENTS_MAX);
        let condition = context.health.condition("gossip");
        condition.ok_with("no other nodes discovered yet");
        context.tasks.spawn("gossip events", Arc::clone(&gossip).forward_events(events, event_tx, condition));
        Ok((gossip, event_rx))
    }

    /// A snapshot of the current members.
    pub(crate) fn members(&self) -> chainfire_gossip::Members {
        Arc::clone(&self.handle.members().borrow())
    }

    /// Logs each event, updates the health condition and forwards the event to `event_tx`.
    async fn forward_events(
        self: Arc<Self>,
        mut events: mpsc::Receiver<Event>,
        event_tx: mpsc::Sender<Event>,
        condition: Condition,
    ) {
        while let Some(event) = events.recv().await {
            let members = self.members();
            self.transitions.write().observe(&members, now_ms());
            let alive = members.iter().filter(|member| member.is_active()).count();
            condition.ok_with(format!("{alive} of {} other nodes are alive", members.len()));
            self.log(event);
            // The receiver is closed if there is no failure detector.
            let _closed = event_tx.send(event).await;
        }
    }

    fn log(&self, event: Event) {
        let members = self.members();
        let member = members.iter().find(|member| member.identity.node == event.node());
        let name = member.and_then(|member| member.metadata.as_ref()).map(Metadata::name).unwrap_or_default();
        let node = event.node();
        match event {
            Event::Joined(identity) => tracing::info!(%node, address = %identity.addr, "a node joined"),
            Event::Returned(_) => tracing::info!(%node, name, "a node returned"),
            Event::FailedHint(_) => tracing::warn!(%node, name, "gossip reports that a node failed"),
            Event::Left(_) => tracing::info!(%node, name, "a node left"),
            Event::Suspected(_) => tracing::debug!(%node, name, "a node is suspected"),
            Event::Refuted(_) => tracing::debug!(%node, name, "a node refuted a suspicion"),
            Event::MetadataChanged(_) => tracing::debug!(%node, name, "a node's metadata changed"),
        }
    }

    fn transitions(&self) -> RwLockReadGuard<'_, Transitions> {
        self.transitions.read()
    }
}

/// Adds the new addresses of the configured seeds whenever voters have moved.
async fn follow_seeds(handle: Handle, configured: Vec<SocketAddr>, mut moves: watch::Receiver<Voters>) {
    loop {
        let mut seeds = configured.clone();
        for voter in &moves.borrow_and_update().voters {
            let moved = configured.iter().filter(|seed| voter.former_addresses.contains(&seed.ip()));
            seeds.extend(moved.map(|seed| SocketAddr::new(voter.address, seed.port())));
        }
        if handle.set_seeds(seeds).await.is_err() || moves.changed().await.is_err() {
            return;
        }
    }
}

/// Derives a node's gossip ID from its name, so that the ID does not depend on the host or address.
pub(crate) fn node_id_for_name(name: &str) -> NodeId {
    let hash = Sha256::new().chain_update(b"chainfire gossip node ").chain_update(name).finalize();
    NodeId(hash.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)))
}

/// Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// If gossip is enabled, checks that its address can be bound and its key file can be read.
pub(crate) fn preflight(config: &GossipConfig) -> Result<(), photon_runtime::StartError> {
    if let Some(listen) = config.listen {
        check_address("gossip.listen", listen)?;
        KeyFile::load(&config.key_file).map_err(StartError::from)?;
    }
    Ok(())
}

/// Validates the gossip settings.
pub(crate) fn check(config: &GossipConfig) -> Result<(), ConfigError> {
    match config.key_file == PathBuf::new() && config.listen.is_some() {
        true => Err(ConfigError::invalid(
            "gossip.key_file",
            "nothing",
            "a file created by `chainfire gossip keys generate`, the same on all nodes",
        )),
        false => config.check_advertised(),
    }
}
