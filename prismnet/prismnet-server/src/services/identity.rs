//! A guest's metadata in the layouts of EC2 and OpenStack. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use bytes::Bytes;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    OWN, OWN_6,
    directory::Guest,
    instances::{InstanceLookup, pages as of_instance},
};
use crate::metadata::records::{Ipv6Mode, SubnetRecord};

/// Pages by their paths, which begin with `latest/`, as in EC2, or with `openstack/latest/`.
pub(super) type Pages = BTreeMap<String, Bytes>;

/// All that a guest finds: what the network knows of it, and what it is told as an instance.
pub(super) fn pages(guest: &Guest, told: &InstanceLookup) -> Pages {
    let (mut pages, mut about) = (of_ec2(guest), about(guest));
    pages.insert("openstack/latest/network_data.json".to_owned(), network(guest).to_string().into());
    match told {
        InstanceLookup::Nothing => {}
        InstanceLookup::Instance(instance) => {
            pages.extend(of_instance::pages(guest, instance));
            of_instance::introduce(instance, &mut about);
        }
        InstanceLookup::Silence => {
            // An instance has another id there. Whoever got this one would begin anew with the right one.
            pages.remove("latest/meta-data/instance-id");
            return pages;
        }
    }
    pages.insert("openstack/latest/meta_data.json".to_owned(), about.to_string().into());
    pages
}

/// What the guest is a part of, or else its port.
fn instance(guest: &Guest) -> String {
    match guest.record.device_id.as_str() {
        "" => guest.port.to_string(),
        device => device.to_owned(),
    }
}

fn full_name(guest: &Guest) -> Option<String> {
    guest.host().map(|host| format!("{host}.{}", guest.domain()))
}

/// One line for each.
fn lines(texts: impl Iterator<Item = String>) -> Option<String> {
    Some(texts.collect::<Vec<_>>().join("\n")).filter(|text| !text.is_empty())
}

/// See "Instance metadata categories" in the guide to EC2.
fn of_ec2(guest: &Guest) -> Pages {
    let (mac, name) = (guest.mac(), full_name(guest));
    let own = |is_ipv6: bool| guest.addresses().filter(move |(own, _)| own.is_ipv6() == is_ipv6);
    let addresses = |is_ipv6| lines(own(is_ipv6).map(|(own, _)| own.to_string()));
    let subnets = |is_ipv6| lines(own(is_ipv6).map(|(_, subnet)| subnet.cidr.to_string()));
    let groups = || lines(guest.record.groups.iter().map(Uuid::to_string));
    let first = |is_ipv6| own(is_ipv6).next().map(|(own, _)| own.to_string());
    let of_guest = [
        ("instance-id", Some(instance(guest))),
        ("hostname", name.clone()),
        ("local-hostname", name.clone()),
        ("local-ipv4", first(false)),
        ("ipv6", first(true)),
        ("mac", Some(mac.to_string())),
        ("security-groups", groups()),
    ];
    let of_interface = [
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
    let of_guest = of_guest.into_iter().map(|(path, text)| (format!("latest/meta-data/{path}"), text));
    let of_interface = of_interface
        .into_iter()
        .map(|(path, text)| (format!("latest/meta-data/network/interfaces/macs/{mac}/{path}"), text));
    of_guest.chain(of_interface).filter_map(|(path, text)| Some((path, Bytes::from(text?)))).collect()
}

fn about(guest: &Guest) -> Value {
    json!({
        "uuid": instance(guest),
        "name": guest.host(),
        "hostname": full_name(guest),
        "project_id": *guest.project,
        "launch_index": 0,
    })
}

fn network(guest: &Guest) -> Value {
    let link = guest.port.to_string();
    let networks = guest.addresses().enumerate().map(|(index, (own, subnet))| {
        let mut network = json!({
            "id": format!("network{index}"),
            "network_id": guest.record.network,
            "link": link,
            "type": kind(subnet),
        });
        if !subnet.has_dhcp {
            network["ip_address"] = json!(own);
            network["netmask"] = json!(subnet.cidr.netmask());
            network["routes"] = routes(own, subnet);
        }
        network
    });
    let servers = guest.addresses().flat_map(|(_, subnet)| servers(subnet));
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

/// How the guest gets an address of a subnet.
fn kind(subnet: &SubnetRecord) -> &'static str {
    match (subnet.has_dhcp, subnet.ipv6_mode) {
        (true, Some(Ipv6Mode::Stateful)) => "ipv6_dhcpv6-stateful",
        (true, Some(Ipv6Mode::Stateless)) => "ipv6_dhcpv6-stateless",
        (true, Some(Ipv6Mode::Slaac)) => "ipv6_slaac",
        (true, None) => "ipv4_dhcp",
        (false, _) if subnet.cidr.addr().is_ipv6() => "ipv6",
        (false, _) => "ipv4",
    }
}

fn routes(own: IpAddr, subnet: &SubnetRecord) -> Value {
    let everywhere = if own.is_ipv6() { "::" } else { "0.0.0.0" };
    let gateway = subnet.gateway.filter(|gateway| *gateway != own);
    let gateway = gateway.map(|gateway| (everywhere.to_owned(), everywhere.to_owned(), gateway));
    let own = subnet.routes.iter().map(|route| {
        (route.destination.network().to_string(), route.destination.netmask().to_string(), route.next_hop)
    });
    let route = |(network, netmask, gateway): (String, String, IpAddr)| json!({ "network": network, "netmask": netmask, "gateway": gateway });
    own.chain(gateway).map(route).collect()
}

fn servers(subnet: &SubnetRecord) -> Vec<IpAddr> {
    if !subnet.dns_servers.is_empty() {
        return subnet.dns_servers.clone();
    }
    vec![if subnet.cidr.addr().is_ipv6() { OWN_6.into() } else { OWN.into() }]
}
