//! Test fixtures: sample records and an in-memory cloud.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{Entity, Version, encode};
use photon_records::{DesiredState as _, Plan as _};
use prismnet_fabric::{Mac, Vni};
use uuid::Uuid;

use super::{ClusterView, Plan};
use crate::{
    desired_state::DesiredState,
    metadata::{
        keys::{self, Kind},
        records::{
            Annotations, BindingRecord, ExternalGatewayRecord, FixedAddress, HostRecord, NetworkRecord,
            PlugRecord, PortRecord, RemoteRecord, RouterRecord, RuleRecord, RulesRecord, Stamp, SubnetRecord,
        },
    },
};

/// A mutable set of records and the resulting plan for node `host-1` at 192.0.2.1.
#[derive(Debug)]
pub(crate) struct Cloud {
    pub(crate) desired: DesiredState,
    pub(crate) plan: Plan,
}

impl Cloud {
    pub(crate) fn new() -> Self {
        let cluster = ClusterView::new("host-1".to_owned(), "192.0.2.1".parse().unwrap());
        let mut cloud = Self { desired: DesiredState::default(), plan: Plan::new(cluster) };
        for (name, address) in [("host-1", "192.0.2.1"), ("host-2", "192.0.2.2")] {
            cloud.put(&keys::host(name), &HostRecord { links: None, address: address.parse().unwrap() });
        }
        cloud
    }

    pub(crate) fn put<E: Entity>(&mut self, key: &str, record: &E) {
        assert!(self.desired.put(key, &encode(record).unwrap()), "{key}");
    }

    /// Computes the next plan from the current records.
    pub(crate) fn replan(&mut self) -> &Plan {
        self.desired.set_version(Version(self.desired.version.0 + 1));
        self.plan = self.plan.next(&self.desired);
        &self.plan
    }

    /// Adds a network with one subnet, whose gateway is its first address. Returns both IDs.
    pub(crate) fn add_network(&mut self, vni: Vni, cidr: &str) -> (Uuid, Uuid) {
        let network = Uuid::now_v7();
        let subnet = Uuid::now_v7();
        self.put(&keys::object(Kind::Network, "shop", network), &self::network(vni));
        self.put(&keys::object(Kind::Subnet, "shop", subnet), &self::subnet(network, cidr));
        (network, subnet)
    }

    /// Adds a port attached on `node`.
    pub(crate) fn add_port(&mut self, network_and_subnet: (Uuid, Uuid), address: &str, node: &str) -> Uuid {
        let id = Uuid::now_v7();
        let port = port(network_and_subnet, address.parse().unwrap(), node);
        self.put(&keys::object(Kind::Port, "shop", id), &port);
        id
    }

    /// Adds an unattached port, as used by routers and floating IPs.
    pub(crate) fn add_system_port(&mut self, network_and_subnet: (Uuid, Uuid), address: &str) -> Uuid {
        let id = Uuid::now_v7();
        let port = PortRecord { binding: None, ..port(network_and_subnet, address.parse().unwrap(), "") };
        self.put(&keys::object(Kind::Port, "shop", id), &port);
        id
    }
}

pub(crate) fn network(vni: Vni) -> NetworkRecord {
    NetworkRecord {
        has_hosts: false,
        allowed_projects: None,
        lan: None,
        has_nat: false,
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        vni,
        mtu: 1_450,
        is_shared: false,
        is_external: false,
        physical: None,
        guards_ports: true,
        dns_domain: String::new(),
        is_unrecorded: false,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

pub(crate) fn subnet(network: Uuid, cidr: &str) -> SubnetRecord {
    let cidr: ipnet::IpNet = cidr.parse().unwrap();
    SubnetRecord {
        network,
        name: String::new(),
        description: String::new(),
        cidr,
        gateway: cidr.hosts().next(),
        ranges: Vec::new(),
        has_dhcp: true,
        dns_servers: Vec::new(),
        routes: Vec::new(),
        ipv6_mode: None,
        is_routed: false,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

pub(crate) fn port((network, subnet): (Uuid, Uuid), address: IpAddr, node: &str) -> PortRecord {
    let plug = PlugRecord::Namespace { path: "guest".to_owned(), interface: "eth0".to_owned() };
    PortRecord {
        alias: None,
        claim_macs: BTreeMap::new(),
        link_local: BTreeSet::new(),
        is_dhcp_server: false,
        is_stopped: false,
        forwards: Vec::new(),
        bandwidth_mbps: None,
        hold: None,
        claims: [].into(),
        network,
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        mac: Mac([0x0a, 0x50, 0x4e, 1, 2, 3]),
        addresses: vec![FixedAddress { subnet, address }],
        is_guarded: true,
        groups: BTreeSet::new(),
        pairs: Vec::new(),
        device_id: String::new(),
        device_owner: String::new(),
        binding: Some(BindingRecord { machine: node.to_owned(), plug }),
        dns_name: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

pub(crate) fn rule(remote: RemoteRecord) -> RuleRecord {
    RuleRecord {
        is_egress: false,
        is_ipv6: false,
        protocol: None,
        first_port: None,
        last_port: None,
        remote,
        description: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

/// Returns a page that contains only `rule`.
pub(crate) fn rule_page(rule: RuleRecord) -> RulesRecord {
    RulesRecord { rules: [(Uuid::now_v7(), rule)].into(), ..RulesRecord::default() }
}

/// Returns a router with the given (subnet, port) interfaces.
pub(crate) fn router(interfaces: &[(Uuid, Uuid)], outside: Option<ExternalGatewayRecord>) -> RouterRecord {
    RouterRecord {
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        outside,
        interfaces: interfaces.iter().copied().collect(),
        routes: Vec::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}
