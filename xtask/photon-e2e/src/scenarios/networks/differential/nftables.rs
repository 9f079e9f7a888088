//! The reference topology, built without PrismNET. Each guest has its own router, a network namespace with
//! nftables rules, and a project's routers share a bridge.
//!
//! The kernel tracks connections per namespace. Two guests behind one router would share conntrack state,
//! which PrismNET's guests do not.

use std::{fmt::Write as _, fs, path::Path, process::Command};

use anyhow::Result;
use prismnet_fabric::{Direction, Family, Remote, Rule};

use super::{
    super::testbed::Guest,
    topology::{ALL_PORTS, Host, PROJECTS, Topology},
};
use crate::{faults::network::Network, namespace::Namespace, process::output};

/// The gateway's MAC address. It equals PrismNET's, so that both data planes get identical frames.
const GATEWAY: &str = "0a:50:4e:00:00:01";
/// Enables forwarding and relaxes conntrack: the test frames have invalid checksums and skip the TCP
/// handshake.
const SYSCTLS: [(&str, &str); 4] = [
    ("ipv4/ip_forward", "1"),
    ("ipv6/conf/all/forwarding", "1"),
    ("netfilter/nf_conntrack_checksum", "0"),
    ("netfilter/nf_conntrack_tcp_be_liberal", "1"),
];
/// Drops ICMP errors that belong to no connection, regardless of the rules.
const DROP_ICMP_ERRORS: &str = "icmp type { 3, 4, 5, 11, 12 } drop\nicmpv6 type 0-127 drop\n";

/// Creates a guest and a router for each host of the topology.
pub(super) fn deploy(topology: &Topology, network: &mut Network, dir: &Path) -> Result<Vec<Guest>> {
    for project in 0..PROJECTS.len() {
        ip(&format!("link add island{project} type bridge"))?;
        ip(&format!("link set island{project} up"))?;
    }
    let mut guests = Vec::new();
    for (number, host) in topology.hosts.iter().enumerate() {
        let namespace = network.add()?;
        let router = network.add()?;
        let mac = host.identity.mac_text();
        let peer = format!("peer name guest netns {router} address {GATEWAY}");
        ip(&format!("-n {namespace} link add eth0 address {mac} type veth {peer}"))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        let peer = format!("peer name core netns {router} address {}", bridge_mac(number));
        ip(&format!("link add core{number} type veth {peer}"))?;
        ip(&format!("link set core{number} master island{} up", host.project))?;

        let file = dir.join(format!("{router}.txt"));
        fs::write(&file, route_commands(topology, host))?;
        ip(&format!("-n {router} -batch {}", file.display()))?;
        fs::write(&file, ruleset(topology, host))?;
        let mut nft = Command::new("nsenter");
        output(nft.arg(format!("--net=/run/netns/{router}")).args(["nft", "-f"]).arg(&file))?;
        Namespace::named(&router)?.run_inside(|| {
            SYSCTLS.iter().try_for_each(|(name, value)| fs::write(format!("/proc/sys/net/{name}"), value))
        })?;
        guests.push(Guest::open(&namespace, host.identity)?);
    }
    Ok(guests)
}

fn ip(args: &str) -> Result<()> {
    output(Command::new("ip").args(args.split(' '))).map(drop)
}

/// Returns a router's MAC address on its bridge.
fn bridge_mac(number: usize) -> String {
    format!("02:ff:00:00:00:{number:02x}")
}

/// Returns `ip` batch commands that add a route and a static neighbour entry for every host of the project.
fn route_commands(topology: &Topology, host: &Host) -> String {
    let mut text = "link set guest up\nlink set core up\n".to_owned();
    let peers = topology.hosts.iter().enumerate().filter(|(_, peer)| peer.project == host.project);
    for (number, peer) in peers {
        let (device, mac) = match peer.id == host.id {
            true => ("guest", host.identity.mac_text()),
            false => ("core", bridge_mac(number)),
        };
        for address in peer.addresses() {
            let _infallible = writeln!(text, "route add {address} dev {device}");
            let _infallible = writeln!(text, "neighbor add {address} lladdr {mac} dev {device}");
        }
    }
    text
}

/// Returns the nftables ruleset that filters traffic to and from `host`.
fn ruleset(topology: &Topology, host: &Host) -> String {
    let groups = topology.fabric.groups.iter().filter(|(id, _)| host.is_in(**id));
    let rules: Vec<_> = groups.flat_map(|(_, group)| &group.rules).collect();
    let chain = |direction: Direction, verdict: &str| {
        let rules = rules.iter().filter(|rule| rule.direction == direction);
        rules.filter_map(|rule| render_rule(topology, host, rule, verdict)).collect::<String>()
    };
    let mac = host.identity.mac_text();
    let [ipv4, ipv6] = host.addresses();
    format!(
        "table inet groups {{\n\
         chain forward {{\ntype filter hook forward priority 0; policy drop;\n\
         iifname guest jump sent\noifname guest jump got\naccept\n}}\n\
         chain sent {{\nether saddr != {mac} drop\nip saddr != {ipv4} drop\nip6 saddr != {ipv6} drop\n\
         ct state established,related return\n{DROP_ICMP_ERRORS}{}drop\n}}\n\
         chain got {{\nct state established,related accept\n{DROP_ICMP_ERRORS}{}drop\n}}\n}}\n",
        chain(Direction::Egress, "return"),
        chain(Direction::Ingress, "accept"),
    )
}

/// Translates a rule to nftables syntax. Returns `None` if it matches no remote address.
fn render_rule(topology: &Topology, host: &Host, rule: &Rule, verdict: &str) -> Option<String> {
    let (family, ping) = match rule.family {
        Family::Ipv4 => ("ip", "icmp type 8"),
        Family::Ipv6 => ("ip6", "icmpv6 type 128"),
    };
    let side = if rule.direction == Direction::Egress { "daddr" } else { "saddr" };
    let remotes: Vec<String> = match &rule.remote {
        Remote::Prefixes(prefixes) => prefixes.iter().map(ToString::to_string).collect(),
        Remote::Group(id) => {
            let members =
                topology.hosts.iter().filter(|other| other.project == host.project && other.is_in(*id));
            let addresses = members.flat_map(Host::addresses);
            addresses.filter(|ip| Family::of(*ip) == rule.family).map(|ip| ip.to_string()).collect()
        }
    };
    if remotes.is_empty() {
        return None;
    }
    let first = rule.ports.start();
    let last = rule.ports.end();
    let protocol_match = match rule.protocol {
        None => String::new(),
        Some(6) if rule.ports != ALL_PORTS => format!("tcp dport {first}-{last}"),
        Some(17) if rule.ports != ALL_PORTS => format!("udp dport {first}-{last}"),
        Some(1 | 58) if rule.ports != ALL_PORTS => ping.to_owned(),
        Some(protocol) => format!("meta l4proto {protocol}"),
    };
    Some(format!("{family} {side} {{ {} }} {protocol_match} {verdict}\n", remotes.join(", ")))
}
