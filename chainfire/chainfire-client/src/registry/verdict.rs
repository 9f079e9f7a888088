//! Verdicts: node failures that ChainFire's leader has confirmed with more than one kind of probe.

use serde::{Deserialize, Serialize};

use super::keys;

/// The leader's decision that a node is down. Stored as JSON for as long as the node is marked down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The node's gossip name.
    pub node: String,
    /// When the node was marked down, in Unix milliseconds on the leader's clock.
    pub since_ms: u64,
    /// The leader that marked the node down.
    #[serde(default)]
    pub judge: String,
}

impl Verdict {
    /// Returns the registry key of a node's verdict.
    pub fn key_of(node: &str) -> String {
        keys::verdict(node)
    }
}
