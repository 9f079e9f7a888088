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

use crate::{devices::DeviceState, plan::Plan};

/// The desired table contents, cached so that unchanged rows keep their `Arc`.
#[derive(Debug, Default)]
pub(super) struct Tables {
    node_rows: Arc<Rows>,
    networks: BTreeMap<Vni, NetworkRows>,
}

/// The rows of a network, and the inputs that they were built from.
#[derive(Debug)]
struct NetworkRows {
    network: Arc<Network>,
    /// The addresses that need rows, or `None` for all.
    targets: Option<BTreeSet<IpAddr>>,
    base_rows: Arc<Rows>,
    /// Keyed by the ID of each chunk's first port.
    ports: BTreeMap<Uuid, Arc<PortRows>>,
}

/// The rows of one chunk of a network's ports, and their inputs.
#[derive(Debug)]
struct PortRows {
    chunk: Chunk<Port>,
    /// The local devices whose port IDs are in the chunk's range.
    devices: BTreeMap<Uuid, Device>,
    rows: Arc<Rows>,
}

/// Returns the node's overlay and service interfaces, by role.
fn roles(device_state: &DeviceState) -> BTreeMap<Role, u32> {
    let roles = [(Role::Overlay, device_state.overlay), (Role::Services, device_state.services)];
    roles.into_iter().filter_map(|(role, interface)| Some((role, interface?))).collect()
}

/// Returns the eBPF hook to attach to each interface.
pub(super) fn hooks(device_state: &DeviceState) -> BTreeMap<u32, Hook> {
    let node_hooks = roles(device_state).into_iter().map(|(role, interface)| {
        let hook = match role {
            Role::Overlay => Hook::Overlay,
            Role::Services => Hook::Services,
        };
        (interface, hook)
    });
    let uplinks = device_state.local.outsides.values().map(|interface| (*interface, Hook::Outside));
    let guests = device_state.local.devices.values().map(|device| (device.interface, Hook::Guest));
    let vips = device_state.vips.keys().map(|interface| (*interface, Hook::Vip));
    node_hooks.chain(uplinks).chain(guests).chain(vips).collect()
}

impl Tables {
    /// Rebuilds the rows whose inputs have changed and returns the desired rows of all parts.
    pub(super) fn update(&mut self, plan: &Plan, device_state: &DeviceState) -> BTreeMap<Part, Arc<Rows>> {
        let tunnel_endpoints = plan.tunnel_endpoints();
        let blocks = plan.blocks().clone();
        let mut node_rows =
            Rows { interfaces: roles(device_state), machines: tunnel_endpoints, blocks, ..Rows::default() };
        node_rows.describe_node(
            device_state.addresses.iter().copied(),
            plan.successor(),
            device_state.vxlan_port,
        );
        for (vni, (topology, _)) in &plan.needed {
            topology
                .next_hops
                .iter()
                .for_each(|(destination, gateway)| node_rows.add_next_hop(*vni, *destination, *gateway));
        }
        if *self.node_rows != node_rows {
            self.node_rows = Arc::new(node_rows);
        }
        let mut next = BTreeMap::new();
        for (vni, (_, net)) in &plan.needed {
            next.insert(*vni, self.build_network_rows(*vni, &net.network, None, &device_state.local));
        }
        for (vni, (net, targets)) in &plan.targets {
            next.insert(
                *vni,
                self.build_network_rows(*vni, &net.network, Some(targets), &device_state.local),
            );
        }
        self.networks = next;
        let networks = self.networks.iter().flat_map(|(vni, cached)| cached.parts(*vni));
        let parts = plan.rules().chain(networks).map(|(part, rows)| (part, Arc::clone(rows)));
        parts.chain([(Part::Machine, Arc::clone(&self.node_rows))]).collect()
    }

    fn build_network_rows(
        &self,
        vni: Vni,
        network: &Arc<Network>,
        targets: Option<&BTreeSet<IpAddr>>,
        local: &LocalState,
    ) -> NetworkRows {
        let previous = self.networks.get(&vni);
        let retain_targets = |mut rows: Rows| {
            if let Some(targets) = targets {
                rows.endpoints.retain(|(_, address), _| targets.contains(address));
            }
            rows
        };
        let base_rows = retain_targets(network.own_rows(vni, local));
        let unchanged =
            previous.map(|previous| &previous.base_rows).filter(|previous| ***previous == base_rows);
        let base_rows = unchanged.cloned().unwrap_or_else(|| Arc::new(base_rows));
        // Port rows depend only on these properties of the network.
        let reusable = previous.filter(|previous| {
            previous.targets.as_ref() == targets
                && previous.network.is_enabled == network.is_enabled
                && previous.network.is_unrecorded == network.is_unrecorded
        });
        let mut ports = BTreeMap::new();
        for chunk in network.ports.chunks() {
            let (Some((first, _)), Some((last, _))) = (chunk.first(), chunk.last()) else { continue };
            let devices = local.devices.range(*first..=*last);
            let is_unchanged = |cached: &&Arc<PortRows>| {
                Arc::ptr_eq(&cached.chunk, chunk) && cached.devices.iter().eq(devices.clone())
            };
            let cached =
                reusable.and_then(|previous| previous.ports.get(first)).filter(is_unchanged).cloned();
            let build = || PortRows {
                chunk: Arc::clone(chunk),
                devices: devices.clone().map(|(id, device)| (*id, *device)).collect(),
                rows: Arc::new(retain_targets(network.port_rows(vni, chunk, local))),
            };
            ports.insert(*first, cached.unwrap_or_else(|| Arc::new(build())));
        }
        NetworkRows { network: Arc::clone(network), targets: targets.cloned(), base_rows, ports }
    }
}

impl NetworkRows {
    fn parts(&self, vni: Vni) -> impl Iterator<Item = (Part, &Arc<Rows>)> {
        let ports = self.ports.iter().map(move |(first, cached)| (Part::Ports(vni, *first), &cached.rows));
        iter::once((Part::Network(vni), &self.base_rows)).chain(ports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures::Cloud;

    #[test]
    fn only_changed_parts_are_rebuilt() {
        let mut cloud = Cloud::new();
        let networks = [1, 2].map(|vni| cloud.add_network(vni, "10.0.0.0/24"));
        let ports = networks.map(|network| cloud.add_port(network, "10.0.0.5", "host-1"));
        let mut device_state = DeviceState { overlay: Some(2), services: Some(6), ..DeviceState::default() };
        for (id, interface) in ports.into_iter().zip([3, 4]) {
            device_state.local.devices.insert(id, Device { interface, is_namespace: true });
        }
        let mut tables = Tables::default();
        let before = tables.update(cloud.replan(), &device_state);
        let parts: BTreeSet<_> = before.keys().copied().collect();
        let expected = [Part::Machine, Part::Network(1), Part::Ports(1, ports[0]), Part::Ports(2, ports[1])];
        // Both ports share the empty set of security groups.
        assert!(parts.len() == 6 && expected.iter().all(|part| parts.contains(part)), "{parts:?}");
        assert_eq!(hooks(&device_state).into_keys().collect::<Vec<_>>(), [2, 3, 4, 6]);
        // The first port's interface was deleted and recreated with a new index.
        device_state.local.devices.insert(ports[0], Device { interface: 5, is_namespace: true });
        let after = tables.update(cloud.replan(), &device_state);
        let changed = after.iter().filter(|(part, rows)| !Arc::ptr_eq(rows, &before[*part]));
        assert_eq!(changed.map(|(part, _)| *part).collect::<Vec<_>>(), [Part::Ports(1, ports[0])]);
    }
}
