//! The topology and rules under test, from which the model, PrismNET and nftables are each configured.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

use anyhow::Result;
use ipnet::IpNet;
use prismnet_fabric::{
    Direction, Fabric, Family, Group, Hop, Mac, Network, PersistentMap, Port, Remote, Rule, Vni,
};
use prismnet_proto::v1::{
    self, AddRulesRequest, CreateSecurityGroupRequest, EtherType, RuleSpec, SecurityGroupSpec,
    security_groups_client::SecurityGroupsClient,
};
use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

use super::super::testbed::{Guest, NODE_COUNT, NetIdentity, PROJECT, Testbed};
use crate::faults::network::{End, address};

pub(super) const PROJECTS: [&str; 2] = [PROJECT, "other"];
/// Each network's VNI, project and number within the project. A router connects the first two, and the third
/// reuses the first one's addresses.
const NETWORKS: [(Vni, usize, u8); 3] = [(1, 0, 1), (2, 0, 2), (3, 1, 1)];
const ROUTER: &str = "net router create office --subnet net-1,net-1-fd00:1::,net-2,net-2-fd00:2::";
/// The hosts are spread over all nodes, and two of them share a node.
const HOSTS_PER_NETWORK: u8 = 4;
const GROUPS_PER_PROJECT: u128 = 4;
const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
pub(super) const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;
/// A protocol for experiments (RFC 3692).
pub(super) const EXPERIMENTAL_PROTOCOL: u8 = 253;

/// A guest in the topology.
pub(super) struct Host {
    pub(super) id: Uuid,
    pub(super) project: usize,
    node: usize,
    pub(super) identity: NetIdentity,
    groups: BTreeSet<Uuid>,
}

pub(super) struct Topology {
    pub(super) fabric: Fabric,
    pub(super) hosts: Vec<Host>,
}

impl Host {
    pub(super) fn addresses(&self) -> [IpAddr; 2] {
        [self.identity.ipv4().into(), self.identity.ipv6().into()]
    }

    pub(super) fn is_in(&self, group: Uuid) -> bool {
        self.groups.contains(&group)
    }

    fn port(&self) -> Port {
        Port {
            is_enabled: true,
            mac: Mac(self.identity.mac()),
            addresses: BTreeSet::from(self.addresses()),
            pairs: BTreeSet::new(),
            groups: Some(self.groups.clone()),
            machine: Some(address(End::Node(self.node)).into()),
        }
    }
}

impl Topology {
    /// Generates random rules and group memberships.
    pub(super) fn build(rng: &mut StdRng) -> Self {
        let mut fabric = Fabric::default();
        let mut hosts = Vec::new();
        for project in 0..PROJECTS.len() {
            for id in group_ids(project) {
                fabric.groups.insert(id, Arc::new(random_group(rng, &group_ids(project))));
            }
        }
        for (vni, project, number) in NETWORKS {
            let mut ports = PersistentMap::default();
            for (node, host_number) in (0..NODE_COUNT).cycle().zip(10..10 + HOSTS_PER_NETWORK) {
                let all_groups = group_ids(project);
                let memberships =
                    iter::repeat_with(|| all_groups[rng.random_range(0..all_groups.len())]).take(2).collect();
                let id = Uuid::from_u128(rng.random());
                let identity = NetIdentity::new(number, host_number);
                let host = Host { id, project, node, identity, groups: memberships };
                ports.insert(id, Arc::new(host.port()));
                hosts.push(host);
            }
            let network = Network {
                is_enabled: true,
                mtu: 1_450,
                ports,
                routes: routes(project),
                ..Network::default()
            };
            fabric.networks.insert(vni, Arc::new(network));
        }
        Self { fabric, hosts }
    }

    /// Creates the topology in PrismNET.
    pub(super) async fn deploy(&self, testbed: &mut Testbed) -> Result<Vec<Guest>> {
        testbed.photon(&format!("project create {}", PROJECTS[1]))?;
        let (channel, token) = testbed.cloud.net_api(0)?;
        let mut client = SecurityGroupsClient::with_interceptor(channel, token);
        let all_groups = PROJECTS.iter().enumerate();
        let all_groups = all_groups
            .flat_map(|(number, project)| group_ids(number).into_iter().map(move |id| (*project, id)));
        let all_groups: Vec<(&str, Uuid)> = all_groups.collect();
        for (project, id) in &all_groups {
            let spec = SecurityGroupSpec { name: Some(group_name(*id)), ..SecurityGroupSpec::default() };
            let request = CreateSecurityGroupRequest {
                project: (*project).to_owned(),
                spec: Some(spec),
                rules: Vec::new(),
                without_egress: true,
            };
            client.create_security_group(request).await?;
        }
        // Add the rules once all groups exist, because they refer to each other.
        for (project, id) in &all_groups {
            let rules = self.fabric.groups[id].rules.iter().map(to_rule_spec).collect();
            let project = (*project).to_owned();
            let security_group = group_name(*id);
            client.add_rules(AddRulesRequest { project, security_group, rules }).await?;
        }
        for (_, project, number) in NETWORKS {
            testbed.create_network(PROJECTS[project], number, "")?;
        }
        testbed.photon(ROUTER)?;
        let mut guests = Vec::new();
        for host in &self.hosts {
            let groups = host.groups.iter().map(|id| group_name(*id)).collect::<Vec<_>>().join(",");
            let project = PROJECTS[host.project];
            let node = host.node;
            guests.push(testbed.add_guest(project, node, host.identity, &format!("--group {groups}"))?);
        }
        Ok(guests)
    }
}

fn group_ids(project: usize) -> Vec<Uuid> {
    (1..=GROUPS_PER_PROJECT).map(|number| Uuid::from_u128(number << (8 * project))).collect()
}

fn group_name(group: Uuid) -> String {
    format!("group-{}", group.as_u128())
}

/// Returns the routes between a project's networks.
fn routes(project: usize) -> BTreeMap<IpNet, Hop> {
    let networks = NETWORKS.into_iter().filter(|(_, owner, _)| *owner == project);
    let subnets = networks.flat_map(|(vni, _, number)| {
        FAMILIES.map(|family| (subnet(family, NetIdentity::new(number, 0)), Hop::Network(vni)))
    });
    subnets.collect()
}

fn random_group(rng: &mut StdRng, groups: &[Uuid]) -> Group {
    let mut rules: Vec<Rule> = Vec::new();
    for _ in 0..rng.random_range(6..14) {
        let rule = random_rule(rng, groups);
        // PrismNET rejects duplicate rules.
        if !rules.iter().any(|other| to_rule_spec(other) == to_rule_spec(&rule)) {
            rules.push(rule);
        }
    }
    Group { rules }
}

fn random_rule(rng: &mut StdRng, groups: &[Uuid]) -> Rule {
    let family = FAMILIES[rng.random_range(0..FAMILIES.len())];
    let (icmp, ping) = match family {
        Family::Ipv4 => (1, 8 << 8),
        Family::Ipv6 => (58, 128 << 8),
    };
    let direction = if rng.random_range(0..2) == 0 { Direction::Egress } else { Direction::Ingress };
    let (protocol, ports) = match rng.random_range(0..10) {
        0 => (Some(6), 80..=443),
        1 => (Some(6), ALL_PORTS),
        2 => (Some(17), 53..=80),
        3 => (Some(17), ALL_PORTS),
        4 => (Some(icmp), ping..=ping + 255),
        5 => (Some(icmp), ALL_PORTS),
        6 => (Some(EXPERIMENTAL_PROTOCOL), ALL_PORTS),
        _ => (None, ALL_PORTS),
    };
    let identity = NetIdentity::new(rng.random_range(1..3), rng.random_range(10..10 + HOSTS_PER_NETWORK));
    let remote = match rng.random_range(0..6) {
        0 | 1 => Remote::Group(groups[rng.random_range(0..groups.len())]),
        2 => Remote::Prefixes(BTreeSet::from([subnet(family, identity)])),
        3 => Remote::Prefixes(BTreeSet::from([IpNet::from(ip_address(family, identity))])),
        _ => Remote::Prefixes(BTreeSet::from([IpNet::new_assert(ip_address(family, identity), 0).trunc()])),
    };
    Rule { id: Uuid::from_u128(rng.random()), direction, family, protocol, ports, remote }
}

fn ip_address(family: Family, identity: NetIdentity) -> IpAddr {
    match family {
        Family::Ipv4 => identity.ipv4().into(),
        Family::Ipv6 => identity.ipv6().into(),
    }
}

/// Returns the subnet of a guest's network.
fn subnet(family: Family, identity: NetIdentity) -> IpNet {
    let bits = match family {
        Family::Ipv4 => 24,
        Family::Ipv6 => 64,
    };
    IpNet::new_assert(ip_address(family, identity), bits).trunc()
}

/// Converts a rule to its API form.
fn to_rule_spec(rule: &Rule) -> RuleSpec {
    let first = u32::from(*rule.ports.start());
    let last = u32::from(*rule.ports.end());
    let (port_range_min, port_range_max) = match rule.protocol {
        _ if rule.ports == ALL_PORTS => (None, None),
        // For ICMP, match the type but not the code.
        Some(1 | 58) => (Some(first >> 8), None),
        _ => (Some(first), Some(last)),
    };
    let mut spec = RuleSpec {
        direction: match rule.direction {
            Direction::Ingress => v1::Direction::Ingress.into(),
            Direction::Egress => v1::Direction::Egress.into(),
        },
        ethertype: match rule.family {
            Family::Ipv4 => EtherType::Ipv4.into(),
            Family::Ipv6 => EtherType::Ipv6.into(),
        },
        protocol: rule.protocol.map(u32::from),
        port_range_min,
        port_range_max,
        ..RuleSpec::default()
    };
    match &rule.remote {
        Remote::Group(id) => spec.remote_group = group_name(*id),
        // Generated rules have exactly one prefix. The API expresses /0 as an empty string.
        Remote::Prefixes(prefixes) => {
            let prefix = prefixes.first().filter(|prefix| prefix.prefix_len() > 0);
            spec.remote_ip_prefix = prefix.map(IpNet::to_string).unwrap_or_default();
        }
    }
    spec
}
