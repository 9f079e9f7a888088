//! The directory of guests by interface. Pure.
//!
//! A directory is immutable. Unchanged entries are shared with the previous directory, so changes can be
//! detected by comparing pointers.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use prismnet_fabric::{Device, Mac, Vni};
use uuid::Uuid;

use super::{
    SERVICE_IPV6,
    hosts::{self, HostNames, Viewer},
};
use crate::{
    desired_state::Records,
    metadata::records::{PortRecord, SubnetRecord},
    plan::{Net, Plan, Topology},
};

/// All guests on this node.
#[derive(Debug, Default)]
pub(crate) struct GuestDirectory {
    /// Keyed by host-side interface index.
    guests: Arc<BTreeMap<u32, Arc<Guest>>>,
    /// The guests' devices, by port ID.
    devices: Arc<BTreeMap<Uuid, Device>>,
    /// The host names of every network that this node needs.
    networks: BTreeMap<Vni, Arc<HostNames>>,
    /// The projects of the ports in `networks`, among others.
    projects: Records<String>,
}

/// A client of the guest services: a port and its network.
#[derive(Debug)]
pub(crate) struct Guest {
    pub(crate) port: Uuid,
    pub(crate) project: Arc<String>,
    pub(crate) record: Arc<PortRecord>,
    pub(super) network: Arc<Topology>,
}

impl GuestDirectory {
    /// Builds the directory for a new plan. Returns `None` if nothing has changed.
    pub(crate) fn next(&self, plan: &Plan, devices: &BTreeMap<Uuid, Device>) -> Option<Self> {
        let next = |(vni, (topology, net)): (&Vni, &(Arc<Topology>, Arc<Net>))| {
            (*vni, HostNames::next(self.networks.get(vni), plan, topology, net))
        };
        let networks: BTreeMap<Vni, Arc<HostNames>> = plan.needed.iter().map(next).collect();
        let has_same_guests = |(vni, hosts): (&Vni, &Arc<HostNames>)| {
            self.networks.get(vni).is_some_and(|previous| previous.has_same_guests(hosts))
        };
        let has_same_devices = self.networks.len() == networks.len() && *self.devices == *devices;
        if has_same_devices && networks.iter().all(has_same_guests) {
            let guests = Arc::clone(&self.guests);
            let devices = Arc::clone(&self.devices);
            return (!entries_ptr_eq(&self.networks, &networks)).then(|| Self {
                guests,
                devices,
                networks,
                projects: plan.projects.clone(),
            });
        }
        let guests = self.next_guests(plan, devices);
        let is_unchanged = entries_ptr_eq(&self.guests, &guests) && entries_ptr_eq(&self.networks, &networks);
        let guests = Arc::new(guests);
        let devices = Arc::new(devices.clone());
        (!is_unchanged).then(|| Self { guests, devices, networks, projects: plan.projects.clone() })
    }

    fn next_guests(&self, plan: &Plan, devices: &BTreeMap<Uuid, Device>) -> BTreeMap<u32, Arc<Guest>> {
        let mut guests = BTreeMap::new();
        for (topology, net) in plan.needed.values() {
            for id in net.plugs.keys() {
                if let (Some(device), Some(record)) = (devices.get(id), net.ports().get(id)) {
                    let previous = self.guests.get(&device.interface);
                    let project = plan.projects.get(id).cloned().unwrap_or_default();
                    guests.insert(device.interface, Guest::next(previous, (*id, record), project, topology));
                }
            }
        }
        guests
    }

    /// All guests, by their interfaces.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, &Arc<Guest>)> {
        self.guests.iter().map(|(interface, guest)| (*interface, guest))
    }

    /// Returns the guest attached through an interface.
    pub(super) fn guest(&self, interface: u32) -> Option<&Arc<Guest>> {
        self.guests.get(&interface)
    }

    /// Returns the guests that are new or changed since `previous`, each with its interface and its old
    /// value.
    pub(super) fn changes<'a>(
        &'a self,
        previous: &'a Self,
    ) -> impl Iterator<Item = (u32, &'a Guest, Option<&'a Guest>)> {
        self.guests.iter().filter_map(move |(interface, guest)| {
            let old = previous.guests.get(interface);
            let is_unchanged = old.is_some_and(|old| Arc::ptr_eq(old, guest));
            (!is_unchanged).then(|| (*interface, &**guest, old.map(|old| &**old)))
        })
    }

    pub(super) fn viewer<'a>(&'a self, guest: &'a Guest) -> Viewer<'a> {
        Viewer { project: guest.project.as_str(), projects: &self.projects }
    }

    /// Returns the networks whose names a guest may resolve: its own, and those that it reaches through
    /// routers.
    pub(super) fn visible_networks(&self, guest: &Guest) -> impl Iterator<Item = &HostNames> {
        let guest_network = self.networks.get(&guest.network.vni);
        let neighbors = guest_network.into_iter().flat_map(|guest_network| guest_network.neighbors());
        let neighbors = neighbors.filter_map(move |vni| self.networks.get(&vni));
        guest_network.into_iter().chain(neighbors).map(|hosts| &**hosts)
    }
}

/// Whether both maps have the same keys and pointer-equal values.
fn entries_ptr_eq<K: PartialEq, T>(one: &BTreeMap<K, Arc<T>>, other: &BTreeMap<K, Arc<T>>) -> bool {
    let mut pairs = one.iter().zip(other);
    one.len() == other.len() && pairs.all(|(one, other)| one.0 == other.0 && Arc::ptr_eq(one.1, other.1))
}

impl Guest {
    fn next(
        previous: Option<&Arc<Self>>,
        (port, record): (Uuid, &Arc<PortRecord>),
        project: Arc<String>,
        network: &Arc<Topology>,
    ) -> Arc<Self> {
        let is_unchanged = |previous: &&Arc<Self>| {
            previous.port == port
                && previous.project == project
                && Arc::ptr_eq(&previous.record, record)
                && Arc::ptr_eq(&previous.network, network)
        };
        if let Some(unchanged) = previous.filter(is_unchanged) {
            return Arc::clone(unchanged);
        }
        Arc::new(Self { port, project, record: Arc::clone(record), network: Arc::clone(network) })
    }

    pub(super) fn mac(&self) -> Mac {
        self.record.mac
    }

    /// Returns the port's fixed addresses, each with its subnet.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (IpAddr, &SubnetRecord)> {
        let fixed = self.record.addresses.iter();
        fixed.filter_map(move |fixed| Some((fixed.address, &**self.network.subnets.get(&fixed.subnet)?)))
    }

    /// Returns the port's IPv4 addresses, each with its subnet.
    pub(super) fn ipv4(&self) -> impl Iterator<Item = (Ipv4Addr, &SubnetRecord)> {
        self.addresses().filter_map(|(address, subnet)| Some((as_ipv4(address)?, subnet)))
    }

    /// Returns the port's IPv6 addresses that are configured by DHCPv6 or SLAAC.
    pub(super) fn ipv6(&self) -> impl Iterator<Item = (Ipv6Addr, &SubnetRecord)> {
        let with_dhcp = self.addresses().filter(|(_, subnet)| subnet.has_dhcp);
        with_dhcp.filter_map(|(address, subnet)| Some((as_ipv6(address)?, subnet)))
    }

    /// Returns the IPv6 DNS servers of the guest's subnets, or the built-in resolver if they have none.
    pub(super) fn dns_servers_6(&self) -> Vec<Ipv6Addr> {
        let configured = self.ipv6().flat_map(|(_, subnet)| &subnet.dns_servers);
        let mut servers: Vec<Ipv6Addr> = configured.copied().filter_map(as_ipv6).collect();
        servers.dedup();
        if servers.is_empty() { vec![SERVICE_IPV6] } else { servers }
    }

    /// Returns the guest's host name, without the domain.
    pub(super) fn hostname(&self) -> Option<String> {
        self.record.addresses.first().map(|fixed| hosts::host_name(&self.record.dns_name, fixed.address))
    }

    pub(super) fn domain(&self) -> &str {
        hosts::domain(&self.network.dns_domain)
    }
}

pub(super) fn as_ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

pub(super) fn as_ipv6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::fixtures::{Fixture, devices};

    #[test]
    fn changes_lists_only_changed_guests() {
        let mut fixture = Fixture::new();
        fixture.cloud.add_port((fixture.network, fixture.subnets[0]), "10.0.0.6", "host-1");
        let before = fixture.directory();
        assert!(before.next(&fixture.cloud.plan, &devices(&fixture.cloud.plan)).is_none());
        fixture.set_port(|port| port.dns_name = "web".to_owned());
        let plan = fixture.cloud.replan();
        let after = before.next(plan, &devices(plan)).unwrap();
        let changes = after.changes(&before).map(|(_, guest, old)| (guest.port, old.is_some()));
        assert_eq!(changes.collect::<Vec<_>>(), [(fixture.port, true)]);
        assert_eq!(before.changes(&GuestDirectory::default()).count(), 2);
        fixture.cloud.add_port((fixture.network, fixture.subnets[0]), "10.0.0.7", "host-2");
        let plan = fixture.cloud.replan();
        let last = after.next(plan, &devices(plan)).unwrap();
        assert!(Arc::ptr_eq(&last.guests, &after.guests));
    }
}
