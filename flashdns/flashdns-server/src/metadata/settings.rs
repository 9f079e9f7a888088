//! The stored settings of a zone: owner, TSIG keys, secondaries and DNSSEC keys. Times are Unix seconds.
//!
//! They are not part of the zone's record, because older releases rewrite that and would erase the keys.

use std::net::SocketAddr;

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

use super::records::Id;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) tsig_keys: Vec<TsigKey>,
    pub(crate) secondaries: Vec<Secondary>,
    pub(crate) dnssec: Option<Dnssec>,
    /// `None` for a zone of the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Owner>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) project: String,
    /// An operator has granted the domain or assigned the zone, so all projects' guests resolve it.
    pub(crate) is_approved: bool,
}

impl Entity for Settings {
    const KIND: &'static str = "ZoneSettings";
    const SCHEMA: u32 = 1;
}

impl Settings {
    pub(crate) fn tsig_key(&self, name: &str) -> Option<&TsigKey> {
        self.tsig_keys.iter().find(|key| key.name.eq_ignore_ascii_case(name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Settings::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TsigKey {
    pub(crate) id: Id,
    /// Absolute, lower case.
    pub(crate) name: String,
    pub(crate) algorithm: String,
    pub(crate) sealed_secret: String,
    pub(crate) transfer: bool,
    pub(crate) update: bool,
    /// Absolute name patterns that it may update; empty allows all.
    pub(crate) names: Vec<String>,
    /// Types that it may update; empty allows all.
    pub(crate) types: Vec<u16>,
}

/// A server that receives NOTIFY.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Secondary {
    pub(crate) address: SocketAddr,
    /// The name of the TSIG key that signs the NOTIFY.
    pub(crate) key: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dnssec {
    pub(crate) policy: Policy,
    pub(crate) keys: Vec<DnssecKey>,
    /// The time from which the validity period of all signatures is counted.
    pub(crate) signed_at_s: u64,
    /// Whether DNSSEC is being disabled. The zone then asks its parent to remove the DS.
    pub(crate) disabling: bool,
    /// When the removed DS will have left all caches.
    pub(crate) unsign_at_s: Option<u64>,
    /// The last confirmation overrode the lookup of the DS, so the key is deleted without one too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_ds_forced: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) caches: Caches,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What resolvers may still cache, beyond what the zone and its policy show now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Caches {
    /// The longest TTL that the zone has had since its ZSK became active.
    pub(crate) longest_ttl_s: u32,
    /// The same for the previous ZSK.
    pub(crate) retired_ttl_s: u32,
    /// The longest TTL of the DS in a parent zone of this cloud, plus any extra time for its secondaries.
    pub(crate) parent_ds_ttl_s: u32,
    /// When DNSKEY sets from before their TTL was lowered will have expired.
    pub(crate) old_dnskeys_until_s: u64,
    /// When unsigned answers will have expired. Until then, the zone does not ask for a DS.
    pub(crate) unsigned_until_s: Option<u64>,
}

/// Documented in the API's `DnssecPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Policy {
    pub(crate) zsk_lifetime_s: u32,
    pub(crate) ksk_lifetime_s: u32,
    pub(crate) dnskey_ttl_s: u32,
    pub(crate) propagation_s: u32,
    pub(crate) parent_ds_ttl_s: u32,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            zsk_lifetime_s: 90 * 86_400,
            ksk_lifetime_s: 0,
            dnskey_ttl_s: 3600,
            propagation_s: 3600,
            parent_ds_ttl_s: 86_400,
        }
    }
}

/// A combined signing key is stored twice, once in each role, and each role rolls by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DnssecKey {
    pub(crate) id: Id,
    pub(crate) role: Role,
    pub(crate) state: KeyState,
    /// The data of its DNSKEY record.
    pub(crate) dnskey: Box<[u8]>,
    pub(crate) sealed_secret: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Ksk,
    Zsk,
}

/// The states of RFC 7583 §3.1. A key is in the DNSKEY set in all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KeyState {
    /// Resolvers may still cache a DNSKEY set without it.
    Published { until_s: u64 },
    /// A KSK that waits for its DS.
    Ready,
    /// In use.
    Active { since_s: u64 },
    /// Resolvers may still cache its signatures or its DS.
    Retired { until_s: u64 },
}
