//! Configuration shared by all replicated nodes: identity, cluster membership and Raft timing.
//!
//! Validation runs before anything is opened. It rejects a missing ID, endpoint or data directory, an
//! endpoint that peers could not dial, and an inconsistent list of initial members.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use flaredb_raft::Timing;
use photon_runtime::ConfigError;
use serde::{Deserialize, Serialize};
use tonic::transport::Uri;

/// This node's identity.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's ID in its cluster, starting at 1. Never reuse it, even after the node is removed.
    pub id: u64,
    /// Where clients and peers reach this node: `https://host:port`, or `http://` on loopback without TLS.
    pub endpoint: String,
    /// The data directory. It belongs permanently to one node of one cluster.
    pub data_dir: PathBuf,
}

/// Which cluster the node belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The cluster's name; a peer of another cluster is refused.
    pub id: String,
    /// The members that form the cluster at its first start: the same list on each of them. Empty on a node
    /// that joins later by `flaredb member add`.
    pub initial_members: Vec<InitialMember>,
}

/// A member that takes part in cluster bootstrap.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialMember {
    /// The member's `node.id`.
    pub id: u64,
    /// The member's `node.endpoint`.
    pub endpoint: String,
}

/// Raft timing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftConfig {
    /// The interval between leader heartbeats.
    pub heartbeat_ms: u64,
    /// The minimum random delay before an election. It starts once the leader has been silent for
    /// `election_timeout_max_ms`.
    pub election_timeout_min_ms: u64,
    /// The maximum random delay before an election, and the duration of the leader's lease.
    pub election_timeout_max_ms: u64,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self { id: "photon".to_owned(), initial_members: Vec::new() }
    }
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self { heartbeat_ms: 100, election_timeout_min_ms: 200, election_timeout_max_ms: 400 }
    }
}

impl NodeConfig {
    /// Validates the node's identity and the initial members.
    ///
    /// # Errors
    /// Names the first invalid field, its value and the accepted values.
    pub fn check(&self, cluster: &ClusterConfig) -> Result<(), ConfigError> {
        self.check_self()?;
        if cluster.id.is_empty() {
            return Err(invalid_field("cluster.id", "nothing", "the cluster's name"));
        }
        self.check_members(&cluster.initial_members)
    }

    fn check_self(&self) -> Result<(), ConfigError> {
        if self.id == 0 {
            return Err(invalid_field("node.id", "0", "an id from 1, other than every other node's"));
        }
        if self.data_dir.as_os_str().is_empty() {
            return Err(invalid_field("node.data_dir", "nothing", "the directory for this node's data"));
        }
        check_endpoint("node.endpoint", &self.endpoint)
    }

    fn check_members(&self, members: &[InitialMember]) -> Result<(), ConfigError> {
        let ids: BTreeSet<u64> = members.iter().map(|member| member.id).collect();
        if ids.len() != members.len() || ids.contains(&0) {
            return Err(invalid_field(
                "cluster.initial_members",
                &format!("ids {ids:?}"),
                "each id once, from 1",
            ));
        }
        members.iter().try_for_each(|member| check_endpoint("cluster.initial_members", &member.endpoint))?;
        let local_member = members.iter().find(|member| member.id == self.id);
        match local_member {
            _ if members.is_empty() => Ok(()),
            Some(local_member) if local_member.endpoint == self.endpoint => Ok(()),
            _ => Err(invalid_field(
                "cluster.initial_members",
                &format!("no member {} at {}", self.id, self.endpoint),
                "a list with this node in it, or an empty one on a node that joins later",
            )),
        }
    }
}

impl RaftConfig {
    /// Returns the Raft timing for a server whose requests time out after `request_timeout`.
    pub fn timing(&self, request_timeout: Duration) -> Timing {
        // Time out before the request does, so that the response can report an unknown outcome.
        let raft_timeout = request_timeout * 3 / 4;
        Timing {
            heartbeat: Duration::from_millis(self.heartbeat_ms),
            election_min: Duration::from_millis(self.election_timeout_min_ms),
            election_max: Duration::from_millis(self.election_timeout_max_ms),
            propose_timeout: raft_timeout,
            read_timeout: Timing::default().read_timeout.min(raft_timeout),
            ..Timing::default()
        }
    }

    /// Validates the timing.
    ///
    /// # Errors
    /// Fails unless `0 < 2 * heartbeat_ms <= election_timeout_min_ms < election_timeout_max_ms`.
    pub fn check(&self) -> Result<(), ConfigError> {
        let raft = self;
        let in_order = 0 < raft.heartbeat_ms
            && raft.heartbeat_ms.saturating_mul(2) <= raft.election_timeout_min_ms
            && raft.election_timeout_min_ms < raft.election_timeout_max_ms;
        let found = format!("{raft:?}");
        let accepted = "0 < 2 * heartbeat_ms <= election_timeout_min_ms < election_timeout_max_ms";
        if in_order { Ok(()) } else { Err(invalid_field("raft", &found, accepted)) }
    }
}

fn check_endpoint(field: &str, endpoint: &str) -> Result<(), ConfigError> {
    if is_dialable(endpoint) { Ok(()) } else { Err(invalid_field(field, &format!("{endpoint:?}"), DIALABLE)) }
}

/// Describes the endpoints that [`is_dialable`] accepts, for error messages.
pub const DIALABLE: &str = "https://host:port, as other nodes reach it";

/// Whether an endpoint is one that a peer can dial.
pub fn is_dialable(endpoint: &str) -> bool {
    let uri: Option<Uri> = endpoint.parse().ok();
    uri.is_some_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.port().is_some()
            && uri.host().is_some_and(|host| !matches!(host, "0.0.0.0" | "[::]"))
            && matches!(uri.path(), "" | "/")
    })
}

fn invalid_field(field: &str, found: &str, accepted: &str) -> ConfigError {
    ConfigError::invalid(field, found, accepted)
}
