//! Reachability through a port that a guest's node forwards.

use std::{collections::BTreeSet, net::IpAddr};

use uuid::Uuid;

use super::{
    Diagnosis, Probe, QueryEndpoint, QueryLabels, TenantView, Traffic, add_placeholder, report::passing_step,
};
use crate::metadata::records::{ForwardRecord, PortRecord};

/// Returns the traffic that a guest gets for `traffic` to its node, if that is forwarded.
fn translate(port: &PortRecord, traffic: Traffic) -> Option<Traffic> {
    let guest_port = |protocol: u8, number: u16| {
        let mut forwards = port.forwards.iter().filter(|forward| forward.protocol == protocol);
        let forward = forwards.find(|forward| forward.ports().contains(&number))?;
        Some(forward.guest_port + (number - forward.first_port))
    };
    match traffic {
        Traffic::Tcp(number) => guest_port(6, number).map(Traffic::Tcp),
        Traffic::Udp(number) => guest_port(17, number).map(Traffic::Udp),
        Traffic::Ports(..) | Traffic::Ping => None,
    }
}

/// Returns the traffic to the node that a forward turns into `traffic` to the guest.
fn reverse(forward: ForwardRecord, traffic: Traffic) -> Option<Traffic> {
    let node_port = |number: u16| forward.ports().nth(number.checked_sub(forward.guest_port)?.into());
    match (forward.protocol, traffic) {
        (6, Traffic::Tcp(number)) => node_port(number).map(Traffic::Tcp),
        (17, Traffic::Udp(number)) => node_port(number).map(Traffic::Udp),
        _ => None,
    }
}

impl TenantView {
    /// Returns the project's port to which a node's address forwards the traffic.
    pub(super) fn forwarded_port(&self, to: QueryEndpoint, traffic: Traffic) -> Option<Uuid> {
        let QueryEndpoint::Address(address @ IpAddr::V4(_)) = to else { return None };
        let is_on_node = |port: &PortRecord| {
            let host =
                port.binding.as_ref().and_then(|binding| self.desired.access.hosts.get(&binding.machine));
            host.is_some_and(|host| {
                host.address == address || host.links.iter().any(|links| links.addresses.contains(&address))
            })
        };
        let is_target = |port: &PortRecord| translate(port, traffic).is_some() && is_on_node(port);
        self.project_ports
            .iter()
            .copied()
            .find(|id| self.desired.port(*id).is_some_and(|port| is_target(port)))
    }

    /// Diagnoses traffic from an external client. Returns `None` unless it is for a forwarded port of the
    /// guest, or if the guest has a floating IP. The query may name the node's port or the guest's.
    pub(super) fn diagnose_forward(
        &self,
        (client, id): (IpAddr, Uuid),
        labels: &QueryLabels,
    ) -> Option<Diagnosis> {
        let port = self.desired.port(id).filter(|_| client.is_ipv4() && self.floating_ips(id).is_empty())?;
        let at_node = match translate(port, labels.traffic) {
            Some(_) => labels.traffic,
            None => port.forwards.iter().find_map(|forward| reverse(*forward, labels.traffic))?,
        };
        let at_guest = translate(port, at_node)?;
        let vni = self.desired.networks.get(&port.network).filter(|network| network.has_nat)?.vni;
        let address = port.addresses.iter().map(|fixed| fixed.address).filter(IpAddr::is_ipv4).min()?;
        // The packet arrives with the client's own address, as if the client were in the guest's network.
        let mut fabric = self.fabric.clone();
        let sender = add_placeholder(fabric.networks.get_mut(&vni)?, vni, BTreeSet::from([client]));
        let probe = Probe::new(&fabric, sender, (client, address), at_guest)?;
        let mut diagnosis = self.build_diagnosis(&probe, self.evaluate(&probe, Some(id)), labels);
        let node = &port.binding.as_ref()?.machine;
        let step = format!("node {node} forwards {at_node} to {at_guest} of port {}", labels.to);
        diagnosis.steps.insert(0, passing_step(step, None));
        Some(diagnosis)
    }
}
