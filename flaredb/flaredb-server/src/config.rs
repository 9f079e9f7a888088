//! FlareDB's configuration. The storage limits are defined here; node identity, peers and Raft timing come
//! from [`flaredb_node::config`].

use std::time::Duration;

use flaredb_node::WriteLimits;
pub use flaredb_node::config::{ClusterConfig, InitialMember, NodeConfig, RaftConfig};
use photon_registry::RegistryConfig;
use photon_runtime::{AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, ServerConfig, TlsConfig};
use serde::{Deserialize, Serialize};

use crate::history::Retention;

/// Twice the longest retry period that our clients can be configured with.
const IDEMPOTENCY_AGE_MS: u64 = 600_000;

/// With less memory, the database would spend all its time flushing and compacting.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

/// The whole configuration of a `flaredb serve` process.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Listen addresses and request limits.
    pub server: ServerConfig,
    /// The node's certificate.
    pub tls: TlsConfig,
    /// Which tokens and certificates are accepted.
    pub auth: AuthConfig,
    /// Log filter and format.
    pub log: LogConfig,
    /// This node's ID, endpoint and data directory.
    pub node: NodeConfig,
    /// The cluster that this node belongs to.
    pub cluster: ClusterConfig,
    /// Storage limits and retention.
    pub storage: StorageConfig,
    /// Raft timing.
    pub raft: RaftConfig,
    /// Registration of this node for service discovery.
    pub registry: RegistryConfig,
}

/// Storage limits and retention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// Memory for caches and write buffers. The process uses about 100 MiB more, plus the memory of in-flight
    /// requests.
    pub memory_bytes: u64,
    /// Maximum number of in-flight writes; further writes are queued.
    pub proposals_max: u32,
    /// How long a write may be queued before it is rejected with RESOURCE_EXHAUSTED.
    pub proposal_wait_ms: u64,
    /// Maximum total size of in-flight and queued writes; further writes are rejected immediately with
    /// RESOURCE_EXHAUSTED.
    pub proposals_bytes_max: u64,
    /// Maximum number of open watches; further watches are rejected with RESOURCE_EXHAUSTED.
    pub watches_max: u32,
    /// Number of revisions retained per namespace.
    pub history_revisions_max: u64,
    /// Revisions younger than this are retained even beyond `history_revisions_max`.
    pub history_age_min_ms: u64,
    /// Revisions older than this are compacted even within `history_revisions_max`.
    pub history_age_max_ms: u64,
    /// Maximum size of a namespace's superseded records. Beyond it, the oldest are compacted regardless of
    /// age.
    pub history_bytes_max: u64,
    /// How long the idempotency IDs of commits are retained, so that a retried commit takes effect once. Must
    /// cover the longest retry period of any client.
    pub idempotency_age_ms: u64,
    /// Maximum number of idempotency IDs per namespace. Beyond it, the oldest expire early.
    pub idempotency_ids_max: u64,
    /// Interval at which the leader checks for history to compact.
    pub history_check_ms: u64,
    /// New writes are rejected below this much free disk space, so that in-flight writes and the node's own
    /// votes can always be stored. A reserve file of the same size protects space from other processes. 0
    /// disables the reserve.
    pub space_low_bytes: u64,
    /// Maximum total size of a namespace's keys and values.
    pub namespace_bytes_max: u64,
    /// Interval between audits, in which the replicas compare a range of their data.
    pub audit_interval_ms: u64,
    /// Bytes of rows compared per audit. The next audit continues where the last one ended.
    pub audit_bytes_max: u64,
    /// Maximum interval between checkpoints, which flush the state so that the log can be purged.
    pub checkpoint_interval_ms: u64,
    /// Log entries retained after a checkpoint for lagging followers. A follower that is further behind gets
    /// a snapshot.
    pub log_entries_kept: u64,
    /// Maximum total size of the log entries retained after a checkpoint.
    pub log_bytes_kept: u64,
    /// How long tombstones of an Eventual namespace are retained, so that a delayed older write cannot
    /// resurrect a record.
    pub tombstone_retention_ms: u64,
}

impl Default for Config {
    fn default() -> Self {
        // openraft logs every election step and failed heartbeat. The Raft host already logs leader changes
        // and unresponsive peers.
        let log = LogConfig { filter: "info,openraft=error".to_owned(), ..LogConfig::default() };
        Self {
            server: ServerConfig::default(),
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log,
            node: NodeConfig::default(),
            cluster: ClusterConfig::default(),
            storage: StorageConfig::default(),
            raft: RaftConfig::default(),
            registry: RegistryConfig::default(),
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            memory_bytes: 320 << 20,
            proposals_max: 4_096,
            proposal_wait_ms: 100,
            proposals_bytes_max: 64 << 20,
            watches_max: 4_096,
            history_revisions_max: 100_000,
            history_age_min_ms: 60_000,
            history_age_max_ms: 24 * 3_600_000,
            history_bytes_max: 4 << 30,
            idempotency_age_ms: IDEMPOTENCY_AGE_MS,
            idempotency_ids_max: 5_000_000,
            history_check_ms: 10_000,
            space_low_bytes: 64 << 20,
            namespace_bytes_max: 50 << 30,
            audit_interval_ms: 180_000,
            audit_bytes_max: 256 << 20,
            checkpoint_interval_ms: 60_000,
            log_entries_kept: 10_000,
            log_bytes_kept: 192 << 20,
            tombstone_retention_ms: 24 * 3_600_000,
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl StorageConfig {
    /// The share of memory that caches the newest log entries, for replication and `apply`.
    pub(crate) fn log_cache_bytes(&self) -> u64 {
        self.memory_bytes / 10
    }

    pub(crate) fn write_limits(&self) -> WriteLimits {
        WriteLimits {
            proposals_max: self.proposals_max,
            proposal_wait: Duration::from_millis(self.proposal_wait_ms),
            proposals_bytes_max: self.proposals_bytes_max,
        }
    }

    /// How much history is retained.
    pub(crate) fn retention(&self) -> Retention {
        Retention {
            revisions_max: self.history_revisions_max,
            age_min: Duration::from_millis(self.history_age_min_ms),
            age_max: Duration::from_millis(self.history_age_max_ms),
            bytes_max: self.history_bytes_max,
            ids_age: Duration::from_millis(self.idempotency_age_ms),
            ids_max: self.idempotency_ids_max,
        }
    }
}

impl Config {
    /// The effective storage settings: idempotency IDs are retained for at least the request timeout.
    pub(crate) fn storage(&self) -> StorageConfig {
        let idempotency_age_ms = self.storage.idempotency_age_ms.max(self.server.request_timeout_ms);
        StorageConfig { idempotency_age_ms, ..self.storage.clone() }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] for the first invalid field, with its value and the accepted values.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.node.check(&self.cluster)?;
        self.check_storage()?;
        self.registry.check()?;
        self.raft.check()
    }

    fn check_storage(&self) -> Result<(), ConfigError> {
        let storage = &self.storage;
        let counts = [
            ("storage.proposals_max", u64::from(storage.proposals_max)),
            ("storage.proposals_bytes_max", storage.proposals_bytes_max),
            ("storage.watches_max", u64::from(storage.watches_max)),
            ("storage.history_revisions_max", storage.history_revisions_max),
            ("storage.namespace_bytes_max", storage.namespace_bytes_max),
            ("storage.history_bytes_max", storage.history_bytes_max),
            ("storage.idempotency_ids_max", storage.idempotency_ids_max),
            ("storage.history_check_ms", storage.history_check_ms),
            ("storage.audit_interval_ms", storage.audit_interval_ms),
            ("storage.audit_bytes_max", storage.audit_bytes_max),
            ("storage.checkpoint_interval_ms", storage.checkpoint_interval_ms),
        ];
        if let Some((field, _)) = counts.into_iter().find(|&(_, count)| count == 0) {
            return Err(invalid_field(field, "0", "at least 1"));
        }
        if storage.memory_bytes < MEMORY_BYTES_MIN {
            let accepted = format!("at least {MEMORY_BYTES_MIN}");
            return Err(invalid_field("storage.memory_bytes", &storage.memory_bytes.to_string(), &accepted));
        }
        if storage.history_age_min_ms > storage.history_age_max_ms {
            let accepted = format!("at most storage.history_age_max_ms ({})", storage.history_age_max_ms);
            return Err(invalid_field(
                "storage.history_age_min_ms",
                &storage.history_age_min_ms.to_string(),
                &accepted,
            ));
        }
        // A request that times out is retried with the same ID. Values from the default upwards are accepted,
        // because `storage()` raises them to the timeout.
        if storage.idempotency_age_ms < self.server.request_timeout_ms.min(IDEMPOTENCY_AGE_MS) {
            let accepted = format!("at least server.request_timeout_ms ({})", self.server.request_timeout_ms);
            return Err(invalid_field(
                "storage.idempotency_age_ms",
                &storage.idempotency_age_ms.to_string(),
                &accepted,
            ));
        }
        Ok(())
    }
}

fn invalid_field(field: &str, found: &str, accepted: &str) -> ConfigError {
    ConfigError::invalid(field, found, accepted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_age_covers_request_timeout() {
        let mut config = Config::default();
        config.storage.idempotency_age_ms = config.server.request_timeout_ms - 1;
        let message = config.check_storage().unwrap_err().to_string();
        assert!(message.contains("storage.idempotency_age_ms"), "{message}");
        config = Config::default();
        config.server.request_timeout_ms = 3 * IDEMPOTENCY_AGE_MS;
        config.check_storage().unwrap();
        assert_eq!(config.storage().idempotency_age_ms, 3 * IDEMPOTENCY_AGE_MS);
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
