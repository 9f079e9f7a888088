//! A guest's metadata in the layouts of EC2 and OpenStack. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use bytes::Bytes;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    SERVICE_IPV4, SERVICE_IPV6,
    directory::Guest,
    instances::{InstanceLookup, pages as instance_pages},
};
use crate::metadata::records::{Ipv6Mode, SubnetRecord};

/// Pages by their paths, which begin with `latest/`, as in EC2, or with `openstack/latest/`.
pub(super) type Pages = BTreeMap<String, Bytes>;

/// Builds all of a guest's metadata pages from its port and from the instance lookup.
pub(super) fn pages(guest: &Guest, lookup: &InstanceLookup) -> Pages {
    let mut pages = ec2_pages(guest);
    let mut meta_data = openstack_meta_data(guest);
    pages.insert(
        "openstack/latest/network_data.json".to_owned(),
        openstack_network_data(guest).to_string().into(),
    );
    match lookup {
        InstanceLookup::NotAnInstance => {}
        InstanceLookup::Instance(instance) => {
            pages.extend(instance_pages::pages(guest, instance));
            instance_pages::extend_meta_data(instance, &mut meta_data);
        }
        InstanceLookup::Unavailable => {
            // An instance's EC2 ID differs from this one. A guest that saw both would run its first-boot
            // setup again.
            pages.remove("latest/meta-data/instance-id");
            return pages;
        }
    }
    pages.insert("openstack/latest/meta_data.json".to_owned(), meta_data.to_string().into());
    pages
}

/// Returns the port's device ID, or the port ID if it has none.
fn instance_id(guest: &Guest) -> String {
    match guest.record.device_id.as_str() {
        "" => guest.port.to_string(),
        device => device.to_owned(),
    }
}

fn fqdn(guest: &Guest) -> Option<String> {
    guest.hostname().map(|host| format!("{host}.{}", guest.domain()))
}

/// Joins values with newlines. Returns `None` if the result is empty.
fn join_lines(texts: impl Iterator<Item = String>) -> Option<String> {
    Some(texts.collect::<Vec<_>>().join("\n")).filter(|text| !text.is_empty())
}

/// See "Instance metadata categories" in the EC2 user guide.
fn ec2_pages(guest: &Guest) -> Pages {
    let mac = guest.mac();
    let name = fqdn(guest);
    let in_family =
        |is_ipv6: bool| guest.addresses().filter(move |(in_family, _)| in_family.is_ipv6() == is_ipv6);
    let addresses = |is_ipv6| join_lines(in_family(is_ipv6).map(|(address, _)| address.to_string()));
    let subnets = |is_ipv6| join_lines(in_family(is_ipv6).map(|(_, subnet)| subnet.cidr.to_string()));
    let groups = || join_lines(guest.record.groups.iter().map(Uuid::to_string));
    let first = |is_ipv6| in_family(is_ipv6).next().map(|(address, _)| address.to_string());
    let guest_entries = [
        ("instance-id", Some(instance_id(guest))),
        ("hostname", name.clone()),
        ("local-hostname", name.clone()),
        ("local-ipv4", first(false)),
        ("ipv6", first(true)),
        ("mac", Some(mac.to_string())),
        ("security-groups", groups()),
    ];
    let interface_entries = [
        ("device-number", Some("0".to_owned())),
        ("interface-id", Some(guest.port.to_string())),
        ("owner-id", Some(guest.project.to_string())),
        ("mac", Some(mac.to_string())),
        ("local-hostname", name),
        ("local-ipv4s", addresses(false)),
        ("subnet-ipv4-cidr-block", subnets(false)),
        ("ipv6s", addresses(true)),
        ("subnet-ipv6-cidr-blocks", subnets(true)),
        ("security-group-ids", groups()),
    ];
    let guest_entries =
        guest_entries.into_iter().map(|(path, text)| (format!("latest/meta-data/{path}"), text));
    let interface_entries = interface_entries
        .into_iter()
        .map(|(path, text)| (format!("latest/meta-data/network/interfaces/macs/{mac}/{path}"), text));
    guest_entries
        .chain(interface_entries)
        .filter_map(|(path, text)| Some((path, Bytes::from(text?))))
        .collect()
}

fn openstack_meta_data(guest: &Guest) -> Value {
    json!({
        "uuid": instance_id(guest),
        "name": guest.hostname(),
        "hostname": fqdn(guest),
        "project_id": *guest.project,
        "launch_index": 0,
    })
}

fn openstack_network_data(guest: &Guest) -> Value {
    let link = guest.port.to_string();
    let networks = guest.addresses().enumerate().map(|(index, (address, subnet))| {
        let mut network = json!({
            "id": format!("network{index}"),
            "network_id": guest.record.network,
            "link": link,
            "type": network_type(subnet),
        });
        if !subnet.has_dhcp {
            network["ip_address"] = json!(address);
            network["netmask"] = json!(subnet.cidr.netmask());
            network["routes"] = routes(address, subnet);
        }
        network
    });
    let servers = guest.addresses().flat_map(|(_, subnet)| dns_servers(subnet));
    json!({
        "links": [{
            "id": link,
            "vif_id": link,
            "type": "phy",
            "ethernet_mac_address": guest.mac(),
            "mtu": guest.network.mtu,
        }],
        "networks": networks.collect::<Vec<_>>(),
        "services": servers.map(|server| json!({ "type": "dns", "address": server })).collect::<Vec<_>>(),
    })
}

/// Returns the `type` in `network_data.json`, which specifies how the guest configures its address.
fn network_type(subnet: &SubnetRecord) -> &'static str {
    match (subnet.has_dhcp, subnet.ipv6_mode) {
        (true, Some(Ipv6Mode::Stateful)) => "ipv6_dhcpv6-stateful",
        (true, Some(Ipv6Mode::Stateless)) => "ipv6_dhcpv6-stateless",
        (true, Some(Ipv6Mode::Slaac)) => "ipv6_slaac",
        (true, None) => "ipv4_dhcp",
        (false, _) if subnet.cidr.addr().is_ipv6() => "ipv6",
        (false, _) => "ipv4",
    }
}

fn routes(address: IpAddr, subnet: &SubnetRecord) -> Value {
    let unspecified = if address.is_ipv6() { "::" } else { "0.0.0.0" };
    let gateway = subnet.gateway.filter(|gateway| *gateway != address);
    let gateway = gateway.map(|gateway| (unspecified.to_owned(), unspecified.to_owned(), gateway));
    let static_routes = subnet.routes.iter().map(|route| {
        (route.destination.network().to_string(), route.destination.netmask().to_string(), route.next_hop)
    });
    let route = |(network, netmask, gateway): (String, String, IpAddr)| json!({ "network": network, "netmask": netmask, "gateway": gateway });
    static_routes.chain(gateway).map(route).collect()
}

fn dns_servers(subnet: &SubnetRecord) -> Vec<IpAddr> {
    if !subnet.dns_servers.is_empty() {
        return subnet.dns_servers.clone();
    }
    vec![if subnet.cidr.addr().is_ipv6() { SERVICE_IPV6.into() } else { SERVICE_IPV4.into() }]
}
