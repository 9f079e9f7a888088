//! Types for the cloud's nodes and for joining new ones.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use metadata_store::StoreError;

use crate::{EditError, records::NodeRecord};

/// The SHA-256 hashes of a node's public keys, by the base name of their files on the node (`flashdns-1`).
pub type MachineKeys = BTreeMap<String, String>;

/// A node of the cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// The node's number. Numbers start at 1 and are never reused.
    pub number: u64,
    /// The node's name, unique among the current nodes.
    pub name: String,
    /// The address at which other nodes reach this one.
    pub address: IpAddr,
    /// Whether the node is a voter, which stores FlareDB and ChainFire data.
    pub voter: bool,
    /// Whether the node's join token allowed it to become a voter.
    pub may_vote: bool,
    /// Certificates for these keys are accepted until the node is removed.
    pub keys: MachineKeys,
    /// When the node joined.
    pub joined_unix_ms: u64,
}

/// The limits and permissions of a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinTokenSpec {
    /// How many nodes may join with the token.
    pub uses: u32,
    /// How long the token is valid.
    pub lifetime: Duration,
    /// Whether the joining nodes may become FlareDB and ChainFire voters.
    pub voter: bool,
}

/// A node that requests to join the cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoiningNode {
    /// The requested node name.
    pub name: String,
    /// The address at which other nodes reach this one.
    pub address: IpAddr,
    /// The node's public keys, which also identify it if it retries the join.
    pub keys: MachineKeys,
}

/// The reason why a join failed. A rejected join changes nothing.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token does not exist, expired long ago, or was created by a user who is no longer an operator.
    #[error("unknown join token; create a new one: photon token create --join")]
    Unknown,
    /// The token has no uses left.
    #[error("the join token was used; create a new one: photon token create --join")]
    Used,
    /// The token has expired.
    #[error("the join token has expired; create a new one: photon token create --join")]
    Expired,
    /// Another node has the same name.
    #[error("there is a node {0:?} already; choose another name with `photon up --name`")]
    Name(String),
    /// Another node has the same address.
    #[error("node {name:?} has the address {address} already; choose another one with `photon up --address`")]
    Address {
        /// The other node's name.
        name: String,
        /// The conflicting address.
        address: IpAddr,
    },
    /// The request is invalid, or the database request failed.
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl From<StoreError> for JoinError {
    fn from(error: StoreError) -> Self {
        Self::Edit(error.into())
    }
}

impl Machine {
    pub(crate) fn new(number: u64, record: NodeRecord) -> Self {
        let NodeRecord { name, address, voter, may_vote, keys, joined_unix_ms, .. } = record;
        Self { number, name, address, voter, may_vote, keys, joined_unix_ms }
    }

    /// Whether the argument is this node's name or number.
    pub fn is_called(&self, name_or_number: &str) -> bool {
        self.name == name_or_number || self.number.to_string() == name_or_number
    }
}
