//! Outbound NAT through the node's own address.
//!
//! The program translates all guests to one address on a link to the node, which forwards and masquerades it
//! like any other traffic. The node's routes therefore apply, and overlapping networks never collide in its
//! connection tracking.

use std::{
    collections::BTreeSet,
    env, io,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use ipnet::IpNet;
use prismnet_fabric::reserved::NAT_NETWORK;

use super::{
    INTERNAL_MTU, addressing, conntrack,
    forwarding::{self, Forwarding},
    host,
    netlink::Netlink,
};
use crate::plan::hosts::{self, NAT_GUESTS, NAT_HOST};

/// The program's end of the link.
pub(crate) const NAT_LINK: &str = "pn-nat";
/// How often to check for, and restore, flushed firewall rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LIST: &str = "list table ip prismnet";

/// The node's side of NAT.
#[derive(Debug, Default)]
pub(super) struct Nat {
    /// The link index and time of the last successful check.
    last_check: Option<(u32, Instant)>,
    /// The interfaces that forward only for NAT.
    restricted: BTreeSet<u32>,
    /// The installed rules, and how `nft` lists them.
    rules: String,
    listing: Vec<u8>,
}

impl Nat {
    /// Sets up or repairs the link's address, the firewall rules and forwarding.
    pub(super) fn ensure(&mut self, netlink: &mut Netlink, link: u32, vxlan_port: u16) -> io::Result<()> {
        if self.last_check.is_some_and(|(index, time)| index == link && time.elapsed() < CHECK_INTERVAL) {
            return Ok(());
        }
        let host_end = hosts::interface_index(NAT_NETWORK);
        host::configure(netlink, host_end, IpNet::new_assert(NAT_HOST, 30), INTERNAL_MTU)?;
        self.restricted.insert(host_end);
        let forwarding = Forwarding::find(netlink, &self.restricted)?;
        let rules = ruleset(vxlan_port, &forwarding.interfaces);
        let is_intact = run("nft", &[LIST]).is_ok_and(|listing| listing == self.listing);
        if !is_intact || rules != self.rules {
            run("nft", &[&rules])?;
            self.listing = run("nft", &[LIST])?;
            self.rules = rules;
            if let Err(error) = forget_untranslated(netlink) {
                tracing::warn!(%error, "could not remove untranslated connections");
            }
        }
        forwarding.enable()?;
        self.restricted = forwarding.interfaces;
        // Docker and ufw set the iptables `FORWARD` policy to drop. Failure is harmless: without working
        // iptables, no such policy applies.
        for direction in ["-i", "-o"] {
            if let Err(error) = iptables("-C", direction).or_else(|_missing| iptables("-A", direction)) {
                tracing::debug!(%error, "could not add the iptables rule for NAT");
            }
        }
        self.last_check = Some((link, Instant::now()));
        Ok(())
    }

    /// Disables forwarding, and then removes the rules that restrict it.
    pub(super) fn remove(&mut self) {
        if self.last_check.take().is_some() && forwarding::disable().is_ok() {
            // Ignore errors: leftover rules match no packet.
            drop(run("nft", &["delete table ip prismnet"]));
            drop(iptables("-D", "-i"));
            drop(iptables("-D", "-o"));
        }
    }
}

/// Deletes the forwarded connections that began while the rules were missing. The kernel decides on NAT only
/// at a connection's first packet.
fn forget_untranslated(netlink: &mut Netlink) -> io::Result<()> {
    let local = addressing::all_addresses(netlink)?;
    conntrack::delete_untranslated(|connection| {
        connection.source.ip() == NAT_GUESTS && !local.contains_key(&connection.destination.ip())
    })
}

/// Builds the nftables ruleset, which masquerades guests' traffic and drops these packets:
/// - Packets to the VXLAN port, which other nodes would trust once they carry this node's address.
/// - Packets from the VXLAN port, because a load balancer's late reply to one would be trusted too.
/// - ICMP queries other than pings, which have no flow in the program and would escape the budget.
fn ruleset(vxlan_port: u16, restricted: &BTreeSet<u32>) -> String {
    let host_end = hosts::interface_index(NAT_NETWORK);
    let mut rules = format!(
        "add table ip prismnet; flush table ip prismnet; \
         add chain ip prismnet postrouting {{ type nat hook postrouting priority srcnat; }}; \
         add rule ip prismnet postrouting ip saddr {NAT_GUESTS} masquerade; \
         add chain ip prismnet translated {{ type filter hook postrouting priority srcnat + 1; }}; \
         add rule ip prismnet translated iif {host_end} udp sport {vxlan_port} drop; \
         add chain ip prismnet forward {{ type filter hook forward priority filter; }}; \
         add rule ip prismnet forward ip saddr {NAT_GUESTS} udp dport {vxlan_port} drop; \
         add rule ip prismnet forward ip saddr {NAT_GUESTS} ct state invalid drop; \
         add rule ip prismnet forward iif {host_end} ct state new icmp type != echo-request drop; \
         add rule ip prismnet forward iif {host_end} ct state new icmp code != 0 drop; \
         add rule ip prismnet forward iif {host_end} accept; \
         add rule ip prismnet forward oif {host_end} ct state established,related accept; \
         add rule ip prismnet forward oif {host_end} drop"
    );
    for interface in restricted.iter().filter(|interface| **interface != host_end) {
        // With br_netfilter, bridged frames pass this hook too; they leave by the same bridge.
        rules += &format!("; add rule ip prismnet forward iif {interface} oif != {interface} drop");
    }
    rules
}

fn iptables(command: &str, direction: &str) -> io::Result<Vec<u8>> {
    let interface = host::name(hosts::interface_index(NAT_NETWORK));
    run("iptables", &["-w", "1", command, "FORWARD", direction, &interface, "-j", "ACCEPT"])
}

fn run(program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let file = dirs.map(|dir| dir.join(program)).find(|file| file.is_file());
    let file = file.ok_or_else(|| io::Error::other(format!("{program} is not installed")))?;
    let output = Command::new(file).args(arguments).stdin(Stdio::null()).output()?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(io::Error::other(format!(
            "{program}: {}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        ))),
    }
}
