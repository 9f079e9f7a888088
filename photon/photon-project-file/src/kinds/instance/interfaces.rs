//! The network interfaces of instances.

use std::net::Ipv4Addr;

use anyhow::Error;
use photon_client::syntax::instance::interface;
use serde_json::{Value, json};

use crate::{
    calls::{Call, Job},
    field::Effect,
    json::Json as _,
    state::{Listing, note},
    syntax::{self, Syntax},
    wire::Service::{PlasmaVmc, PrismNet},
};

/// The note with the MAC addresses from before a change of networks, for the run that completes it.
pub(crate) const EARLIER_PORTS: &str = "earlier-ports";
const INTERFACES_MAX: usize = 8;

pub(super) const INTERFACE: Syntax = Syntax {
    example: "shop,address=10.0.0.5,group=web",
    parse: |text| match text.strip_prefix("port:") {
        Some(port) => Ok(json!({ "port": port })),
        None => PlasmaVmc.json("InterfaceSpec", &interface(text).map_err(Error::msg)?),
    },
    format: |spec| {
        if !spec["port"].text().is_empty() {
            return format!("port:{}", spec["port"].text());
        }
        let mut options = vec![format!("address={}", syntax::address(spec["address"].text()))];
        options.push(format!("mac={}", spec["mac_address"].text().to_ascii_lowercase().replace('-', ":")));
        if groups(spec) != ["default"] {
            options.extend(groups(spec).iter().map(|group| format!("group={group}")));
        }
        options.retain(|option| !option.ends_with('='));
        options.insert(0, spec["network"].text().to_owned());
        options.join(",")
    },
};

fn groups(interface: &Value) -> Vec<&str> {
    let mut groups = interface["security_groups"].texts();
    groups.sort_unstable();
    groups.dedup();
    if groups.is_empty() { vec!["default"] } else { groups }
}

pub(super) fn interfaces(value: &Value) -> Vec<Value> {
    value.texts().into_iter().filter_map(|text| (INTERFACE.parse)(text).ok()).collect()
}

/// Describes an interface like an `InterfaceSpec`, with its port's `id` and `addresses`.
pub(super) fn describe(nic: &Value, listing: &Listing) -> Value {
    let id = &nic["port_id"];
    if nic["ends_with_instance"] != true {
        return json!({ "id": id, "port": listing.name(id) });
    }
    let port = listing.get(id);
    let groups: Vec<_> = port["security_group_ids"].items().iter().map(|id| listing.name(id)).collect();
    json!({
        "id": id,
        "network": listing.name(&nic["network_id"]),
        "addresses": nic["addresses"],
        "mac_address": nic["mac_address"],
        "is_lan": is_lan(listing.get(&nic["network_id"])),
        "security_groups": groups,
    })
}

/// A LAN's own router assigns its addresses.
fn is_lan(network: &Value) -> bool {
    let cards = &network["lan_interfaces"];
    !cards.entries().is_empty() || !cards.items().is_empty()
}

/// Formats interfaces, with only the addresses that a file has chosen.
pub(super) fn as_requested(actual: &[Value], requested: &[Value]) -> Value {
    let mut texts = Vec::new();
    for (index, port) in actual.iter().enumerate() {
        let request = requested.get(index).filter(|request| fits(request, port)).unwrap_or(&Value::Null);
        let mut spec = port.clone();
        spec.put("", json!({ "address": request["address"], "mac_address": request["mac_address"] }));
        texts.push((INTERFACE.format)(&spec));
    }
    texts.into()
}

/// Whether an existing port can stay for an interface. Its groups may differ.
fn fits(interface: &Value, port: &Value) -> bool {
    ["network", "port"].iter().all(|key| interface[key].text() == port[key].text())
        && ["", port["mac_address"].text()].contains(&interface["mac_address"].text())
        && (interface["address"].text().is_empty()
            || port["addresses"].items().contains(&interface["address"]))
}

/// Returns how many leading ports stay. The order of interfaces matters to the guest.
fn staying(desired: &[Value], ports: &[Value]) -> usize {
    desired.iter().zip(ports).take_while(|(interface, port)| fits(interface, port)).count()
}

pub(super) fn effect(desired: &Value, instance: &Value) -> Option<Effect> {
    let desired = interfaces(desired);
    let ports = instance["ports"].items();
    let same_groups = desired.iter().zip(ports).all(|(interface, port)| groups(interface) == groups(port));
    match staying(&desired, ports) {
        0 => Some(Effect::Reconnect),
        count if count == desired.len() && count == ports.len() && same_groups => None,
        _ => Some(Effect::Update),
    }
}

/// Returns the value of [`EARLIER_PORTS`] for a change of an instance's networks.
pub(crate) fn earlier_ports(instance: &Value) -> Value {
    let current = instance["ports"].items();
    let noted = note(instance, EARLIER_PORTS);
    let is_gone = |port: &&Value| current.iter().all(|other| other["mac_address"] != port["mac_address"]);
    let ports = current.iter().chain(noted.items().iter().filter(is_gone));
    let own = ports.filter(|port| port["mac_address"].is_string()).take(INTERFACES_MAX);
    own.map(|port| json!({ "network": port["network"], "mac_address": port["mac_address"] })).collect()
}

/// A guest's configuration finds its interfaces by their MAC addresses, so new ports get those of the ports that
/// go: in the same network if there is one, together with the IP address, and else in order.
fn with_earlier_addresses(mut added: Vec<Value>, staying: &[Value], instance: &Value) -> Vec<Value> {
    let mut free = earlier_ports(instance).items().to_vec();
    free.retain(|port| staying.iter().chain(&added).all(|other| other["mac_address"] != port["mac_address"]));
    let chosen: Vec<_> = added.iter().map(|interface| interface["address"].clone()).collect();
    for needs_same_network in [true, false] {
        let lacks_mac = |interface: &&mut Value| {
            interface["mac_address"].text().is_empty() && interface["port"].text().is_empty()
        };
        for interface in added.iter_mut().filter(lacks_mac) {
            let fits = |port: &Value| !needs_same_network || port["network"] == interface["network"];
            let Some(index) = free.iter().position(fits) else { continue };
            interface["mac_address"] = free.remove(index)["mac_address"].take();
            let mut ports = instance["ports"].items().iter();
            let port =
                ports.find(|port| port["mac_address"] == interface["mac_address"] && port["is_lan"] != true);
            let address = port
                .map(|port| &port["addresses"][0])
                .filter(|address| address.text().parse::<Ipv4Addr>().is_ok() && !chosen.contains(address));
            if needs_same_network && interface["address"].text().is_empty() {
                interface["address"] = address.cloned().into();
            }
        }
    }
    added
}

/// Returns the calls that give an existing instance these interfaces.
pub(super) fn calls(job: &Job<'_>, desired: &[Value]) -> Vec<Call> {
    let id = &job.row()["id"];
    let ports = job.row()["ports"].items();
    let count = staying(desired, ports);
    let mut calls = Vec::new();
    for (interface, port) in desired.iter().zip(&ports[..count]) {
        if groups(interface) != groups(port) {
            let request = json!({ "port": port["id"], "spec": { "security_groups": groups(interface) } });
            calls.push(Call { service: PrismNet, ..job.call("UpdatePort", request) });
        }
    }
    for port in ports[count..].iter().rev() {
        calls.push(job.call("DetachInterface", json!({ "instance": id, "interface": port["id"] })));
    }
    for interface in with_earlier_addresses(desired[count..].to_vec(), &ports[..count], job.row()) {
        calls.push(job.call("AttachInterface", json!({ "instance": id, "interface": interface })));
    }
    calls
}
