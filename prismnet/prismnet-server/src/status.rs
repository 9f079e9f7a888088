//! Explains a port's status on each node. Pure.

use std::collections::BTreeMap;

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::{
        owners,
        records::{NetworkRecord, NodeStatusRecord, PortRecord},
    },
};

const NODE_DOWN: &str = "attached to this node, which is down";
const NODE_LAGGING: &str = "this node has not applied the latest change yet";

/// The status reports of all nodes, by node name.
pub(crate) type NodeStatuses = BTreeMap<String, NodeStatusRecord>;

/// The stored properties that determine a port's status, together with the nodes' reports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PortStatusInput<'a> {
    pub(crate) port: Uuid,
    /// The version of the latest change to the port or its network.
    pub(crate) version: Version,
    pub(crate) is_enabled: bool,
    pub(crate) is_network_enabled: bool,
    /// The node that the port is attached on.
    pub(crate) node: Option<&'a str>,
    /// The port belongs to a router, a floating IP or a load balancer, and so exists on every node.
    pub(crate) is_distributed: bool,
}

/// A port's health, ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PortHealth {
    /// The port has failed on some node, or is disabled or detached.
    Down,
    /// Some nodes have not applied the latest change yet.
    Pending,
    /// The port works on every node that needs it.
    Healthy,
}

/// A port status message, and the nodes that it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) is_healthy: bool,
    pub(crate) message: String,
    pub(crate) nodes: Vec<String>,
}

/// Replaces the finding that a port works on `node` with one about its guest.
pub(crate) fn report_on_guest(findings: &mut [Finding], node: &str, is_healthy: bool, message: String) {
    if let Some(finding) = findings.iter_mut().find(|finding| finding.is_healthy && finding.nodes == [node]) {
        finding.is_healthy = is_healthy;
        finding.message = message;
    }
    findings.sort_by_key(|finding| finding.is_healthy);
}

/// A port's health on one node, with an explanation.
type Reason<'a> = (PortHealth, &'a str);

impl<'a> PortStatusInput<'a> {
    pub(crate) fn new(port: &'a Stored<PortRecord>, network: &Stored<NetworkRecord>) -> Self {
        Self {
            port: port.id,
            version: port.version.max(network.version),
            is_enabled: port.record.is_enabled,
            is_network_enabled: network.record.is_enabled,
            node: port.record.binding.as_ref().map(|binding| binding.machine.as_str()),
            is_distributed: port.record.alias.is_some()
                || owners::ALL.contains(&port.record.device_owner.as_str()),
        }
    }

    /// Returns the port's overall health, which is the worst on any node.
    pub(crate) fn health(self, nodes: &NodeStatuses) -> PortHealth {
        // A distributed port counts as healthy if there are no nodes.
        let health_without_nodes =
            if self.inactive_reason().is_some() { PortHealth::Down } else { PortHealth::Healthy };
        self.reasons(nodes).map(|(_, (health, _))| health).min().unwrap_or(health_without_nodes)
    }

    /// Returns the port's status on each node, grouped by message, with failures first.
    pub(crate) fn findings(self, nodes: &NodeStatuses) -> Vec<Finding> {
        let mut nodes_by_reason: BTreeMap<Reason<'_>, Vec<String>> = BTreeMap::new();
        for (name, reason) in self.reasons(nodes) {
            nodes_by_reason.entry(reason).or_default().push(name.to_owned());
        }
        let findings = nodes_by_reason.into_iter().map(|((health, message), nodes)| Finding {
            is_healthy: health == PortHealth::Healthy,
            message: message.to_owned(),
            nodes,
        });
        findings.collect()
    }

    /// Returns the port's health on each relevant node, with the node's name.
    fn reasons(self, nodes: &'a NodeStatuses) -> impl Iterator<Item = (&'a str, Reason<'a>)> {
        let inactive: Option<Reason<'a>> = self.inactive_reason().map(|message| (PortHealth::Down, message));
        let reporting = nodes.iter().map(move |(name, node)| {
            (name.as_str(), inactive.unwrap_or_else(|| self.health_on_node(name, node)))
        });
        // The port may be attached to a node that is down or has never existed.
        let absent = self.node.filter(|name| !nodes.contains_key(*name));
        reporting.chain(absent.map(|name| (name, inactive.unwrap_or((PortHealth::Down, NODE_DOWN)))))
    }

    /// Returns the health of an active port on one node.
    fn health_on_node(self, name: &str, node: &'a NodeStatusRecord) -> Reason<'a> {
        let failure = node.failures.iter().find(|failure| failure.ports.contains(&self.port));
        match (failure, self.node) {
            _ if node.version < self.version => (PortHealth::Pending, NODE_LAGGING),
            (Some(failure), _) => (PortHealth::Down, failure.message.as_str()),
            (None, None) => {
                (PortHealth::Healthy, "routers, floating IPs and load balancers are on all nodes")
            }
            (None, Some(attached_node)) if attached_node == name => (PortHealth::Healthy, "attached"),
            (None, Some(_)) => (PortHealth::Healthy, "reachable from this node"),
        }
    }

    /// Returns the reason why the port's configuration keeps it down on every node, if any.
    fn inactive_reason(self) -> Option<&'static str> {
        if !self.is_network_enabled {
            Some("its network is disabled")
        } else if !self.is_enabled {
            Some("the port is disabled")
        } else if self.node.is_none() && !self.is_distributed {
            Some("the port is not attached")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prismnet_fabric::Mac;

    use super::*;
    use crate::metadata::records::{Annotations, BindingRecord, FailureRecord, PlugRecord, Stamp};

    fn stored<E>(record: E, version: u64) -> Stored<E> {
        Stored { project: "shop".to_owned(), id: Uuid::now_v7(), version: Version(version), record }
    }

    fn network() -> Stored<NetworkRecord> {
        let record = NetworkRecord {
            allowed_projects: None,
            lan: None,
            has_hosts: false,
            has_nat: false,
            name: "office".to_owned(),
            description: String::new(),
            is_enabled: true,
            vni: 7,
            mtu: 1_400,
            is_shared: false,
            is_external: false,
            physical: None,
            guards_ports: true,
            dns_domain: String::new(),
            is_unrecorded: false,
            stamp: Stamp::default(),
            notes: Annotations::default(),
        };
        stored(record, 1)
    }

    /// Returns a port attached on `node`.
    fn port(node: &str) -> Stored<PortRecord> {
        let plug = PlugRecord::Tap { device: None, user: 0 };
        let record = PortRecord {
            bandwidth_mbps: None,
            hold: None,
            alias: None,
            claim_macs: BTreeMap::new(),
            link_local: BTreeSet::new(),
            is_dhcp_server: false,
            is_stopped: false,
            forwards: Vec::new(),
            claims: [].into(),
            network: Uuid::now_v7(),
            name: String::new(),
            description: String::new(),
            is_enabled: true,
            mac: Mac([0x0a, 0x50, 0x4e, 0, 0, 9]),
            addresses: Vec::new(),
            is_guarded: true,
            groups: BTreeSet::new(),
            pairs: Vec::new(),
            device_id: String::new(),
            device_owner: String::new(),
            binding: Some(BindingRecord { machine: node.to_owned(), plug }),
            dns_name: String::new(),
            stamp: Stamp::default(),
            notes: Annotations::default(),
        };
        stored(record, 4)
    }

    fn node_statuses<const N: usize>(versions: [(&str, u64); N]) -> NodeStatuses {
        let node = |version| NodeStatusRecord { version: Version(version), ..NodeStatusRecord::default() };
        versions.map(|(name, version)| (name.to_owned(), node(version))).into()
    }

    /// Reduces findings to their health, message and node names.
    fn summarize(findings: &[Finding]) -> Vec<(bool, &str, String)> {
        let summary = findings
            .iter()
            .map(|finding| (finding.is_healthy, finding.message.as_str(), finding.nodes.join(" ")));
        summary.collect()
    }

    #[test]
    fn nodes_with_same_status_share_a_finding() {
        let network = network();
        let port = port("b");
        let mut nodes = node_statuses([("a", 4), ("b", 9), ("c", 3), ("d", 4)]);
        let subject = PortStatusInput::new(&port, &network);
        let findings = subject.findings(&nodes);
        let expected = [
            (false, NODE_LAGGING, "c".to_owned()),
            (true, "attached", "b".to_owned()),
            (true, "reachable from this node", "a d".to_owned()),
        ];
        assert_eq!(summarize(&findings), expected);
        assert_eq!(subject.health(&nodes), PortHealth::Pending);

        nodes.remove("c");
        assert_eq!(subject.health(&nodes), PortHealth::Healthy);
        let failure =
            FailureRecord { message: "there is no such namespace".to_owned(), ports: [port.id].into() };
        nodes.get_mut("b").unwrap().failures.push(failure);
        let findings = subject.findings(&nodes);
        assert_eq!(summarize(&findings)[0], (false, "there is no such namespace", "b".to_owned()));
        nodes.remove("b");
        let findings = subject.findings(&nodes);
        assert_eq!(summarize(&findings)[0], (false, NODE_DOWN, "b".to_owned()));
        assert_eq!(subject.health(&nodes), PortHealth::Down);
    }

    #[test]
    fn disabled_or_detached_takes_precedence_over_node_status() {
        let nodes = node_statuses([("a", 0)]);
        let message = |change: fn(&mut NetworkRecord, &mut PortRecord)| {
            let mut network = network();
            let mut port = port("a");
            change(&mut network.record, &mut port.record);
            PortStatusInput::new(&port, &network).findings(&nodes).remove(0).message
        };
        assert_eq!(message(|_, _| {}), NODE_LAGGING);
        assert_eq!(message(|_, port| port.binding = None), "the port is not attached");
        assert_eq!(message(|_, port| port.is_enabled = false), "the port is disabled");
        assert_eq!(message(|network, _| network.is_enabled = false), "its network is disabled");
    }

    #[test]
    fn router_port_needs_no_binding() {
        let network = network();
        let mut port = port("a");
        port.record.binding = None;
        let health = |port: &Stored<PortRecord>, nodes: &NodeStatuses| {
            PortStatusInput::new(port, &network).health(nodes)
        };
        let no_nodes = NodeStatuses::new();
        assert_eq!(health(&port, &no_nodes), PortHealth::Down);
        owners::INTERFACE.clone_into(&mut port.record.device_owner);
        assert_eq!(health(&port, &no_nodes), PortHealth::Healthy);
        assert_eq!(health(&port, &node_statuses([("a", 4), ("b", 3)])), PortHealth::Pending);
    }
}
