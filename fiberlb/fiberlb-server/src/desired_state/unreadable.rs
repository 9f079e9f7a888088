//! Records that this program cannot read, because a newer one has written them. Pure.
//!
//! Programs are replaced machine by machine, so for a while some are older than the records. They have to know of what, or they would say that
//! all is served as it is wanted.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::metadata::keys::Place;

/// Which records cannot be read in their newest form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnreadableRecords {
    pub(crate) listeners: BTreeSet<Uuid>,
    /// Load balancers, pools and certificates.
    others: BTreeSet<Uuid>,
    /// The ids of members, by their pools and addresses.
    members: BTreeMap<Uuid, BTreeMap<SocketAddr, Uuid>>,
    pub(crate) address_pools: bool,
}

/// What every version writes of a member.
#[derive(Deserialize)]
struct Named {
    record: Identified,
}

#[derive(Deserialize)]
struct Identified {
    id: Uuid,
}

impl UnreadableRecords {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it is a listener, a load balancer, a pool or a certificate that cannot be read. No two of them have the same id.
    pub(crate) fn has(&self, id: Uuid) -> bool {
        self.listeners.contains(&id) || self.others.contains(&id)
    }

    /// All of these.
    pub(super) fn objects(&self) -> impl Iterator<Item = Uuid> {
        self.listeners.iter().chain(&self.others).copied()
    }

    /// The pools and addresses of members.
    pub(super) fn seats(&self) -> impl Iterator<Item = (Uuid, SocketAddr)> {
        let seats = |(pool, members): (&Uuid, &BTreeMap<SocketAddr, Uuid>)| {
            let pool = *pool;
            members.keys().map(move |address| (pool, *address)).collect::<Vec<_>>()
        };
        self.members.iter().flat_map(seats)
    }

    /// Members of a pool, each with its address.
    pub(crate) fn members(&self, pool: Uuid) -> impl Iterator<Item = (SocketAddr, Uuid)> {
        self.members.get(&pool).into_iter().flatten().map(|(address, id)| (*address, *id))
    }

    /// A record has changed. `value` is there if it cannot be read.
    pub(super) fn note(&mut self, place: Place, value: Option<&[u8]>) {
        match place {
            Place::Listener(id) => mark(&mut self.listeners, id, value.is_some()),
            Place::Balancer(id) | Place::Pool(id) | Place::Certificate(id) => {
                mark(&mut self.others, id, value.is_some());
            }
            Place::Member(pool, address) => self.note_member(pool, address, value),
            Place::AddressPools => self.address_pools = value.is_some(),
        }
    }

    fn note_member(&mut self, pool: Uuid, address: SocketAddr, value: Option<&[u8]>) {
        if let Some(value) = value {
            let id = serde_json::from_slice::<Named>(value).map(|named| named.record.id);
            self.members.entry(pool).or_default().insert(address, id.unwrap_or_default());
        } else if let Some(members) = self.members.get_mut(&pool) {
            members.remove(&address);
            if members.is_empty() {
                self.members.remove(&pool);
            }
        }
    }
}

fn mark(ids: &mut BTreeSet<Uuid>, id: Uuid, is_unread: bool) {
    if is_unread {
        ids.insert(id);
    } else {
        ids.remove(&id);
    }
}
