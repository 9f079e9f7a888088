//! The same networks without PrismNET: each guest has a router, a network namespace with rules of nftables, and those of a project are on a bridge.
//!
//! The kernel tracks connections once for each namespace. Two guests behind one router would share what it knows, and PrismNET's do not.

use std::{fmt::Write as _, fs, path::Path, process::Command};

use anyhow::Result;
use prismnet_fabric::{Direction, Family, Remote, Rule};

use super::{
    super::testbed::Guest,
    topology::{ALL_PORTS, Host, PROJECTS, Topology},
};
use crate::{faults::network::Network, namespace::Namespace, process::output};

/// Whom guests send to: PrismNET's own address, so that both get the same frames.
const GATEWAY: &str = "0a:50:4e:00:00:01";
/// Frames have wrong checksums, and connections begin in their middle.
const SETTINGS: [(&str, &str); 4] = [
    ("ipv4/ip_forward", "1"),
    ("ipv6/conf/all/forwarding", "1"),
    ("netfilter/nf_conntrack_checksum", "0"),
    ("netfilter/nf_conntrack_tcp_be_liberal", "1"),
];
/// Errors that are about no connection, whatever rules say.
const ERRORS: &str = "icmp type { 3, 4, 5, 11, 12 } drop\nicmpv6 type 0-127 drop\n";

/// Makes the routers, and a guest at each.
///
/// # Errors
/// When `ip` or `nft` refuses.
pub(super) fn settle(town: &Topology, network: &mut Network, folder: &Path) -> Result<Vec<Guest>> {
    for project in 0..PROJECTS.len() {
        ip(&format!("link add island{project} type bridge"))?;
        ip(&format!("link set island{project} up"))?;
    }
    let mut guests = Vec::new();
    for (number, resident) in town.residents.iter().enumerate() {
        let (place, router) = (network.add()?, network.add()?);
        let mac = resident.station.mac_text();
        let peer = format!("peer name guest netns {router} address {GATEWAY}");
        ip(&format!("-n {place} link add eth0 address {mac} type veth {peer}"))?;
        ip(&format!("-n {place} link set eth0 up"))?;
        let peer = format!("peer name core netns {router} address {}", core(number));
        ip(&format!("link add core{number} type veth {peer}"))?;
        ip(&format!("link set core{number} master island{} up", resident.project))?;

        let file = folder.join(format!("{router}.txt"));
        fs::write(&file, ways(town, resident))?;
        ip(&format!("-n {router} -batch {}", file.display()))?;
        fs::write(&file, rules(town, resident))?;
        let mut nft = Command::new("nsenter");
        output(nft.arg(format!("--net=/run/netns/{router}")).args(["nft", "-f"]).arg(&file))?;
        Namespace::named(&router)?.visit(|| {
            SETTINGS.iter().try_for_each(|(name, value)| fs::write(format!("/proc/sys/net/{name}"), value))
        })?;
        guests.push(Guest::open(&place, resident.station)?);
    }
    Ok(guests)
}

fn ip(words: &str) -> Result<()> {
    output(Command::new("ip").args(words.split(' '))).map(drop)
}

/// The address of a router on its bridge.
fn core(number: usize) -> String {
    format!("02:ff:00:00:00:{number:02x}")
}

/// How a router gets to everybody in the project. Nobody is asked for an address.
fn ways(town: &Topology, own: &Host) -> String {
    let mut text = "link set guest up\nlink set core up\n".to_owned();
    let all = town.residents.iter().enumerate().filter(|(_, resident)| resident.project == own.project);
    for (number, resident) in all {
        let (device, mac) = match resident.id == own.id {
            true => ("guest", own.station.mac_text()),
            false => ("core", core(number)),
        };
        for address in resident.addresses() {
            let _infallible = writeln!(text, "route add {address} dev {device}");
            let _infallible = writeln!(text, "neighbor add {address} lladdr {mac} dev {device}");
        }
    }
    text
}

/// What a router lets pass from its guest and to it.
fn rules(town: &Topology, own: &Host) -> String {
    let groups = town.fabric.groups.iter().filter(|(id, _)| own.is_in(**id));
    let rules: Vec<_> = groups.flat_map(|(_, group)| &group.rules).collect();
    let chain = |direction: Direction, end: &str| {
        let rules = rules.iter().filter(|rule| rule.direction == direction);
        rules.filter_map(|rule| line(town, own, rule, end)).collect::<String>()
    };
    let (mac, [ipv4, ipv6]) = (own.station.mac_text(), own.addresses());
    format!(
        "table inet groups {{\n\
         chain forward {{\ntype filter hook forward priority 0; policy drop;\n\
         iifname guest jump sent\noifname guest jump got\naccept\n}}\n\
         chain sent {{\nether saddr != {mac} drop\nip saddr != {ipv4} drop\nip6 saddr != {ipv6} drop\n\
         ct state established,related return\n{ERRORS}{}drop\n}}\n\
         chain got {{\nct state established,related accept\n{ERRORS}{}drop\n}}\n}}\n",
        chain(Direction::Egress, "return"),
        chain(Direction::Ingress, "accept"),
    )
}

/// A rule in nftables' words; `None`: it is about nobody.
fn line(town: &Topology, own: &Host, rule: &Rule, end: &str) -> Option<String> {
    let (family, ping) = match rule.family {
        Family::Ipv4 => ("ip", "icmp type 8"),
        Family::Ipv6 => ("ip6", "icmpv6 type 128"),
    };
    let side = if rule.direction == Direction::Egress { "daddr" } else { "saddr" };
    let others: Vec<String> = match &rule.remote {
        Remote::Prefixes(prefixes) => prefixes.iter().map(ToString::to_string).collect(),
        Remote::Group(id) => {
            let members =
                town.residents.iter().filter(|other| other.project == own.project && other.is_in(*id));
            let addresses = members.flat_map(Host::addresses);
            addresses.filter(|ip| Family::of(*ip) == rule.family).map(|ip| ip.to_string()).collect()
        }
    };
    if others.is_empty() {
        return None;
    }
    let (first, last) = (rule.ports.start(), rule.ports.end());
    let what = match rule.protocol {
        None => String::new(),
        Some(6) if rule.ports != ALL_PORTS => format!("tcp dport {first}-{last}"),
        Some(17) if rule.ports != ALL_PORTS => format!("udp dport {first}-{last}"),
        Some(1 | 58) if rule.ports != ALL_PORTS => ping.to_owned(),
        Some(protocol) => format!("meta l4proto {protocol}"),
    };
    Some(format!("{family} {side} {{ {} }} {what} {end}\n", others.join(", ")))
}
