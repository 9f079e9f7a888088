//! The nodes that may exchange secrets, each with its node key.
//!
//! The roster cannot serve here: it does not tell a node's own key from those of its services and users.

use std::net::IpAddr;

use photon_join_proto::v1::File;
use photon_projects::Machine;
use serde::{Deserialize, Serialize};

use super::{SecretError, ledger::json_file};
use crate::{CredentialError, CredentialStore, credentials::NODE_KEY};

/// The list's file in the credential directory.
pub const PEERS_FILE: &str = "peers.json";

/// A node of the cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    /// The node's name.
    pub name: String,
    /// The node's address.
    pub address: IpAddr,
    /// Whether the node may have the operator token and the CA key.
    pub voter: bool,
    /// The hash of the node's public key.
    pub key_sha256: String,
}

/// The cloud's nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peers {
    /// The list is at least as new as this version of the node records.
    pub version: u64,
    /// All nodes, including this one.
    pub nodes: Vec<Peer>,
}

impl Peers {
    /// Builds the list from node records.
    pub fn new<'a>(version: u64, nodes: impl IntoIterator<Item = &'a Machine>) -> Self {
        let to_peer = |node: &Machine| Peer {
            name: node.name.clone(),
            address: node.address,
            voter: node.voter,
            key_sha256: node.keys.get(NODE_KEY).cloned().unwrap_or_default(),
        };
        Self { version, nodes: nodes.into_iter().map(to_peer).collect() }
    }

    /// Returns the node with this key.
    pub fn find(&self, key_sha256: &str) -> Option<&Peer> {
        self.nodes.iter().find(|node| node.key_sha256 == key_sha256)
    }

    /// The hashes of all node keys.
    pub fn keys(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.key_sha256.clone()).collect()
    }

    /// Returns the list in the form in which nodes store it.
    pub fn to_file(&self) -> File {
        json_file(PEERS_FILE, self)
    }
}

impl CredentialStore {
    /// Returns the stored list. It is empty if the cloud has no address, or if it must be fetched again.
    pub fn peers(&self) -> Peers {
        self.read_json(PEERS_FILE).unwrap_or_default()
    }

    /// Stores `peers` if they are newer than the stored list, or if that still equals `outdated`.
    pub fn update_peers(&self, peers: &Peers, outdated: Option<&Peers>) -> Result<(), SecretError> {
        Ok(self.store_newer_peers(peers, outdated)?)
    }

    pub(crate) fn store_newer_peers(
        &self,
        peers: &Peers,
        outdated: Option<&Peers>,
    ) -> Result<(), CredentialError> {
        let _lock = self.lock()?;
        let stored = self.peers();
        if stored.version < peers.version || Some(&stored) == outdated {
            self.write_files(&[peers.to_file()])?;
        }
        Ok(())
    }
}
