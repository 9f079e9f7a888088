//! The DNSSEC state in a zone's settings. Times are Unix seconds.

pub(crate) use flashdns_records::settings::{Owner, RestoreMarker, Secondary, TsigKey};
use serde::{Deserialize, Serialize};

use super::records::Id;

/// A zone's owner, TSIG keys, secondaries and DNSSEC keys.
pub(crate) type Settings = flashdns_records::settings::Settings<Dnssec>;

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
