//! Tracks records that this release cannot decode because a newer one wrote them. Does no I/O.
//!
//! During a rolling upgrade, some nodes are older than the records. They must track which records are
//! affected, or they would wrongly report that they serve the desired state.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::metadata::keys::ParsedKey;

/// The records whose latest revision cannot be decoded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnreadableRecords {
    pub(crate) listeners: BTreeSet<Uuid>,
    /// Load balancers, pools and certificates.
    others: BTreeSet<Uuid>,
    /// Member ids, by pool and address.
    members: BTreeMap<Uuid, BTreeMap<SocketAddr, Uuid>>,
    pub(crate) address_pools: bool,
}

/// The part of a stored member that is the same in every release.
#[derive(Deserialize)]
struct MemberEnvelope {
    record: MemberId,
}

#[derive(Deserialize)]
struct MemberId {
    id: Uuid,
}

impl UnreadableRecords {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// True if `id` is an unreadable listener, load balancer, pool or certificate. Ids are unique across
    /// these kinds.
    pub(crate) fn contains(&self, id: Uuid) -> bool {
        self.listeners.contains(&id) || self.others.contains(&id)
    }

    /// Returns the ids of all unreadable listeners, load balancers, pools and certificates.
    pub(super) fn objects(&self) -> impl Iterator<Item = Uuid> {
        self.listeners.iter().chain(&self.others).copied()
    }

    /// Returns the pool and address of each unreadable member.
    pub(crate) fn member_slots(&self) -> impl Iterator<Item = (Uuid, SocketAddr)> {
        let slots = |(pool, members): (&Uuid, &BTreeMap<SocketAddr, Uuid>)| {
            let pool = *pool;
            members.keys().map(move |address| (pool, *address)).collect::<Vec<_>>()
        };
        self.members.iter().flat_map(slots)
    }

    /// Returns the address and id of each unreadable member of `pool`.
    pub(crate) fn members(&self, pool: Uuid) -> impl Iterator<Item = (SocketAddr, Uuid)> {
        self.members.get(&pool).into_iter().flatten().map(|(address, id)| (*address, *id))
    }

    /// Marks a changed record as unreadable if `value` is `Some`, and clears the mark otherwise.
    pub(super) fn update(&mut self, parsed_key: ParsedKey, value: Option<&[u8]>) {
        match parsed_key {
            ParsedKey::Listener(id) => mark(&mut self.listeners, id, value.is_some()),
            ParsedKey::Balancer(id) | ParsedKey::Pool(id) | ParsedKey::Certificate(id) => {
                mark(&mut self.others, id, value.is_some());
            }
            ParsedKey::Member(pool, address) => self.update_member(pool, address, value),
            ParsedKey::AddressPools => self.address_pools = value.is_some(),
        }
    }

    fn update_member(&mut self, pool: Uuid, address: SocketAddr, value: Option<&[u8]>) {
        if let Some(value) = value {
            let id = serde_json::from_slice::<MemberEnvelope>(value).map(|envelope| envelope.record.id);
            self.members.entry(pool).or_default().insert(address, id.unwrap_or_default());
        } else if let Some(members) = self.members.get_mut(&pool) {
            members.remove(&address);
            if members.is_empty() {
                self.members.remove(&pool);
            }
        }
    }
}

fn mark(ids: &mut BTreeSet<Uuid>, id: Uuid, is_unreadable: bool) {
    if is_unreadable {
        ids.insert(id);
    } else {
        ids.remove(&id);
    }
}
