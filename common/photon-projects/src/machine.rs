//! The machines of the cloud, and what lets new ones in.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use metadata_store::StoreError;

use crate::{EditError, records::MachineRecord};

/// The public keys of a machine: the SHA-256 of each, by what its files are called there (`flashdns-1`).
pub type MachineKeys = BTreeMap<String, String>;

/// A machine of the cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// From 1. No other one ever has it.
    pub number: u64,
    /// What it is called; no two have the same name at a time.
    pub name: String,
    /// Where the others reach it.
    pub address: IpAddr,
    /// It holds the data of FlareDB and ChainFire.
    pub voter: bool,
    /// Its token has allowed that, now or later.
    pub may_vote: bool,
    /// Certificates of these keys count, for as long as it is there.
    pub keys: MachineKeys,
    /// When it came.
    pub joined_unix_ms: u64,
}

/// What a join token is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// How many machines it lets in.
    pub uses: u32,
    /// For how long.
    pub lifetime: Duration,
    /// They may hold the data of FlareDB and ChainFire.
    pub voter: bool,
}

/// A machine that wants to be let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Newcomer {
    /// What it is to be called.
    pub name: String,
    /// Where the others reach it.
    pub address: IpAddr,
    /// By them it is known when it asks again.
    pub keys: MachineKeys,
}

/// Why a machine was not let in. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Nobody has made such a token, or it has expired long ago.
    #[error("the join token is not known; make a new one: photon token create --join")]
    Unknown,
    /// It has let in as many machines as it was for.
    #[error("the join token was used; make a new one: photon token create --join")]
    Used,
    /// It is too late.
    #[error("the join token has expired; make a new one: photon token create --join")]
    Expired,
    /// Another machine is called so.
    #[error("there is a node {0:?} already; choose another name with --name")]
    Name(String),
    /// Another machine is there.
    #[error("node {name:?} has the address {address} already; choose another one with --address")]
    Address {
        /// What that one is called.
        name: String,
        /// The address.
        address: IpAddr,
    },
    /// The database has refused it, or did not answer.
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl From<StoreError> for JoinError {
    fn from(error: StoreError) -> Self {
        Self::Edit(error.into())
    }
}

impl Machine {
    pub(crate) fn new(number: u64, record: MachineRecord) -> Self {
        let MachineRecord { name, address, voter, may_vote, keys, joined_unix_ms, .. } = record;
        Self { number, name, address, voter, may_vote, keys, joined_unix_ms }
    }

    /// Whether people mean it by this word: its name or its number.
    pub fn is_called(&self, named: &str) -> bool {
        self.name == named || self.number.to_string() == named
    }
}
