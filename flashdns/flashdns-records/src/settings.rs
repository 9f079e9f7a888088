//! The stored settings of a zone: owner, TSIG keys, secondaries and DNSSEC keys. Times are Unix seconds.
//!
//! They are not part of the zone's record, because older releases rewrite that and would erase the keys.

use std::{collections::BTreeSet, net::SocketAddr};

use metadata_store::Entity;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::zones::Id;

/// The stored names of the fields that a restore takes from the running cloud, with all that they contain.
pub const TSIG_KEYS_FIELD: &str = "tsig_keys";
pub const SECONDARIES_FIELD: &str = "secondaries";
pub const DNSSEC_FIELD: &str = "dnssec";

/// `D` is the DNSSEC state. The server's key state machine defines all of it, and a restore reads [`Signed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings<D> {
    pub tsig_keys: Vec<TsigKey>,
    pub secondaries: Vec<Secondary>,
    pub dnssec: Option<D>,
    /// `None` for a zone of the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub project: String,
    /// An operator has granted the domain or assigned the zone, so all projects' guests resolve it.
    pub is_approved: bool,
}

/// The part of the DNSSEC state that a restore changes. Write it only with `metadata_store::rewrite`, which
/// keeps the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    /// The time from which the validity period of all signatures is counted.
    pub signed_at_s: u64,
}

impl<D> Default for Settings<D> {
    fn default() -> Self {
        Self { tsig_keys: Vec::new(), secondaries: Vec::new(), dnssec: None, owner: None }
    }
}

impl<D: Serialize + DeserializeOwned> Entity for Settings<D> {
    const KIND: &'static str = "ZoneSettings";
    const SCHEMA: u32 = 1;
}

impl<D: PartialEq> Settings<D> {
    pub fn tsig_key(&self, name: &str) -> Option<&TsigKey> {
        self.tsig_keys.iter().find(|key| key.name.eq_ignore_ascii_case(name))
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TsigKey {
    pub id: Id,
    /// Absolute, lower case.
    pub name: String,
    pub algorithm: String,
    pub sealed_secret: String,
    pub transfer: bool,
    pub update: bool,
    /// Absolute name patterns that it may update; empty allows all.
    pub names: Vec<String>,
    /// Types that it may update; empty allows all.
    pub types: Vec<u16>,
    /// The user who created the key, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<photon_projects::ownership::Ownership>,
}

/// A server that receives NOTIFY.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secondary {
    pub address: SocketAddr,
    /// The name of the TSIG key that signs the NOTIFY.
    pub key: Option<String>,
}

/// The secondaries that may still raise a restored zone's serial. Each may do so once, because a secondary
/// that signs the zone itself is always ahead. `photon restore` writes this record too.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreMarker {
    pub secondaries: BTreeSet<SocketAddr>,
}

impl Entity for RestoreMarker {
    const KIND: &'static str = "RestoreMarker";
    const SCHEMA: u32 = 1;
}
