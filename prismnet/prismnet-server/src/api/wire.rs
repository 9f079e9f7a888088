//! Converts stored records to API messages.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::v1::{self, binding::Place};
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::{
        keys::Kind,
        records::{
            AddressGroupRecord, Annotations, BindingRecord, FloatingIpRecord, ForwardRecord, GroupRecord,
            Ipv6Mode, LanRecord, NetworkRecord, PairRecord, PlugRecord, PortRecord, RemoteRecord,
            RouteRecord, RouterRecord, RuleRecord, SubnetRecord,
        },
    },
    quota::{QuotaUsage, resource_name},
    status::Finding,
};

/// Converts a network. Only operators see its VNI and allowed projects.
pub(super) fn network(
    stored: Stored<NetworkRecord>,
    subnets: &[Uuid],
    is_for_operators: bool,
) -> v1::Network {
    let Stored { project, id, version, record } = stored;
    let (physical_network, vlan_id) =
        record.physical.map(|physical| (physical.name, physical.vlan)).unwrap_or_default();
    let LanRecord { interface, nodes, vlan } = record.lan.unwrap_or_default();
    let node_entries = nodes.into_iter().map(|(node, interface)| format!("{node}={interface}"));
    v1::Network {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        mtu: record.mtu.into(),
        shared: record.is_shared,
        external: record.is_external,
        physical_network,
        vlan_id: vlan_id.or(vlan).unwrap_or_default().into(),
        lan_interfaces: interface.into_iter().chain(node_entries).collect(),
        vni: if is_for_operators { record.vni } else { 0 },
        port_security_enabled: record.guards_ports,
        dns_domain: record.dns_domain,
        flow_records: !record.is_unrecorded,
        nat: record.has_nat,
        allowed_projects: record
            .allowed_projects
            .filter(|_| is_for_operators)
            .map(|ids| v1::Texts { texts: ids.into_iter().collect() }),
        subnet_ids: subnets.iter().map(Uuid::to_string).collect(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

pub(super) fn subnet(stored: Stored<SubnetRecord>) -> v1::Subnet {
    let Stored { project, id, version, record } = stored;
    let range = |(first, last): &(IpAddr, IpAddr)| v1::AddressRange {
        first: first.to_string(),
        last: last.to_string(),
    };
    v1::Subnet {
        id: id.to_string(),
        project_id: project,
        network_id: record.network.to_string(),
        name: record.name,
        description: record.description,
        cidr: record.cidr.to_string(),
        gateway: record.gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
        allocation_ranges: record.ranges.iter().map(range).collect(),
        dhcp: record.has_dhcp,
        routed: record.is_routed,
        dns_servers: record.dns_servers.iter().map(ToString::to_string).collect(),
        host_routes: record.routes.iter().map(route).collect(),
        ipv6_mode: ipv6_mode(record.ipv6_mode).into(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

fn ipv6_mode(mode: Option<Ipv6Mode>) -> v1::Ipv6Mode {
    match mode {
        None => v1::Ipv6Mode::Unspecified,
        Some(Ipv6Mode::Stateful) => v1::Ipv6Mode::Stateful,
        Some(Ipv6Mode::Stateless) => v1::Ipv6Mode::Stateless,
        Some(Ipv6Mode::Slaac) => v1::Ipv6Mode::Slaac,
    }
}

pub(super) fn port(stored: Stored<PortRecord>) -> v1::Port {
    let Stored { project, id, version, record } = stored;
    let fixed_ips = record.addresses.iter().map(|fixed| v1::FixedIp {
        subnet_id: if fixed.subnet == record.network { String::new() } else { fixed.subnet.to_string() },
        address: fixed.address.to_string(),
    });
    let holder = |is_owner: bool| {
        let holder = record.holder().filter(|holder| holder.is_owner == is_owner);
        holder.map(ToString::to_string).unwrap_or_default()
    };
    v1::Port {
        owner: holder(true),
        used_by: holder(false),
        id: id.to_string(),
        project_id: project,
        network_id: record.network.to_string(),
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        mac_address: record.mac.to_string(),
        fixed_ips: fixed_ips.collect(),
        security_group_ids: record.groups.iter().map(Uuid::to_string).collect(),
        allowed_addresses: record.pairs.iter().map(allowed_address).collect(),
        port_security_enabled: record.is_guarded,
        device_id: record.device_id,
        device_owner: record.device_owner,
        binding: record.binding.map(binding),
        bandwidth_mbps: record.bandwidth_mbps.unwrap_or(0),
        dhcp_server: record.is_dhcp_server,
        forwards: record.forwards.iter().map(forward).collect(),
        dns_name: record.dns_name,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

/// Formats a prefix, omitting the length if it is a single address.
fn prefix(prefix: &IpNet) -> String {
    match prefix.prefix_len() == prefix.max_prefix_len() {
        true => prefix.addr().to_string(),
        false => prefix.to_string(),
    }
}

fn forward(record: &ForwardRecord) -> v1::PortForward {
    v1::PortForward {
        protocol: record.protocol.into(),
        first_port: record.first_port.into(),
        last_port: record.last_port.into(),
        guest_port: record.guest_port.into(),
    }
}

fn allowed_address(pair: &PairRecord) -> v1::AllowedAddress {
    let mac_address = pair.mac.map(|mac| mac.to_string()).unwrap_or_default();
    v1::AllowedAddress { address: prefix(&pair.prefix), mac_address }
}

fn binding(BindingRecord { machine: node, plug }: BindingRecord) -> v1::Binding {
    let place = match plug {
        PlugRecord::Namespace { path, interface } => Place::Namespace(v1::NamespacePlace { path, interface }),
        PlugRecord::Tap { device, user } => {
            Place::Tap(v1::TapPlace { device: device.unwrap_or_default(), user })
        }
        PlugRecord::Host { .. } => return v1::Binding { machine: node, place: None },
    };
    v1::Binding { machine: node, place: Some(place) }
}

pub(super) fn group(stored: Stored<GroupRecord>) -> v1::SecurityGroup {
    let Stored { project, id, version, record } = stored;
    v1::SecurityGroup {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

pub(super) fn rule(group: Uuid, stored: Stored<RuleRecord>) -> v1::Rule {
    let Stored { project, id, version, record } = stored;
    let direction = if record.is_egress { v1::Direction::Egress } else { v1::Direction::Ingress };
    let ethertype = if record.is_ipv6 { v1::EtherType::Ipv6 } else { v1::EtherType::Ipv4 };
    let mut rule = v1::Rule {
        id: id.to_string(),
        project_id: project,
        security_group_id: group.to_string(),
        direction: direction.into(),
        ethertype: ethertype.into(),
        protocol: record.protocol.map(u32::from),
        port_range_min: record.first_port.map(u32::from),
        port_range_max: record.last_port.map(u32::from),
        description: record.description,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
        ..v1::Rule::default()
    };
    match record.remote {
        RemoteRecord::Anybody => {}
        RemoteRecord::Prefix(prefix) => rule.remote_ip_prefix = prefix.to_string(),
        RemoteRecord::Group(group) => rule.remote_group_id = group.to_string(),
        RemoteRecord::AddressGroup(group) => rule.remote_address_group_id = group.to_string(),
    }
    rule
}

pub(super) fn address_group(stored: Stored<AddressGroupRecord>) -> v1::AddressGroup {
    let Stored { project, id, version, record } = stored;
    v1::AddressGroup {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        addresses: record.prefixes.iter().map(ToString::to_string).collect(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
    }
}

/// Converts a router. The caller supplies the interfaces, whose addresses are in port records.
pub(super) fn router(stored: Stored<RouterRecord>, interfaces: Vec<v1::RouterInterface>) -> v1::Router {
    let Stored { project, id, version, record } = stored;
    let gateway = record.outside.as_ref();
    v1::Router {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        external_network_id: gateway.map(|gateway| gateway.network.to_string()).unwrap_or_default(),
        external_address: gateway.map(|gateway| gateway.address.to_string()).unwrap_or_default(),
        snat: gateway.is_some_and(|gateway| gateway.translates),
        routes: record.routes.iter().map(route).collect(),
        interfaces,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

fn route(route: &RouteRecord) -> v1::Route {
    v1::Route { destination: route.destination.to_string(), next_hop: route.next_hop.to_string() }
}

pub(super) fn floating_ip(stored: Stored<FloatingIpRecord>) -> v1::FloatingIp {
    let Stored { project, id, version, record } = stored;
    let target = record.target.as_ref();
    v1::FloatingIp {
        dns_name: record.dns_name,
        id: id.to_string(),
        project_id: project,
        address: record.address.to_string(),
        external_network_id: record.network.to_string(),
        port_id: target.map(|target| target.port.to_string()).unwrap_or_default(),
        fixed_address: target.map(|target| target.address.to_string()).unwrap_or_default(),
        router_id: target.map(|target| target.router.to_string()).unwrap_or_default(),
        description: record.description,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(&record.notes),
    }
}

fn notes(notes: &Annotations) -> Option<v1::Notes> {
    let Annotations { tags, others, .. } = notes;
    let tags = v1::Tags { tags: tags.iter().cloned().collect() };
    let note = |(name, value): (&String, &String)| v1::Note { name: name.clone(), value: value.clone() };
    let message = v1::Notes { tags: Some(tags), others: others.iter().map(note).collect() };
    (!notes.is_empty()).then_some(message)
}

pub(super) fn finding(Finding { is_healthy, message, nodes }: Finding) -> v1::Finding {
    v1::Finding { is_well: is_healthy, message, machines: nodes }
}

/// Converts a project's usage and quotas.
pub(super) fn project(id: String, name: String, usage: &QuotaUsage, budgets: Vec<v1::Quota>) -> v1::Project {
    let quota = |kind| {
        let (used, limit) = usage.usage_and_limit(kind);
        v1::Quota { resource: resource_name(kind).to_owned(), used, limit }
    };
    v1::Project { id, name, is_closed: usage.is_closed(), quotas: Kind::ALL.map(quota).to_vec(), budgets }
}

pub(super) fn saturating_i64(unix_ms: u64) -> i64 {
    i64::try_from(unix_ms).unwrap_or(i64::MAX)
}
