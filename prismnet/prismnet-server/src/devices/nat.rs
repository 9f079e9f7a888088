//! Outbound NAT through the node's own address.
//!
//! The program gives all guests one address on a link to the node, which forwards and masquerades that like any other traffic. So the node's routes
//! apply, and networks with the same addresses never meet in its connection tracking.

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
    OWN_MTU,
    forwarding::{self, Forwarding},
    host,
    netlink::Netlink,
};
use crate::plan::hosts::{self, NAT_GUESTS, NAT_HOST};

/// The program's end of the link.
pub(crate) const TO_NAT: &str = "pn-nat";
/// Firewall rules that somebody has flushed are back after this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LIST: &str = "list table ip prismnet";

/// The node's side of NAT.
#[derive(Debug, Default)]
pub(super) struct Nat {
    /// For which link it was last found complete, and when.
    checked: Option<(u32, Instant)>,
    /// The interfaces that forward only for NAT.
    restricted: BTreeSet<u32>,
    /// The installed rules, and how `nft` lists them.
    rules: String,
    listing: Vec<u8>,
}

impl Nat {
    /// Sets up whatever is missing.
    pub(super) fn ensure(&mut self, kernel: &mut Netlink, link: u32, vxlan_port: u16) -> io::Result<()> {
        if self.checked.is_some_and(|(known, at)| known == link && at.elapsed() < CHECK_INTERVAL) {
            return Ok(());
        }
        let host_end = hosts::interface(NAT_NETWORK);
        host::configure(kernel, host_end, IpNet::new_assert(NAT_HOST, 30), OWN_MTU)?;
        self.restricted.insert(host_end);
        let forwarding = Forwarding::find(kernel, &self.restricted)?;
        let rules = ruleset(vxlan_port, &forwarding.interfaces);
        let is_intact = run("nft", &[LIST]).is_ok_and(|listing| listing == self.listing);
        if !is_intact || rules != self.rules {
            run("nft", &[&rules])?;
            self.listing = run("nft", &[LIST])?;
            self.rules = rules;
        }
        forwarding.enable()?;
        self.restricted = forwarding.interfaces;
        // Docker and ufw make iptables drop what no rule accepts. Where iptables does not work, neither does its policy.
        for direction in ["-i", "-o"] {
            if let Err(error) = iptables("-C", direction).or_else(|_missing| iptables("-A", direction)) {
                tracing::debug!(%error, "iptables has no rule for NAT");
            }
        }
        self.checked = Some((link, Instant::now()));
        Ok(())
    }

    /// Disables forwarding, and then removes the rules that restrict it.
    pub(super) fn remove(&mut self) {
        if self.checked.take().is_some() && forwarding::disable().is_ok() {
            // Those that stay match no packet.
            drop((run("nft", &["delete table ip prismnet"]), iptables("-D", "-i"), iptables("-D", "-o")));
        }
    }
}

/// With the node's address, a guest's VXLAN packets would be trusted by other nodes. So would a load balancer's late reply to a packet
/// from the VXLAN port. ICMP queries other than pings have no flow in the program, so they would escape the budget.
fn ruleset(vxlan_port: u16, restricted: &BTreeSet<u32>) -> String {
    let host_end = hosts::interface(NAT_NETWORK);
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

fn iptables(verb: &str, direction: &str) -> io::Result<Vec<u8>> {
    run(
        "iptables",
        &["-w", "1", verb, "FORWARD", direction, &host::name(hosts::interface(NAT_NETWORK)), "-j", "ACCEPT"],
    )
}

fn run(program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let file = folders.map(|folder| folder.join(program)).find(|file| file.is_file());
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
