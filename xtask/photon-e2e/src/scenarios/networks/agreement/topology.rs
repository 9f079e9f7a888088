//! The topology and rules under test. All three go by it, each in its own words.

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

use super::super::testbed::{Guest, MACHINES, PROJECT, Station, Testbed};
use crate::faults::network::{End, address};

pub(super) const PROJECTS: [&str; 2] = [PROJECT, "other"];
/// The project of each network, and its number there. A router connects the first two, and the last one has the addresses of the first one.
const NETWORKS: [(Vni, usize, u8); 3] = [(1, 0, 1), (2, 0, 2), (3, 1, 1)];
const ROUTER: &str = "net router create office --subnet net-1,net-1-fd00:1::,net-2,net-2-fd00:2::";
/// In each network. Its members are at different machines, and two of them at the same one.
const RESIDENTS: u8 = 4;
/// Of each project.
const GROUPS: u128 = 4;
const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
pub(super) const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;
/// A protocol for experiments (RFC 3692).
pub(super) const OTHER: u8 = 253;

/// Somebody in a network.
pub(super) struct Host {
    pub(super) id: Uuid,
    pub(super) project: usize,
    machine: usize,
    pub(super) station: Station,
    groups: BTreeSet<Uuid>,
}

pub(super) struct Topology {
    pub(super) fabric: Fabric,
    pub(super) residents: Vec<Host>,
}

impl Host {
    pub(super) fn addresses(&self) -> [IpAddr; 2] {
        [self.station.ipv4().into(), self.station.ipv6().into()]
    }

    pub(super) fn is_in(&self, group: Uuid) -> bool {
        self.groups.contains(&group)
    }

    fn port(&self) -> Port {
        Port {
            is_enabled: true,
            mac: Mac(self.station.mac()),
            addresses: BTreeSet::from(self.addresses()),
            pairs: BTreeSet::new(),
            groups: Some(self.groups.clone()),
            machine: Some(address(End::Node(self.machine)).into()),
        }
    }
}

impl Topology {
    /// Chooses rules, and who is in which groups.
    pub(super) fn build(dice: &mut StdRng) -> Self {
        let (mut fabric, mut residents) = (Fabric::default(), Vec::new());
        for project in 0..PROJECTS.len() {
            for id in groups(project) {
                fabric.groups.insert(id, Arc::new(group(dice, &groups(project))));
            }
        }
        for (vni, project, number) in NETWORKS {
            let mut ports = PersistentMap::default();
            for (machine, host) in (0..MACHINES).cycle().zip(10..10 + RESIDENTS) {
                let all = groups(project);
                let chosen = iter::repeat_with(|| all[dice.random_range(0..all.len())]).take(2).collect();
                let (id, station) = (Uuid::from_u128(dice.random()), Station::new(number, host));
                let resident = Host { id, project, machine, station, groups: chosen };
                ports.insert(id, Arc::new(resident.port()));
                residents.push(resident);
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
        Self { fabric, residents }
    }

    /// Has PrismNET make all that.
    ///
    /// # Errors
    /// When it refuses.
    pub(super) async fn settle(&self, site: &mut Testbed) -> Result<Vec<Guest>> {
        site.photon(&format!("project create {}", PROJECTS[1]))?;
        let (channel, token) = site.cloud.net_api(0)?;
        let mut client = SecurityGroupsClient::with_interceptor(channel, token);
        let all = PROJECTS.iter().enumerate();
        let all = all.flat_map(|(number, project)| groups(number).into_iter().map(move |id| (*project, id)));
        let all: Vec<(&str, Uuid)> = all.collect();
        for (project, id) in &all {
            let spec = SecurityGroupSpec { name: Some(name(*id)), ..SecurityGroupSpec::default() };
            let request = CreateSecurityGroupRequest {
                project: (*project).to_owned(),
                spec: Some(spec),
                rules: Vec::new(),
                without_egress: true,
            };
            client.create_security_group(request).await?;
        }
        // They name each other.
        for (project, id) in &all {
            let rules = self.fabric.groups[id].rules.iter().map(spec).collect();
            let (project, security_group) = ((*project).to_owned(), name(*id));
            client.add_rules(AddRulesRequest { project, security_group, rules }).await?;
        }
        for (_, project, number) in NETWORKS {
            site.create_network(PROJECTS[project], number, "")?;
        }
        site.photon(ROUTER)?;
        let mut guests = Vec::new();
        for resident in &self.residents {
            let groups = resident.groups.iter().map(|id| name(*id)).collect::<Vec<_>>().join(",");
            let (project, machine) = (PROJECTS[resident.project], resident.machine);
            guests.push(site.guest(project, machine, resident.station, &format!("--group {groups}"))?);
        }
        Ok(guests)
    }
}

fn groups(project: usize) -> Vec<Uuid> {
    (1..=GROUPS).map(|number| Uuid::from_u128(number << (8 * project))).collect()
}

/// What people call a security group.
fn name(group: Uuid) -> String {
    format!("group-{}", group.as_u128())
}

/// Between the networks of a project.
fn routes(project: usize) -> BTreeMap<IpNet, Hop> {
    let networks = NETWORKS.into_iter().filter(|(_, owner, _)| *owner == project);
    let subnets = networks.flat_map(|(vni, _, number)| {
        FAMILIES.map(|family| (subnet(family, Station::new(number, 0)), Hop::Network(vni)))
    });
    subnets.collect()
}

fn group(dice: &mut StdRng, groups: &[Uuid]) -> Group {
    let mut rules: Vec<Rule> = Vec::new();
    for _ in 0..dice.random_range(6..14) {
        let rule = rule(dice, groups);
        // PrismNET refuses what is there already.
        if !rules.iter().any(|other| spec(other) == spec(&rule)) {
            rules.push(rule);
        }
    }
    Group { rules }
}

fn rule(dice: &mut StdRng, groups: &[Uuid]) -> Rule {
    let family = FAMILIES[dice.random_range(0..FAMILIES.len())];
    let (icmp, ping) = match family {
        Family::Ipv4 => (1, 8 << 8),
        Family::Ipv6 => (58, 128 << 8),
    };
    let direction = if dice.random_range(0..2) == 0 { Direction::Egress } else { Direction::Ingress };
    let (protocol, ports) = match dice.random_range(0..10) {
        0 => (Some(6), 80..=443),
        1 => (Some(6), ALL_PORTS),
        2 => (Some(17), 53..=80),
        3 => (Some(17), ALL_PORTS),
        4 => (Some(icmp), ping..=ping + 255),
        5 => (Some(icmp), ALL_PORTS),
        6 => (Some(OTHER), ALL_PORTS),
        _ => (None, ALL_PORTS),
    };
    let station = Station::new(dice.random_range(1..3), dice.random_range(10..10 + RESIDENTS));
    let remote = match dice.random_range(0..6) {
        0 | 1 => Remote::Group(groups[dice.random_range(0..groups.len())]),
        2 => Remote::Prefixes(BTreeSet::from([subnet(family, station)])),
        3 => Remote::Prefixes(BTreeSet::from([IpNet::from(own(family, station))])),
        _ => Remote::Prefixes(BTreeSet::from([IpNet::new_assert(own(family, station), 0).trunc()])),
    };
    Rule { id: Uuid::from_u128(dice.random()), direction, family, protocol, ports, remote }
}

fn own(family: Family, station: Station) -> IpAddr {
    match family {
        Family::Ipv4 => station.ipv4().into(),
        Family::Ipv6 => station.ipv6().into(),
    }
}

/// That of the station's network.
fn subnet(family: Family, station: Station) -> IpNet {
    let bits = match family {
        Family::Ipv4 => 24,
        Family::Ipv6 => 64,
    };
    IpNet::new_assert(own(family, station), bits).trunc()
}

/// The rule as PrismNET's API has it.
fn spec(rule: &Rule) -> RuleSpec {
    let (first, last) = (u32::from(*rule.ports.start()), u32::from(*rule.ports.end()));
    let (port_range_min, port_range_max) = match rule.protocol {
        _ if rule.ports == ALL_PORTS => (None, None),
        // The type alone.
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
        Remote::Group(id) => spec.remote_group = name(*id),
        // There is one. That of everybody stands for none.
        Remote::Prefixes(prefixes) => {
            let prefix = prefixes.first().filter(|prefix| prefix.prefix_len() > 0);
            spec.remote_ip_prefix = prefix.map(IpNet::to_string).unwrap_or_default();
        }
    }
    spec
}
