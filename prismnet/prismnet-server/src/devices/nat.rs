//! Outbound NAT through the node's own address.
//!
//! The program translates all guests to one address on a link to the node, which forwards and masquerades it
//! like any other traffic. The node's routes therefore apply, and overlapping networks never collide in its
//! connection tracking.
//!
//! Guests get no source ports below 1024, except for [`PrivilegedTraffic`].

mod connections;

use std::{
    collections::BTreeSet,
    io,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use prismnet_fabric::reserved::NAT_NETWORK;

use super::{
    Devices, INTERNAL_MTU, addressing,
    command::run,
    conntrack,
    forwarding::{self, Forwarding},
    host,
    netlink::Netlink,
};
use crate::{
    access::PrivilegedTraffic,
    metadata::records::ForwardRecord,
    plan::hosts::{self, NAT_GUESTS, NAT_HOST},
};

/// The program's end of the link.
pub(crate) const NAT_LINK: &str = "pn-nat";
/// How often to check for, and restore, flushed firewall rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LIST: &str = "list table ip prismnet";
/// The protocols with ports: TCP, UDP, DCCP, SCTP and UDP-Lite.
const PORT_PROTOCOLS: [u8; 5] = [6, 17, 33, 132, 136];
/// The ruleset is one argument of `nft`, which Linux limits to 128 KiB. Further traffic gets high ports.
const PRIVILEGED_RULES_BYTES_MAX: usize = 64 << 10;

/// The node's side of NAT.
#[derive(Debug, Default)]
pub(super) struct Nat {
    /// The link index and time of the last successful check.
    last_check: Option<(u32, Instant)>,
    /// The interfaces that forward only for NAT.
    restricted: BTreeSet<u32>,
    /// The installed rules, and how `nft` lists them.
    rules: String,
    listing: String,
    privileged: Vec<PrivilegedTraffic>,
    /// The ports that lead to local guests.
    forwards: Vec<ForwardRecord>,
    /// `privileged` or `forwards` has changed since the last successful check.
    is_outdated: bool,
    /// The connection table may have entries from before the rules last changed.
    has_stale_connections: bool,
    removal: Removal,
}

/// How far the rules and settings are known to be gone.
#[derive(Debug, Default)]
enum Removal {
    /// They may exist. At the start, an earlier process may have left them.
    #[default]
    Pending,
    FailedAt(Instant),
    Done,
}

impl Devices {
    /// Sets the traffic that keeps its low source ports. Returns true if [`Devices::activate`] must apply it.
    pub(crate) fn set_privileged(&mut self, privileged: &[PrivilegedTraffic]) -> bool {
        let has_changed = self.nat.privileged != privileged;
        if has_changed {
            self.nat.privileged = privileged.to_vec();
            self.nat.is_outdated = true;
        }
        has_changed
    }
}

impl Nat {
    pub(super) fn set_forwards<'a>(&mut self, forwards: impl Iterator<Item = &'a ForwardRecord>) {
        let forwards: Vec<ForwardRecord> = forwards.copied().collect();
        self.is_outdated |= self.forwards != forwards;
        self.forwards = forwards;
    }

    /// Sets up or repairs the link's address, the firewall rules and forwarding.
    pub(super) fn ensure(&mut self, netlink: &mut Netlink, link: u32, vxlan_port: u16) -> io::Result<()> {
        let is_recent =
            self.last_check.is_some_and(|(index, time)| index == link && time.elapsed() < CHECK_INTERVAL);
        if is_recent && !self.is_outdated {
            return Ok(());
        }
        self.removal = Removal::Pending;
        let host_end = hosts::interface_index(NAT_NETWORK);
        host::configure(netlink, host_end, IpNet::new_assert(NAT_HOST, 30), INTERNAL_MTU)?;
        if self.last_check.is_none() {
            self.restricted = forwarding::enabled_interfaces()?;
        }
        self.restricted.insert(host_end);
        let forwarding = Forwarding::find(netlink, &self.restricted)?;
        let rules =
            ruleset(vxlan_port, &forwarding.interfaces, &self.privileged) + &forward_rules(&self.forwards);
        let is_intact = run("nft", &[LIST]).is_ok_and(|listing| listing == self.listing);
        if !is_intact || rules != self.rules {
            run("nft", &[&rules])?;
            self.has_stale_connections = true;
            self.rules = rules;
            self.listing = run("nft", &[LIST])?;
        }
        forwarding.enable()?;
        self.restricted = forwarding.interfaces;
        if self.has_stale_connections {
            match self.forget_stale_connections(netlink) {
                Ok(()) => self.has_stale_connections = false,
                Err(error) => tracing::warn!(%error, "could not remove outdated connections"),
            }
        }
        self.last_check = Some((link, Instant::now()));
        self.is_outdated = false;
        Ok(())
    }

    fn forget_stale_connections(&self, netlink: &mut Netlink) -> io::Result<()> {
        let local = addressing::all_addresses(netlink)?.into_keys().collect();
        conntrack::delete_entries(|entry| connections::is_stale(entry, &local, &self.forwards))
    }

    /// Removes the rules and settings, also those of an earlier process. A later call repeats a failed attempt.
    pub(super) fn remove(&mut self) {
        match self.removal {
            Removal::Done => return,
            Removal::FailedAt(time) if time.elapsed() < CHECK_INTERVAL => return,
            Removal::Pending | Removal::FailedAt(_) => {}
        }
        self.last_check = None;
        self.removal = match self.uninstall() {
            Ok(()) => Removal::Done,
            Err(error) => {
                tracing::warn!(%error, "could not remove the rules for NAT");
                Removal::FailedAt(Instant::now())
            }
        };
    }

    fn uninstall(&mut self) -> io::Result<()> {
        // The rules restrict forwarding, so they go second.
        forwarding::disable()?;
        // If `nft` or the kernel's support is missing, there is no table.
        let tables = run("nft", &["list tables ip"]).unwrap_or_default();
        if !self.rules.is_empty() || tables.lines().any(|line| line == "table ip prismnet") {
            run("nft", &["add table ip prismnet; delete table ip prismnet"])?;
            self.rules.clear();
            self.has_stale_connections = true;
        }
        if self.has_stale_connections {
            conntrack::delete_entries(connections::involves_guests)?;
            self.has_stale_connections = false;
        }
        Ok(())
    }
}

/// Builds the nftables ruleset, which masquerades guests' traffic and drops these packets:
/// - Packets to the VXLAN port, which other nodes would trust once they carry this node's address.
/// - Packets from the VXLAN port, because a load balancer's late reply to one would be trusted too.
/// - ICMP queries other than pings, which have no flow in the program and would escape the budget.
fn ruleset(vxlan_port: u16, restricted: &BTreeSet<u32>, privileged: &[PrivilegedTraffic]) -> String {
    let host_end = hosts::interface_index(NAT_NETWORK);
    let masquerade = masquerade_rules(privileged);
    let mut rules = format!(
        "add table ip prismnet; flush table ip prismnet; \
         add chain ip prismnet postrouting {{ type nat hook postrouting priority srcnat; }}; \
         {masquerade}; \
         add chain ip prismnet translated {{ type filter hook postrouting priority srcnat + 1; }}; \
         add rule ip prismnet translated iif {host_end} udp sport {vxlan_port} drop; \
         add chain ip prismnet forward {{ type filter hook forward priority filter; }}; \
         add rule ip prismnet forward ip saddr {NAT_GUESTS} udp dport {vxlan_port} drop; \
         add rule ip prismnet forward ip saddr {NAT_GUESTS} ct state invalid drop; \
         add rule ip prismnet forward iif {host_end} ct state new icmp type != echo-request drop; \
         add rule ip prismnet forward iif {host_end} ct state new icmp code != 0 drop; \
         add rule ip prismnet forward iif {host_end} accept; \
         add rule ip prismnet forward oif {host_end} ct state established,related accept; \
         add rule ip prismnet forward oif {host_end} ct status dnat accept; \
         add rule ip prismnet forward oif {host_end} drop"
    );
    rules += &restriction_rules(restricted.iter().filter(|interface| **interface != host_end));
    rules
}

/// Builds the rules that keep the node from routing between the interfaces that forward only for NAT.
///
/// Docker may start while no process maintains these rules. Its bridges are then not among the interfaces, so
/// their replies and published ports pass.
fn restriction_rules<'a>(interfaces: impl Iterator<Item = &'a u32>) -> String {
    let interfaces: Vec<String> = interfaces.map(ToString::to_string).collect();
    if interfaces.is_empty() {
        return String::new();
    }
    let prefix = "; add rule ip prismnet forward";
    let set = interfaces.join(", ");
    let mut rules = format!(
        "{prefix} oif != {{ {set} }} ct state established,related accept\
         {prefix} oif != {{ {set} }} ct status dnat accept"
    );
    for interface in interfaces {
        // With br_netfilter, bridged frames pass this hook too; they leave by the same bridge.
        rules += &format!("{prefix} iif {interface} oif != {interface} drop");
    }
    rules
}

/// Builds the rules that translate guests' packets. Plain `masquerade` keeps a low source port low.
fn masquerade_rules(privileged: &[PrivilegedTraffic]) -> String {
    let prefix = format!("add rule ip prismnet postrouting ip saddr {NAT_GUESTS}");
    let mut rules = String::new();
    for selector in privileged.iter().filter_map(selector) {
        let rule = format!("{prefix} {selector} masquerade; ");
        if rules.len() + rule.len() <= PRIVILEGED_RULES_BYTES_MAX {
            rules += &rule;
        }
    }
    let protocols = PORT_PROTOCOLS.map(|protocol| protocol.to_string()).join(", ");
    format!(
        "{rules}{prefix} meta l4proto {{ {protocols} }} th sport < 1024 masquerade to :1024-65535; \
         {prefix} masquerade"
    )
}

/// Returns the nftables match for the traffic, or `None` if it has no IPv4 destination or no ports.
fn selector(traffic: &PrivilegedTraffic) -> Option<String> {
    let ipv4: Vec<IpNet> = traffic.destinations.iter().copied().filter(|net| net.addr().is_ipv4()).collect();
    if ipv4.is_empty() {
        return None;
    }
    // A set must not have overlapping elements.
    let prefixes: Vec<String> = IpNet::aggregate(&ipv4).iter().map(ToString::to_string).collect();
    let destinations = format!("ip daddr {{ {} }}", prefixes.join(", "));
    let Some(protocol) = traffic.protocol else { return Some(destinations) };
    let ports = port_range(&traffic.ports);
    PORT_PROTOCOLS
        .contains(&protocol)
        .then(|| format!("{destinations} meta l4proto {protocol} th dport {ports}"))
}

/// Builds the rules that send forwarded ports into the NAT link, where the program finds their guests. Loopback
/// and the links to guest networks keep their ports.
fn forward_rules(forwards: &[ForwardRecord]) -> String {
    let mut rules = String::new();
    for protocol in forwards.iter().map(|forward| forward.protocol).collect::<BTreeSet<_>>() {
        let mut ranges: Vec<_> = forwards.iter().filter(|forward| forward.protocol == protocol).collect();
        // A set must not have overlapping elements, which two concurrent requests can produce.
        ranges.sort_by_key(|forward| forward.first_port);
        ranges.dedup_by(|later, earlier| later.overlaps(**earlier));
        let ranges: Vec<String> = ranges.into_iter().map(|forward| port_range(&forward.ports())).collect();
        let ports = ranges.join(", ");
        for hook in ["prerouting", "output"] {
            rules += &format!(
                "; add chain ip prismnet {hook} {{ type nat hook {hook} priority -100; }}; \
                 add rule ip prismnet {hook} meta l4proto {protocol} th dport {{ {ports} }} \
                 ip daddr != {{ 127.0.0.0/8, 169.254.0.0/16 }} fib daddr type local dnat to {NAT_GUESTS}"
            );
        }
    }
    rules
}

fn port_range(ports: &RangeInclusive<u16>) -> String {
    let first = ports.start();
    let last = ports.end();
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(destinations: &[&str], protocol: Option<u8>) -> PrivilegedTraffic {
        let destinations = destinations.iter().map(|prefix| prefix.parse().unwrap()).collect();
        PrivilegedTraffic { destinations, protocol, ports: 2049..=2049 }
    }

    #[test]
    fn only_privileged_traffic_precedes_the_port_limit() {
        let rules = masquerade_rules(&[
            traffic(&["192.0.2.9/32", "2001:db8::/64"], Some(6)),
            traffic(&["10.0.0.0/8", "10.1.0.0/16"], None),
            traffic(&["2001:db8::/64"], None),
            traffic(&["192.0.2.9/32"], Some(1)),
        ]);
        let prefix = format!("add rule ip prismnet postrouting ip saddr {NAT_GUESTS} ");
        let rules: Vec<_> = rules.split("; ").map(|rule| rule.strip_prefix(&prefix).unwrap()).collect();
        let expected = [
            "ip daddr { 192.0.2.9/32 } meta l4proto 6 th dport 2049 masquerade",
            "ip daddr { 10.0.0.0/8 } masquerade",
            "meta l4proto { 6, 17, 33, 132, 136 } th sport < 1024 masquerade to :1024-65535",
            "masquerade",
        ];
        assert_eq!(rules, expected);
    }

    #[test]
    fn ruleset_fits_in_one_argument() {
        let privileged = vec![traffic(&["192.0.2.9/32"], Some(6)); 5_000];
        let rules = ruleset(4789, &BTreeSet::new(), &privileged);
        assert!(rules.len() < 128 << 10);
        assert!(rules.contains("masquerade to :1024-65535"));
    }
}
