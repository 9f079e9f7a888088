//! What a plan requires of the node, and which ports fail without it. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use photon_runtime::errors::chain;
use prismnet_ebpf::{LAN_PORTS_MAX, vlan_interface};
use prismnet_fabric::{Hop, Vni, reserved::NAT_NETWORK};
use uuid::Uuid;

use crate::{
    devices::{DeviceErrors, DeviceSpecs, LanSpec, NAT_LINK, Purpose, Uplink},
    metadata::records::{LanRecord, PlugRecord},
    plan::{Plan, Topology},
};

/// Returns the devices that the node needs. `physical` maps physical network names to the node's interfaces.
pub(super) fn device_specs(plan: &Plan, physical: &BTreeMap<String, String>) -> DeviceSpecs {
    let uplink_for = |topology: &Topology| {
        if topology.vni == NAT_NETWORK {
            return Some((
                NAT_NETWORK,
                Uplink { physical: "NAT".to_owned(), interface: Some(NAT_LINK.to_owned()), vlan: None },
            ));
        }
        let record = topology.physical.as_ref()?;
        let uplink = Uplink {
            physical: record.name.clone(),
            interface: physical.get(&record.name).cloned(),
            vlan: record.vlan.map(|number| (number, vlan_interface(topology.vni))),
        };
        Some((topology.vni, uplink))
    };
    DeviceSpecs {
        plugs: plan.plugs().map(|(id, plug)| (id, Arc::clone(plug))).collect(),
        uplinks: plan.needed.values().filter_map(|(topology, _)| uplink_for(topology)).collect(),
        lans: plan
            .needed
            .iter()
            .filter_map(|(vni, (topology, _))| Some((*vni, lan_spec(plan, topology)?)))
            .collect(),
        ..DeviceSpecs::default()
    }
}

/// Returns `None` unless the network is a LAN network that this node is on.
fn lan_spec(plan: &Plan, topology: &Topology) -> Option<LanSpec> {
    let lan = topology.lan.as_ref()?;
    let mut interface = lan.interface_of(plan.node())?;
    // The remembered uplink does not follow a backup route into another network.
    let links = plan.access.hosts.get(plan.node()).and_then(|host| host.links.as_ref());
    if interface == LanRecord::UPLINK
        && let Some(uplink) = links.and_then(|links| links.exposure.uplinks.first())
    {
        interface = uplink;
    }
    Some(LanSpec::new(topology.vni, interface.to_owned(), lan.vlan, lan_fix(plan, lan)))
}

/// Returns the command that names this node's interface. It repeats the other entries, because `--lan` replaces
/// the list.
fn lan_fix(plan: &Plan, lan: &LanRecord) -> String {
    let node = plan.node();
    let others = plan.nodes().filter(|other| *other != node);
    let others = others.filter_map(|other| Some(format!("{other}={}", lan.nodes.get(other)?)));
    let mut entries: Vec<String> = lan.interface.iter().cloned().chain(others).collect();
    entries.push(format!("{node}=INTERFACE"));
    format!("photon net update NETWORK --lan {}", entries.join(","))
}

/// Returns the local ports that have failed, each with the reason.
pub(super) fn failures(plan: &Plan, errors: &DeviceErrors) -> BTreeMap<Uuid, String> {
    let mut failures = plan.outdated.clone();
    for (purpose, error) in errors {
        let reason = chain(error).to_string();
        match purpose {
            Purpose::Port(id) => {
                failures.insert(*id, reason);
            }
            // A single node does not need the overlay.
            Purpose::Overlay if plan.peers.is_empty() => {}
            // Without the services, guests cannot get their addresses by DHCP.
            Purpose::Overlay | Purpose::Services => mark_failed(&mut failures, plan, &reason, |_| true),
            Purpose::Uplink(vni) => {
                let affected = networks_routed_through(plan, *vni);
                mark_failed(&mut failures, plan, &reason, |network| affected.contains(&network));
            }
        }
    }
    for (topology, net) in plan.needed.values().filter(|(topology, _)| !topology.node_addresses.is_empty()) {
        for (id, port) in net.plugs.keys().filter_map(|id| Some((id, net.network.ports.get(id)?))) {
            if let Some(address) = port.addresses.intersection(&topology.node_addresses).next() {
                let fix = "photon net port update PORT --address ADDRESS";
                failures.insert(*id, format!("a node has {address} too; give the port another with: {fix}"));
            }
        }
    }
    for (topology, net) in plan.needed.values() {
        let Some(lan) = &topology.lan else { continue };
        let guests = net.plugs.iter().filter(|(_, plug)| !matches!(plug.attachment, PlugRecord::Host { .. }));
        let (connected, reason) = match lan.interface_of(plan.node()) {
            Some(_) => (LAN_PORTS_MAX, "the LAN network has too many ports on this node".to_owned()),
            None => (0, format!("this node is not on the LAN; add it with: {}", lan_fix(plan, lan))),
        };
        failures.extend(guests.skip(connected).map(|(id, _)| (*id, reason.clone())));
    }
    failures
}

/// Returns the networks that have a route through `external`, possibly including `external` itself.
fn networks_routed_through(plan: &Plan, external: Vni) -> BTreeSet<Vni> {
    let uses_external = |hop: &Hop| matches!(hop, Hop::Outside { network, .. } if *network == external);
    let networks = plan.fabric.networks.iter();
    networks.filter(|(_, network)| network.routes.values().any(uses_external)).map(|(vni, _)| *vni).collect()
}

/// Records `reason` for all local ports in affected networks, unless they already have an error.
fn mark_failed(
    failures: &mut BTreeMap<Uuid, String>,
    plan: &Plan,
    reason: &str,
    is_affected: impl Fn(Vni) -> bool,
) {
    for (id, _) in plan.plugs().filter(|(_, plug)| is_affected(plug.network)) {
        failures.entry(id).or_insert_with(|| reason.to_owned());
    }
}

/// Logs new failures, once per reason, and the number of recovered ports.
pub(super) fn log_changes(previous: &BTreeMap<Uuid, String>, current: &BTreeMap<Uuid, String>) {
    let mut new_failures: BTreeMap<&str, Vec<Uuid>> = BTreeMap::new();
    for (id, why) in current.iter().filter(|(id, why)| previous.get(*id) != Some(*why)) {
        new_failures.entry(why).or_default().push(*id);
    }
    for (why, ports) in new_failures {
        let port = ports.first().map(Uuid::to_string);
        tracing::warn!(port, ports = ports.len(), why, "ports failed on this node");
    }
    let recovered = previous.keys().filter(|id| !current.contains_key(*id)).count();
    if recovered > 0 {
        tracing::info!(ports = recovered, "failed ports have recovered or were removed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        devices::DeviceError,
        metadata::{
            keys::{self, Kind},
            records::{HostRecord, NetworkRecord, PhysicalRecord, SubnetRecord},
        },
        plan::fixtures::{self, Cloud},
    };

    #[test]
    fn remote_port_needs_no_local_device() {
        let mut cloud = Cloud::new();
        let physical = BTreeMap::new();
        let network = cloud.add_network(1, "10.0.0.0/24");
        cloud.add_port(network, "10.0.0.5", "host-1");
        let before = device_specs(cloud.replan(), &physical);
        cloud.add_port(network, "10.0.0.6", "host-2");
        assert!(device_specs(cloud.replan(), &physical).is_same_as(&before));
        cloud.add_port(network, "10.0.0.7", "host-1");
        assert!(!device_specs(cloud.replan(), &physical).is_same_as(&before));
    }

    #[test]
    fn node_address_in_a_routed_subnet_leads_outside_and_fails_a_port_with_it() {
        let mut cloud = Cloud::new();
        let (network, subnet) = cloud.add_network(1, "2001:db8:5::/64");
        let routed = SubnetRecord { is_routed: true, ..fixtures::subnet(network, "2001:db8:5::/64") };
        cloud.put(&keys::object(Kind::Subnet, "shop", subnet), &routed);
        let port = cloud.add_port((network, subnet), "2001:db8:5::2", "host-1");
        assert!(failures(cloud.replan(), &DeviceErrors::new()).is_empty());
        for (address, has_failed) in
            [(routed.gateway.unwrap(), false), ("2001:db8:5::2".parse().unwrap(), true)]
        {
            cloud.put(&keys::host("host-2"), &HostRecord { links: None, address });
            let plan = cloud.replan();
            let network = &plan.fabric.networks[&1];
            assert!(matches!(network.routes[&address.into()], Hop::Outside { .. }));
            assert!(!network.gateways.contains(&address));
            assert_eq!(failures(plan, &DeviceErrors::new()).contains_key(&port), has_failed);
        }
    }

    #[test]
    fn uplink_error_fails_only_dependent_ports() {
        let mut cloud = Cloud::new();
        let (network, subnet) = cloud.add_network(1, "192.168.1.0/24");
        let physical = Some(PhysicalRecord { name: "office".to_owned(), vlan: Some(100) });
        let record = NetworkRecord { physical, ..fixtures::network(1) };
        cloud.put(&keys::object(Kind::Network, "shop", network), &record);
        let port = cloud.add_port((network, subnet), "192.168.1.5", "host-1");
        let other = cloud.add_network(2, "10.0.0.0/24");
        cloud.add_port(other, "10.0.0.5", "host-1");
        let plan = cloud.replan();
        let specs = device_specs(plan, &BTreeMap::from([("office".to_owned(), "eth1".to_owned())]));
        let uplink = &specs.uplinks[&1];
        assert_eq!(uplink.interface.as_deref(), Some("eth1"));
        assert_eq!(uplink.vlan, Some((100, "pnv00000001".to_owned())));
        assert_eq!((specs.plugs.len(), specs.uplinks.len()), (2, 1));
        let errors = DeviceErrors::from([(Purpose::Uplink(1), DeviceError::NoUplink("office".to_owned()))]);
        let failures = failures(plan, &errors);
        assert!(failures.len() == 1 && failures[&port].contains("node.physical"), "{failures:?}");
    }
}
