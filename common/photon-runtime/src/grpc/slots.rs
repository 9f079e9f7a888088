//! Fair sharing of a port's connection limit.
//!
//! A connection is attributed to its source address until it authenticates, and then to its project. When the
//! port is full, a connection of the largest group is evicted for the new client. Connections of operators
//! and services are never evicted.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The connections of one port.
#[derive(Debug, Clone)]
pub(super) struct Slots(Arc<Mutex<Table>>);

/// One connection's entry, removed on drop.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Slots,
    id: u64,
    is_identified: AtomicBool,
    pub(super) evicted: CancellationToken,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Owner {
    Address(IpAddr),
    Project(String),
    Trusted,
}

#[derive(Debug, Default)]
struct Table {
    capacity: usize,
    /// Whether legitimate clients authenticate with their first request.
    authenticates: bool,
    last_id: u64,
    owners: HashMap<u64, Owner>,
    groups: HashMap<Owner, BTreeMap<u64, CancellationToken>>,
}

impl Slots {
    pub(super) fn new(capacity: usize, authenticates: bool) -> Self {
        Self(Arc::new(Mutex::new(Table { capacity, authenticates, ..Table::default() })))
    }

    /// Admits a connection, if necessary by evicting another.
    pub(super) fn admit(&self, address: IpAddr) -> Option<Slot> {
        let owner = Owner::Address(match address {
            // One IPv6 host can use its whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            IpAddr::V4(_) => address,
        });
        let mut table = self.0.lock();
        if table.owners.len() >= table.capacity {
            let victim = table.victim(&owner)?;
            table.remove(victim)?.cancel();
        }
        table.last_id += 1;
        let id = table.last_id;
        let evicted = CancellationToken::new();
        table.insert(id, owner, evicted.clone());
        Some(Slot { slots: self.clone(), id, is_identified: AtomicBool::new(false), evicted })
    }
}

impl Slot {
    /// Assigns the connection to its first caller: a project, or with `None` an operator or a service.
    pub(super) fn identify(&self, project: Option<&str>) {
        self.identify_within(project, || None);
    }

    /// Like [`Slot::identify`], but returns false if the project already has `limit` connections. The
    /// connection then stays attributed to its address.
    pub(super) fn identify_within(
        &self,
        project: Option<&str>,
        limit: impl FnOnce() -> Option<usize>,
    ) -> bool {
        if self.is_identified.load(Ordering::Relaxed) {
            return true;
        }
        let limit = limit().unwrap_or(usize::MAX);
        let owner = project.map_or(Owner::Trusted, |project| Owner::Project(project.to_owned()));
        let mut table = self.slots.0.lock();
        // Another call on this connection may have taken the lock first.
        if self.is_identified.load(Ordering::Relaxed) {
            return true;
        }
        if table.groups.get(&owner).map_or(0, BTreeMap::len) >= limit {
            return false;
        }
        self.is_identified.store(true, Ordering::Relaxed);
        if let Some(evicted) = table.remove(self.id) {
            table.insert(self.id, owner, evicted);
        }
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.0.lock().remove(self.id);
    }
}

impl Table {
    fn victim(&self, newcomer: &Owner) -> Option<u64> {
        let candidates = self.groups.iter().filter(|(owner, _)| **owner != Owner::Trusted);
        let (owner, largest) = candidates.max_by_key(|(_, group)| group.len())?;
        if self.authenticates && matches!(owner, Owner::Address(_)) {
            // An operator may share the address, and needs time for the handshake.
            return largest.keys().next().copied();
        }
        let newcomer_count = self.groups.get(newcomer).map_or(0, BTreeMap::len);
        largest.keys().next_back().copied().filter(|_| largest.len() > newcomer_count + 1)
    }

    fn insert(&mut self, id: u64, owner: Owner, evicted: CancellationToken) {
        self.owners.insert(id, owner.clone());
        self.groups.entry(owner).or_default().insert(id, evicted);
    }

    fn remove(&mut self, id: u64) -> Option<CancellationToken> {
        let owner = self.owners.remove(&id)?;
        let group = self.groups.get_mut(&owner)?;
        let evicted = group.remove(&id);
        if group.is_empty() {
            self.groups.remove(&owner);
        }
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(slots: &Slots, address: &str) -> Option<Slot> {
        slots.admit(address.parse().unwrap())
    }

    #[test]
    fn largest_project_loses_its_newest_connection() {
        let slots = Slots::new(6, true);
        let open = [None, None, None, Some("b"), Some("b"), Some("a")].map(|project| {
            let slot = admit(&slots, "192.0.2.1").unwrap();
            slot.identify(project);
            slot
        });
        assert!(admit(&slots, "192.0.2.1").is_some());
        assert_eq!(open.map(|slot| slot.evicted.is_cancelled()), [false, false, false, false, true, false]);
        assert!(slots.0.lock().groups.is_empty());
    }

    #[test]
    fn open_port_is_shared_between_source_networks() {
        let slots = Slots::new(2, false);
        let open = ["2001:db8::1", "2001:db8::2"].map(|address| admit(&slots, address).unwrap());
        assert!(admit(&slots, "2001:db8::3").is_none());
        let _other = admit(&slots, "192.0.2.1").unwrap();
        assert!(admit(&slots, "192.0.2.2").is_none());
        assert_eq!(open.map(|slot| slot.evicted.is_cancelled()), [false, true]);
    }
}
