//! The directory of guests by interface. Pure.
//!
//! A book does not change. What is the same as in the one before is the same object, so that comparing pointers tells who has changed.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use prismnet_fabric::{Device, Mac, Vni};
use uuid::Uuid;

use super::{
    OWN_6,
    hosts::{self, Hosts},
};
use crate::{
    metadata::records::{PortRecord, SubnetRecord},
    plan::{Net, Plan, Topology},
};

/// All guests of the machine.
#[derive(Debug, Default)]
pub(crate) struct GuestDirectory {
    /// By the machine's interfaces.
    guests: Arc<BTreeMap<u32, Arc<Guest>>>,
    /// By which interfaces they are plugged in, by their ports.
    devices: Arc<BTreeMap<Uuid, Device>>,
    /// The names in all networks that matter here.
    networks: BTreeMap<Vni, Arc<Hosts>>,
}

/// Who asks: a port, and its network.
#[derive(Debug)]
pub(crate) struct Guest {
    pub(crate) port: Uuid,
    pub(crate) project: Arc<String>,
    pub(crate) record: Arc<PortRecord>,
    pub(super) network: Arc<Topology>,
}

impl GuestDirectory {
    /// The book after this one; `None`: nothing in it would be new.
    pub(crate) fn next(&self, plan: &Plan, devices: &BTreeMap<Uuid, Device>) -> Option<Self> {
        let next = |(vni, (outline, net)): (&Vni, &(Arc<Topology>, Arc<Net>))| {
            (*vni, Hosts::next(self.networks.get(vni), outline, net))
        };
        let networks: BTreeMap<Vni, Arc<Hosts>> = plan.needed.iter().map(next).collect();
        let has_same_guests = |(vni, hosts): (&Vni, &Arc<Hosts>)| {
            self.networks.get(vni).is_some_and(|before| before.has_same_guests(hosts))
        };
        let has_same_places = self.networks.len() == networks.len() && *self.devices == *devices;
        if has_same_places && networks.iter().all(has_same_guests) {
            let (guests, devices) = (Arc::clone(&self.guests), Arc::clone(&self.devices));
            return (!are_same(&self.networks, &networks)).then_some(Self { guests, devices, networks });
        }
        let guests = self.next_guests(plan, devices);
        let is_same = are_same(&self.guests, &guests) && are_same(&self.networks, &networks);
        let (guests, devices) = (Arc::new(guests), Arc::new(devices.clone()));
        (!is_same).then_some(Self { guests, devices, networks })
    }

    /// The guests after these.
    fn next_guests(&self, plan: &Plan, devices: &BTreeMap<Uuid, Device>) -> BTreeMap<u32, Arc<Guest>> {
        let mut guests = BTreeMap::new();
        for (outline, net) in plan.needed.values() {
            for id in net.plugs.keys() {
                if let (Some(device), Some(record)) = (devices.get(id), net.ports().get(id)) {
                    let before = self.guests.get(&device.interface);
                    let project = plan.projects.get(id).cloned().unwrap_or_default();
                    guests.insert(device.interface, Guest::next(before, (*id, record), project, outline));
                }
            }
        }
        guests
    }

    /// All guests, by their interfaces.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, &Arc<Guest>)> {
        self.guests.iter().map(|(interface, guest)| (*interface, guest))
    }

    /// Who is plugged in by an interface of the machine.
    pub(super) fn guest(&self, interface: u32) -> Option<&Arc<Guest>> {
        self.guests.get(&interface)
    }

    /// Who is other than in another book, by their interfaces, and as they were there.
    pub(super) fn changes<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (u32, &'a Guest, Option<&'a Guest>)> {
        self.guests.iter().filter_map(move |(interface, guest)| {
            let old = before.guests.get(interface);
            let is_same = old.is_some_and(|old| Arc::ptr_eq(old, guest));
            (!is_same).then(|| (*interface, &**guest, old.map(|old| &**old)))
        })
    }

    /// The networks whose names a guest may know: its own, and those that it reaches by routers.
    pub(super) fn hosts(&self, guest: &Guest) -> impl Iterator<Item = &Hosts> {
        let own = self.networks.get(&guest.network.vni);
        let others = own.into_iter().flat_map(|own| own.neighbors());
        let others = others.filter_map(move |vni| self.networks.get(&vni));
        own.into_iter().chain(others).map(|hosts| &**hosts)
    }
}

/// Whether all values are the same objects.
fn are_same<K: PartialEq, T>(one: &BTreeMap<K, Arc<T>>, other: &BTreeMap<K, Arc<T>>) -> bool {
    let mut pairs = one.iter().zip(other);
    one.len() == other.len() && pairs.all(|(one, other)| one.0 == other.0 && Arc::ptr_eq(one.1, other.1))
}

impl Guest {
    fn next(
        before: Option<&Arc<Self>>,
        (port, record): (Uuid, &Arc<PortRecord>),
        project: Arc<String>,
        network: &Arc<Topology>,
    ) -> Arc<Self> {
        let is_same = |known: &&Arc<Self>| {
            known.port == port
                && known.project == project
                && Arc::ptr_eq(&known.record, record)
                && Arc::ptr_eq(&known.network, network)
        };
        if let Some(same) = before.filter(is_same) {
            return Arc::clone(same);
        }
        Arc::new(Self { port, project, record: Arc::clone(record), network: Arc::clone(network) })
    }

    pub(super) fn mac(&self) -> Mac {
        self.record.mac
    }

    /// Its own addresses, each with its subnet.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (IpAddr, &SubnetRecord)> {
        let own = self.record.addresses.iter();
        own.filter_map(move |own| Some((own.address, &**self.network.subnets.get(&own.subnet)?)))
    }

    /// Its own addresses of IPv4.
    pub(super) fn ipv4(&self) -> impl Iterator<Item = (Ipv4Addr, &SubnetRecord)> {
        self.addresses().filter_map(|(own, subnet)| Some((ipv4(own)?, subnet)))
    }

    /// Its own addresses of IPv6 that it is told, or told how to make.
    pub(super) fn ipv6(&self) -> impl Iterator<Item = (Ipv6Addr, &SubnetRecord)> {
        let told = self.addresses().filter(|(_, subnet)| subnet.has_dhcp);
        told.filter_map(|(own, subnet)| Some((ipv6(own)?, subnet)))
    }

    /// Where it asks for names by IPv6: the servers of its subnets, or else the network itself.
    pub(super) fn dns_servers_6(&self) -> Vec<Ipv6Addr> {
        let named = self.ipv6().flat_map(|(_, subnet)| &subnet.dns_servers);
        let mut servers: Vec<Ipv6Addr> = named.copied().filter_map(ipv6).collect();
        servers.dedup();
        if servers.is_empty() { vec![OWN_6] } else { servers }
    }

    /// What it is called in its domain.
    pub(super) fn host(&self) -> Option<String> {
        self.record.addresses.first().map(|own| hosts::host(&self.record.dns_name, own.address))
    }

    pub(super) fn domain(&self) -> &str {
        hosts::domain(&self.network.dns_domain)
    }
}

/// An address, if it is one of IPv4.
pub(super) fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// An address, if it is one of IPv6.
pub(super) fn ipv6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::examples::{Fixture, devices};

    #[test]
    fn only_who_has_changed_is_told_of() {
        let mut town = Fixture::new();
        town.cloud.port((town.network, town.subnets[0]), "10.0.0.6", "host-1");
        let before = town.book();
        assert!(before.next(&town.cloud.plan, &devices(&town.cloud.plan)).is_none());
        town.port(|port| port.dns_name = "web".to_owned());
        let plan = town.cloud.next();
        let after = before.next(plan, &devices(plan)).unwrap();
        let changes = after.changes(&before).map(|(_, guest, old)| (guest.port, old.is_some()));
        assert_eq!(changes.collect::<Vec<_>>(), [(town.port, true)]);
        assert_eq!(before.changes(&GuestDirectory::default()).count(), 2);
        town.cloud.port((town.network, town.subnets[0]), "10.0.0.7", "host-2");
        let plan = town.cloud.next();
        let last = after.next(plan, &devices(plan)).unwrap();
        assert!(Arc::ptr_eq(&last.guests, &after.guests));
    }
}
