//! ChainFire's client port and storage settings. Node identity, peers and Raft timing are in
//! [`flaredb_node::config`].

mod retention;

use std::{net::SocketAddr, time::Duration};

use chainfire_store::TXN_OPS_MAX;
pub use flaredb_node::config::{ClusterConfig, InitialMember, NodeConfig, RaftConfig};
use flaredb_node::{WriteLimits, audit::Schedule};
use flaredb_raft::COMMAND_BYTES_MAX;
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, OpenTls, ServerConfig, TlsConfig, TlsVersion,
};
use serde::{Deserialize, Serialize};

pub use self::retention::CompactionMode;
pub(crate) use self::retention::Retention;
use crate::gossip::{self, GossipConfig};

/// With less memory, the database would spend all its time flushing and compacting.
const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// With a lower limit, the leader's batched lease commands would not fit.
const REQUEST_BYTES_MIN: usize = 64 << 10;
/// Matches etcd. More frequent notifications would be a significant load.
const WATCH_PROGRESS_MS_MIN: usize = 100;
/// A day.
const WATCH_PROGRESS_MS_MAX: usize = 86_400_000;
/// A request that exceeds the limit by up to this much is still decoded, so that it gets etcd's "too large"
/// error.
const EXCESS_BYTES: usize = 512 << 10;

/// The whole configuration of a `chainfire serve` process.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The peer listen address and request limits.
    pub server: ServerConfig,
    /// The node's certificate.
    pub tls: TlsConfig,
    /// Tokens and certificates trusted on the peer port.
    pub auth: AuthConfig,
    /// Logging settings.
    pub log: LogConfig,
    /// The node's identity. `node.endpoint` is etcd's peer URL.
    pub node: NodeConfig,
    /// The etcd client port.
    pub client: ClientConfig,
    /// The cluster that the node belongs to.
    pub cluster: ClusterConfig,
    /// Storage limits.
    pub storage: StorageConfig,
    /// Raft timing.
    pub raft: RaftConfig,
    /// Optional gossip, by which the cluster discovers which nodes are alive.
    pub gossip: GossipConfig,
}

/// Settings of the etcd client port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientConfig {
    /// The listen address.
    pub listen: SocketAddr,
    /// The TLS mode: `mutual` requires a client certificate from the cloud's CA, `server` accepts any client
    /// over TLS, and `off` accepts any client in plaintext. Authorization is left to etcd's users and roles.
    pub tls: OpenTls,
    /// The minimum TLS version. etcd's client 3.5.0 to 3.5.7 supports at most TLS 1.2.
    pub tls_min_version: TlsVersion,
    /// The client URLs advertised in the member list. If empty, derived from `client.listen`.
    pub urls: Vec<String>,
    /// Maximum request size, at most 16 MiB and at most `storage.proposals_bytes_max`. The default fits the
    /// metadata store's largest batch, which etcd's default of 1.5 MiB does not.
    ///
    /// A watch without fragmentation delivers a transaction in one message. Lower this limit if watching
    /// clients use gRPC's default maximum of 4 MiB.
    pub request_bytes_max: usize,
    /// Maximum number of compares or operations in each list of a transaction, at most 2,048. The default
    /// fits the metadata store's largest batch, which etcd's default of 128 does not.
    pub txn_ops_max: usize,
    /// How long an auth token stays valid after it was issued or last used on this node.
    pub token_ttl_s: u32,
    /// Interval between progress notifications on an idle watch that requested them, from 100 ms to one day.
    pub watch_progress_interval_ms: u64,
}

/// Size limits for client requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestLimits {
    /// Maximum size of the encoded command.
    pub(crate) bytes_max: usize,
    /// Maximum number of compares or operations in each list of a transaction.
    pub(crate) txn_ops_max: usize,
}

impl RequestLimits {
    /// The largest gRPC message that is decoded.
    pub(crate) fn message_bytes_max(self) -> usize {
        self.bytes_max + EXCESS_BYTES
    }
}

/// Storage limits and retention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// Memory for caches and unflushed writes. The process uses about 100 MiB more, plus memory for in-flight
    /// requests.
    pub memory_bytes: u64,
    /// Maximum number of in-flight writes. Further writes wait.
    pub proposals_max: u32,
    /// How long a write waits for a slot before it is rejected with "too many requests".
    pub proposal_wait_ms: u64,
    /// Maximum total size of in-flight and waiting writes. Further writes are rejected immediately.
    pub proposals_bytes_max: u64,
    /// Maximum number of open watches. Further watches are cancelled on creation.
    pub watches_max: u32,
    /// Free disk space below which new writes are rejected, so that in-flight writes and Raft votes can
    /// always be stored. A reserve file of the same size protects space from other processes. 0 disables the
    /// reserve.
    pub space_low_bytes: u64,
    /// Interval between audits, in which the leader has the replicas compare part of their data.
    pub audit_interval_ms: u64,
    /// Bytes of rows compared per audit. The next audit continues from there.
    pub audit_bytes_max: u64,
    /// Maximum interval between state flushes, after which the log can be truncated.
    pub checkpoint_interval_ms: u64,
    /// Number of log entries retained after a checkpoint for lagging followers. A follower that is further
    /// behind gets a snapshot.
    pub log_entries_kept: u64,
    /// Maximum total size of the retained log entries.
    pub log_bytes_kept: u64,
    /// How the leader compacts history: `periodic` (by age) or `revision` (by number of revisions).
    pub auto_compaction_mode: CompactionMode,
    /// Minimum history to retain: a duration such as `10m` or `24h` (a bare number means hours), or a number
    /// of revisions. `0` retains everything until a client compacts. The leader's value applies.
    #[serde(deserialize_with = "retention::text")]
    pub auto_compaction_retention: String,
}

impl Default for Config {
    fn default() -> Self {
        // openraft logs every election step and missed heartbeat. The Raft host already logs leader changes
        // and unreachable peers.
        let log = LogConfig { filter: "info,openraft=error".to_owned(), ..LogConfig::default() };
        Self {
            server: ServerConfig::default(),
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log,
            node: NodeConfig::default(),
            client: ClientConfig::default(),
            cluster: ClusterConfig::default(),
            storage: StorageConfig::default(),
            raft: RaftConfig::default(),
            gossip: GossipConfig::default(),
        }
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 2379)),
            tls: OpenTls::default(),
            tls_min_version: TlsVersion::default(),
            urls: Vec::new(),
            request_bytes_max: 12 << 20,
            txn_ops_max: TXN_OPS_MAX,
            token_ttl_s: 300,
            watch_progress_interval_ms: 600_000,
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            memory_bytes: 96 << 20,
            proposals_max: 4_096,
            proposal_wait_ms: 100,
            proposals_bytes_max: 64 << 20,
            watches_max: 65_536,
            space_low_bytes: 64 << 20,
            audit_interval_ms: 180_000,
            audit_bytes_max: 256 << 20,
            checkpoint_interval_ms: 60_000,
            log_entries_kept: 10_000,
            log_bytes_kept: 192 << 20,
            auto_compaction_mode: CompactionMode::default(),
            auto_compaction_retention: "0".to_owned(),
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl StorageConfig {
    /// The part of the memory that holds the newest entries of the log, for peers and for `apply`.
    pub(crate) fn log_cache_bytes(&self) -> u64 {
        self.memory_bytes / 10
    }

    /// The interval and size of replica audits.
    pub(crate) fn audits(&self) -> Schedule {
        Schedule { every: Duration::from_millis(self.audit_interval_ms), bytes_max: self.audit_bytes_max }
    }

    pub(crate) fn write_limits(&self) -> WriteLimits {
        WriteLimits {
            proposals_max: self.proposals_max,
            proposal_wait: Duration::from_millis(self.proposal_wait_ms),
            proposals_bytes_max: self.proposals_bytes_max,
        }
    }
}

impl ClientConfig {
    /// The client URLs to advertise when the port is bound to `address`.
    pub(crate) fn urls_at(&self, address: SocketAddr) -> Vec<String> {
        let scheme = if self.tls == OpenTls::Off { "http" } else { "https" };
        match self.urls.is_empty() {
            true => vec![format!("{scheme}://{address}")],
            false => self.urls.clone(),
        }
    }

    pub(crate) fn request_limits(&self) -> RequestLimits {
        RequestLimits { bytes_max: self.request_bytes_max, txn_ops_max: self.txn_ops_max }
    }

    pub(crate) fn watch_progress(&self) -> Duration {
        Duration::from_millis(self.watch_progress_interval_ms)
    }

    pub(crate) fn token_lifetime(&self) -> Duration {
        Duration::from_secs(self.token_ttl_s.into())
    }
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns the first invalid field, with its value and the accepted values.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.node.check(&self.cluster)?;
        self.check_storage()?;
        self.check_client()?;
        gossip::check(&self.gossip)?;
        self.raft.check()
    }

    fn check_client(&self) -> Result<(), ConfigError> {
        let client = &self.client;
        if client.tls != OpenTls::Off && self.tls.cert.is_none() {
            let accepted = "off, or a certificate under [tls]";
            return Err(ConfigError::invalid("client.tls", format!("{:?}", client.tls), accepted));
        }
        if client.urls.is_empty() && client.listen.ip().is_unspecified() {
            let accepted = "the URLs that clients use, because client.listen is a wildcard address";
            return Err(ConfigError::invalid("client.urls", "nothing", accepted));
        }
        self.check_requests()
    }

    fn check_requests(&self) -> Result<(), ConfigError> {
        let client = &self.client;
        let proposals_bytes = usize::try_from(self.storage.proposals_bytes_max).unwrap_or(usize::MAX);
        let request_bytes = proposals_bytes.min(COMMAND_BYTES_MAX);
        let token_ttl_s = usize::try_from(client.token_ttl_s).unwrap_or(usize::MAX);
        let progress_ms = usize::try_from(client.watch_progress_interval_ms).unwrap_or(usize::MAX);
        let limits = [
            ("client.request_bytes_max", client.request_bytes_max, REQUEST_BYTES_MIN, request_bytes),
            ("client.txn_ops_max", client.txn_ops_max, 1, TXN_OPS_MAX),
            ("client.token_ttl_s", token_ttl_s, 1, usize::MAX),
            ("client.watch_progress_interval_ms", progress_ms, WATCH_PROGRESS_MS_MIN, WATCH_PROGRESS_MS_MAX),
        ];
        let is_out_of_range = |&(_, value, min, max): &(_, usize, _, _)| !(min..=max).contains(&value);
        match limits.into_iter().find(is_out_of_range) {
            Some((field, value, min, max)) => {
                Err(ConfigError::invalid(field, value.to_string(), format!("{min} to {max}")))
            }
            None => Ok(()),
        }
    }

    fn check_storage(&self) -> Result<(), ConfigError> {
        let storage = &self.storage;
        storage.check_retention()?;
        let counts = [
            ("storage.proposals_max", u64::from(storage.proposals_max)),
            ("storage.proposals_bytes_max", storage.proposals_bytes_max),
            ("storage.watches_max", u64::from(storage.watches_max)),
            ("storage.audit_interval_ms", storage.audit_interval_ms),
            ("storage.audit_bytes_max", storage.audit_bytes_max),
            ("storage.checkpoint_interval_ms", storage.checkpoint_interval_ms),
        ];
        if let Some((field, _)) = counts.into_iter().find(|&(_, count)| count == 0) {
            return Err(ConfigError::invalid(field, "0", "at least 1"));
        }
        if storage.memory_bytes < MEMORY_BYTES_MIN {
            let accepted = format!("at least {MEMORY_BYTES_MIN}");
            return Err(ConfigError::invalid(
                "storage.memory_bytes",
                storage.memory_bytes.to_string(),
                accepted,
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut Config);

    #[test]
    fn out_of_range_request_limits_are_rejected() {
        assert_eq!(Config::default().check_requests().map_err(|error| error.to_string()), Ok(()));
        let cases: [(&str, Change); 7] = [
            ("client.request_bytes_max", |config| config.client.request_bytes_max = 1_000),
            ("client.request_bytes_max", |config| config.client.request_bytes_max = 17 << 20),
            ("client.request_bytes_max", |config| config.storage.proposals_bytes_max = 1 << 20),
            ("client.txn_ops_max", |config| config.client.txn_ops_max = 0),
            ("client.txn_ops_max", |config| config.client.txn_ops_max = TXN_OPS_MAX + 1),
            ("client.token_ttl_s", |config| config.client.token_ttl_s = 0),
            ("client.watch_progress_interval_ms", |config| config.client.watch_progress_interval_ms = 99),
        ];
        for (field, change) in cases {
            let mut config = Config::default();
            change(&mut config);
            let error = config.check_requests().unwrap_err().to_string();
            assert!(error.contains(field), "{error}");
        }
    }

    #[test]
    fn every_setting_is_in_the_reference() {
        let reference = include_str!("../../../docs/reference/configuration.md");
        let is_missing = |key: &String| !reference.contains(&format!("`{key}`"));
        let missing: Vec<String> =
            photon_runtime::config::keys::<Config>().into_iter().filter(is_missing).collect();
        assert_eq!(missing, Vec::<String>::new());
    }
}
