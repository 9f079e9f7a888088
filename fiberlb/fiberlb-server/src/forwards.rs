//! Finds the listeners whose clients PrismNET forwards to a guest. Pure.
//!
//! Such a listener binds its port without an error, but the node translates its IPv4 packets first.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use photon_addresses::link::is_routable;
use prismnet_proto::v1::NodeForward;
use uuid::Uuid;

use crate::plan::{Listener, Plan};

pub(crate) const TCP: u32 = 6;
pub(crate) const UDP: u32 = 17;

/// Returns a message for each listener that one of this node's `forwards` hides.
pub(crate) fn hidden_listeners(plan: &Plan, forwards: &[NodeForward]) -> BTreeMap<Uuid, String> {
    let mut hidden = BTreeMap::new();
    if forwards.is_empty() {
        return hidden;
    }
    let mut add = |address: &SocketAddr, listener: &Listener, forward| {
        if !listener.previous_addresses.contains(address) {
            hidden.insert(listener.id, describe(forward, address.port(), &listener.tenant.project));
        }
    };
    for address in plan.listeners.keys() {
        let Some(forward) = find(forwards, TCP, *address) else { continue };
        plan.listeners_at(*address).for_each(|listener| add(address, listener, forward));
    }
    for (address, listener) in &plan.udp_listeners {
        if let Some(forward) = find(forwards, UDP, *address) {
            add(address, listener, forward);
        }
    }
    hidden
}

fn find(forwards: &[NodeForward], protocol: u32, address: SocketAddr) -> Option<&NodeForward> {
    let is_translated = match address.ip() {
        ip @ IpAddr::V4(_) => is_routable(ip),
        // `[::]` serves IPv4 too.
        IpAddr::V6(ip) => ip.is_unspecified(),
    };
    let port = u32::from(address.port());
    let covers = |forward: &&NodeForward| (forward.first_port..=forward.last_port).contains(&port);
    forwards.iter().filter(|forward| is_translated && forward.protocol == protocol).find(covers)
}

/// The listener's `project` reads the message, so it has no name from another one.
fn describe(forward: &NodeForward, port: u16, project: &str) -> String {
    let transport = if forward.protocol == TCP { "tcp" } else { "udp" };
    let subject = format!("port {port}/{transport} is forwarded to");
    if forward.project_id == project {
        let guest = if forward.port_name.is_empty() { &forward.port_id } else { &forward.port_name };
        return format!("{subject} guest {guest}; see photon net forward list");
    }
    format!("{subject} another project's guest; operators see it with photon net forward list --all-projects")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mail() -> NodeForward {
        NodeForward {
            protocol: TCP,
            first_port: 79,
            last_port: 80,
            project_id: "post".to_owned(),
            port_id: "id".to_owned(),
            port_name: "mail".to_owned(),
        }
    }

    #[test]
    fn forward_takes_only_routable_ipv4_of_its_protocol() {
        let is_hidden =
            |protocol, address: &str| find(&[mail()], protocol, address.parse().unwrap()).is_some();

        for address in ["[::]:80", "0.0.0.0:79", "10.0.0.200:80"] {
            assert!(is_hidden(TCP, address) && !is_hidden(UDP, address), "{address}");
        }
        for address in ["[::]:81", "127.0.0.1:80", "169.254.128.7:80", "[fd00::1]:80"] {
            assert!(!is_hidden(TCP, address), "{address}");
        }
    }

    #[test]
    fn guest_is_named_only_to_its_project() {
        assert!(describe(&mail(), 80, "post").contains("guest mail"));
        let foreign = describe(&mail(), 80, "shop");
        assert!(!foreign.contains("mail") && !foreign.contains("post"), "{foreign}");
    }
}
