//! Node configuration: identity, log location, peer transport and timing.
//!
//! Only settings that differ between deployments belong here. Fixed values are constants next to their use.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use photon_dial::Endpoint;

use crate::{
    fatal::FatalHook,
    metrics::Metrics,
    simulation::{Link, SimulatedDisk},
};

/// Everything that one process needs to host regions.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The cluster's ID. Peers with a different ID are rejected.
    pub cluster_id: String,
    /// This node's ID. It is never reused within the cluster: a replacement node gets a new one.
    pub id: u64,
    /// The directory for the log and partially received snapshots. It is created if missing and locked while
    /// open.
    pub dir: PathBuf,
    /// Connects to peers, whose addresses come from the membership.
    pub connector: Connector,
    /// Election and request timing.
    pub timing: Timing,
    /// Log size limits.
    pub log: LogConfig,
    /// When state machines are flushed and the log is purged.
    pub checkpoint: CheckpointConfig,
    /// Called after a disk failure. The default aborts the process.
    pub fatal: FatalHook,
    /// The node's metrics. Register them once.
    pub metrics: Metrics,
    /// The disk of a simulated node, or `None` to use the real disk.
    pub simulated: Option<Arc<dyn SimulatedDisk>>,
}

impl NodeConfig {
    /// Creates a configuration with default timing and sizes, which uses plain HTTP to peers and aborts on
    /// disk errors.
    pub fn new(cluster_id: impl Into<String>, id: u64, dir: impl Into<PathBuf>) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            id,
            dir: dir.into(),
            connector: Connector::plain(),
            timing: Timing::default(),
            log: LogConfig::default(),
            checkpoint: CheckpointConfig::default(),
            fatal: FatalHook::abort(),
            metrics: Metrics::default(),
            simulated: None,
        }
    }
}

/// Timing of elections and requests.
///
/// A follower stands for election between `election_max + election_min` and twice `election_max` after its
/// leader's last message, because openraft waits for the leader's lease (`election_max`) to expire before it
/// starts the random delay. The defaults therefore fail over in 0.6 to 0.8 seconds, and a live leader is
/// suspected only after four consecutive heartbeats are lost.
///
/// Slow disks need no tuning: the deadlines of votes, appends and transfers grow with the measured sync
/// latency.
#[derive(Clone, Debug)]
pub struct Timing {
    /// Time between two heartbeats.
    pub heartbeat: Duration,
    /// The minimum random delay before an election, and the timeout for connecting to a peer.
    pub election_min: Duration,
    /// The maximum random delay before an election, and the duration of a leader's lease.
    pub election_max: Duration,
    /// A proposal without a response after this long is reported as indeterminate.
    pub propose_timeout: Duration,
    /// A read that found no leader or quorum for this long is reported as unavailable.
    pub read_timeout: Duration,
    /// An append stream is closed if the peer has not responded for this long.
    pub append_stall_timeout: Duration,
    /// The timeout for one snapshot chunk. The leader stops retaining the log for a catching-up peer that
    /// makes no progress for twice this long.
    pub snapshot_chunk_timeout: Duration,
    /// The snapshot installation timeout for peers of the first version, which report no progress. Newer
    /// peers have no time limit.
    pub snapshot_install_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(400),
            propose_timeout: Duration::from_secs(10),
            read_timeout: Duration::from_secs(5),
            append_stall_timeout: Duration::from_secs(2),
            snapshot_chunk_timeout: Duration::from_secs(10),
            snapshot_install_timeout: Duration::from_secs(600),
        }
    }
}

/// Size limits of the node's log.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// The size of one log file.
    pub segment_bytes: u64,
    /// The total size of the log files kept for reuse. Beyond it, old files are collected and regions are
    /// asked to purge. It must exceed the size left after a purge, or purges would be requested continuously.
    pub retained_bytes: u64,
    /// The size of the log files preallocated at the first start; 0 disables this. Syncing a recycled file
    /// costs half as much as syncing a growing one.
    pub prefill_bytes: u64,
    /// Bytes of recent entries of one region kept in memory for replication and apply.
    pub cache_bytes_max: usize,
    /// The maximum size of the entries retained after a purge. [`CheckpointConfig::entries_kept`] limits
    /// their number.
    pub kept_bytes: u64,
    /// The maximum number of open log files. The log approaches it only while it is retained for a peer that
    /// is catching up. At half the limit, the leader stops retaining it and sends that peer another snapshot.
    pub files_max: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 16 << 20,
            retained_bytes: 256 << 20,
            prefill_bytes: 32 << 20,
            cache_bytes_max: 64 << 20,
            kept_bytes: 192 << 20,
            files_max: 128,
        }
    }
}

/// When a region's state is flushed and its log purged.
#[derive(Clone, Debug)]
pub struct CheckpointConfig {
    /// The amount of new log that triggers a checkpoint.
    pub log_bytes: u64,
    /// The maximum time between checkpoints, if any entry was applied.
    pub interval: Duration,
    /// The number of entries retained after a purge, so that a briefly offline follower needs no snapshot.
    /// [`LogConfig::kept_bytes`] limits their total size.
    pub entries_kept: u64,
}

impl Default for CheckpointConfig {
    fn default() -> Self {
        Self { log_bytes: 64 << 20, interval: Duration::from_secs(60), entries_kept: 10_000 }
    }
}

type MakeEndpoint = dyn Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync;

type MakeLink = dyn Fn(&str) -> Arc<dyn Link> + Send + Sync;

/// Turns a member's endpoint string into a gRPC endpoint, optionally with TLS.
#[derive(Clone)]
pub struct Connector(Kind);

#[derive(Clone)]
enum Kind {
    Endpoints(Arc<MakeEndpoint>),
    Links(Arc<MakeLink>),
}

/// The gRPC endpoint or simulated link that a member's endpoint string resolves to.
pub(crate) enum PeerTarget {
    Endpoint(Box<Endpoint>),
    Link(Arc<dyn Link>),
}

impl Connector {
    /// Creates a connector with a custom endpoint factory, for example to use TLS.
    pub fn new(
        factory: impl Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync + 'static,
    ) -> Self {
        Self(Kind::Endpoints(Arc::new(factory)))
    }

    /// Creates a connector with a custom transport, as simulations use.
    pub fn links(factory: impl Fn(&str) -> Arc<dyn Link> + Send + Sync + 'static) -> Self {
        Self(Kind::Links(Arc::new(factory)))
    }

    /// Creates a plain HTTP connector that accepts both `host:port` and `http://host:port`.
    pub fn plain() -> Self {
        Self::new(|address| match address.contains("://") {
            true => Endpoint::new(address, None),
            false => Endpoint::new(&format!("http://{address}"), None),
        })
    }

    pub(crate) fn resolve(&self, address: &str) -> Result<PeerTarget, tonic::transport::Error> {
        match &self.0 {
            Kind::Endpoints(factory) => {
                factory(address).map(|endpoint| PeerTarget::Endpoint(Box::new(endpoint)))
            }
            Kind::Links(factory) => Ok(PeerTarget::Link(factory(address))),
        }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}
