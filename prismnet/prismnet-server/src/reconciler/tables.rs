//! Builds the desired eBPF tables from the plan and the existing interfaces. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::IpAddr,
    sync::Arc,
};

use prismnet_ebpf::Hook;
use prismnet_fabric::{
    Chunk, Device, LocalState, Network, Port, Vni,
    rows::{Part, Role, Rows},
};
use uuid::Uuid;

use crate::{devices::Arranged, plan::Plan};

/// What the tables say. What does not change is the same object.
#[derive(Debug, Default)]
pub(super) struct Tables {
    machine: Arc<Rows>,
    networks: BTreeMap<Vni, Known>,
}

/// The rows of a network, and what they were made of.
#[derive(Debug)]
struct Known {
    network: Arc<Network>,
    /// `None`: all addresses matter.
    targets: Option<BTreeSet<IpAddr>>,
    own: Arc<Rows>,
    /// By the id of the first port of each sheet.
    ports: BTreeMap<Uuid, Arc<KnownPorts>>,
}

/// The same of some of its ports.
#[derive(Debug)]
struct KnownPorts {
    sheet: Chunk<Port>,
    /// Those here that have such ids.
    devices: BTreeMap<Uuid, Device>,
    rows: Arc<Rows>,
}

/// Interfaces of the machine's own that the program has to know.
fn roles(arranged: &Arranged) -> BTreeMap<Role, u32> {
    let roles = [(Role::Overlay, arranged.overlay), (Role::Services, arranged.services)];
    roles.into_iter().filter_map(|(role, interface)| Some((role, interface?))).collect()
}

/// Where the program is to run, by interfaces.
pub(super) fn hooks(arranged: &Arranged) -> BTreeMap<u32, Hook> {
    let own = roles(arranged).into_iter().map(|(role, interface)| {
        let hook = match role {
            Role::Overlay => Hook::Overlay,
            Role::Services => Hook::Services,
        };
        (interface, hook)
    });
    let outsides = arranged.here.outsides.values().map(|interface| (*interface, Hook::Outside));
    let guests = arranged.here.devices.values().map(|device| (device.interface, Hook::Guest));
    let vips = arranged.vips.keys().map(|interface| (*interface, Hook::Vip));
    own.chain(outsides).chain(guests).chain(vips).collect()
}

impl Tables {
    /// What the tables are to say from now on.
    pub(super) fn next(&mut self, plan: &Plan, arranged: &Arranged) -> BTreeMap<Part, Arc<Rows>> {
        let (machines, blocks) = (plan.tunnels(), plan.blocks().clone());
        let mut machine = Rows { interfaces: roles(arranged), machines, blocks, ..Rows::default() };
        machine.describe_node(arranged.addresses.iter().copied(), plan.successor(), arranged.vxlan_port);
        for (vni, (outline, _)) in &plan.needed {
            outline.next_hops.iter().for_each(|(to, gateway)| machine.add_next_hop(*vni, *to, *gateway));
        }
        if *self.machine != machine {
            self.machine = Arc::new(machine);
        }
        let mut next = BTreeMap::new();
        for (vni, (_, net)) in &plan.needed {
            next.insert(*vni, self.network(*vni, &net.network, None, &arranged.here));
        }
        for (vni, (net, targets)) in &plan.targets {
            next.insert(*vni, self.network(*vni, &net.network, Some(targets), &arranged.here));
        }
        self.networks = next;
        let networks = self.networks.iter().flat_map(|(vni, known)| known.parts(*vni));
        let parts = plan.rules().chain(networks).map(|(part, rows)| (part, Arc::clone(rows)));
        parts.chain([(Part::Machine, Arc::clone(&self.machine))]).collect()
    }

    fn network(
        &self,
        vni: Vni,
        network: &Arc<Network>,
        targets: Option<&BTreeSet<IpAddr>>,
        here: &LocalState,
    ) -> Known {
        let before = self.networks.get(&vni);
        let wanted = |mut rows: Rows| {
            if let Some(targets) = targets {
                rows.endpoints.retain(|(_, address), _| targets.contains(address));
            }
            rows
        };
        let own = wanted(network.own_rows(vni, here));
        let same = before.map(|before| &before.own).filter(|before| ***before == own);
        let own = same.cloned().unwrap_or_else(|| Arc::new(own));
        // Whatever else is new in the network, the rows of its ports do not depend on that.
        let alike = before.filter(|before| {
            before.targets.as_ref() == targets
                && before.network.is_enabled == network.is_enabled
                && before.network.is_unrecorded == network.is_unrecorded
        });
        let mut ports = BTreeMap::new();
        for sheet in network.ports.sheets() {
            let (Some((first, _)), Some((last, _))) = (sheet.first(), sheet.last()) else { continue };
            let devices = here.devices.range(*first..=*last);
            let is_same = |known: &&Arc<KnownPorts>| {
                Arc::ptr_eq(&known.sheet, sheet) && known.devices.iter().eq(devices.clone())
            };
            let known = alike.and_then(|before| before.ports.get(first)).filter(is_same).cloned();
            let new = || KnownPorts {
                sheet: Arc::clone(sheet),
                devices: devices.clone().map(|(id, device)| (*id, *device)).collect(),
                rows: Arc::new(wanted(network.port_rows(vni, sheet, here))),
            };
            ports.insert(*first, known.unwrap_or_else(|| Arc::new(new())));
        }
        Known { network: Arc::clone(network), targets: targets.cloned(), own, ports }
    }
}

impl Known {
    fn parts(&self, vni: Vni) -> impl Iterator<Item = (Part, &Arc<Rows>)> {
        let ports = self.ports.iter().map(move |(first, known)| (Part::Ports(vni, *first), &known.rows));
        iter::once((Part::Network(vni), &self.own)).chain(ports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples::Cloud;

    #[test]
    fn only_what_has_changed_is_made_anew() {
        let mut cloud = Cloud::new();
        let networks = [1, 2].map(|vni| cloud.network(vni, "10.0.0.0/24"));
        let ports = networks.map(|network| cloud.port(network, "10.0.0.5", "host-1"));
        let mut arranged = Arranged { overlay: Some(2), services: Some(6), ..Arranged::default() };
        for (id, interface) in ports.into_iter().zip([3, 4]) {
            arranged.here.devices.insert(id, Device { interface, is_namespace: true });
        }
        let mut tables = Tables::default();
        let before = tables.next(cloud.next(), &arranged);
        let parts: BTreeSet<_> = before.keys().copied().collect();
        let expected = [Part::Machine, Part::Network(1), Part::Ports(1, ports[0]), Part::Ports(2, ports[1])];
        // Both ports are in the same groups, which are none.
        assert!(parts.len() == 6 && expected.iter().all(|part| parts.contains(part)), "{parts:?}");
        assert_eq!(hooks(&arranged).into_keys().collect::<Vec<_>>(), [2, 3, 4, 6]);
        // The first port gets another interface, since somebody has deleted the one that it had.
        arranged.here.devices.insert(ports[0], Device { interface: 5, is_namespace: true });
        let after = tables.next(cloud.next(), &arranged);
        let changed = after.iter().filter(|(part, rows)| !Arc::ptr_eq(rows, &before[*part]));
        assert_eq!(changed.map(|(part, _)| *part).collect::<Vec<_>>(), [Part::Ports(1, ports[0])]);
    }
}
