//! A private test network: each node has a network namespace, connected by a veth pair to a bridge in this
//! process's namespace.
//!
//! The process leaves the host's namespace before it creates the bridge, because on hosts that run dockerd
//! the firewall drops bridged traffic. Faults are nftables rules in a bridge table, and their drop counters
//! prove that they took effect. Namespace names contain this process's ID, so a later run can remove them if
//! this one is killed.

use std::{
    fmt::Write as _,
    net::Ipv4Addr,
    path::Path,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use anyhow::{Context as _, Result};
use nix::sched::{CloneFlags, unshare};

use crate::process;

/// The prefix of namespace names. The PID and a counter follow.
const PREFIX: &str = "photon-e2e-";
/// Keeps the names unique among scenarios that run concurrently in this process.
static NAMESPACE_COUNTER: AtomicUsize = AtomicUsize::new(0);
const BRIDGE: &str = "br0";
const TABLE: &str = "faults";
/// The last octet of the clients' address. A node's is its slot plus one.
const CLIENTS_HOST: u8 = 254;

/// Moves the calling thread, and the threads it spawns later, into new network and mount namespaces. The
/// kernel cleans these up however the threads exit. Requires root.
pub(crate) fn enter() -> Result<()> {
    let flags = CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS;
    unshare(flags).context("cannot create a network namespace (are you root?)")?;
    output("mount", &["--make-rprivate", "/"])?;
    ip(&["link", "set", "lo", "up"])
}

/// The nodes' namespaces, which are deleted on drop.
#[derive(Debug)]
pub(crate) struct Network {
    namespaces: Vec<String>,
}

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The node in this slot.
    Node(usize),
    /// This process.
    Clients,
}

/// A rule that drops packets in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DropRule {
    pub(crate) from: End,
    pub(crate) to: End,
    /// The percentage of packets to drop.
    pub(crate) percent: u8,
}

/// Active drop rules. They are removed by [`Cut::heal`] or on drop.
#[derive(Debug)]
pub(crate) struct Cut(());

impl Network {
    /// Creates the bridge with `slots` attached namespaces, after removing those leaked by killed runs.
    pub(crate) fn new(slots: usize) -> Result<Self> {
        remove_leaked_namespaces()?;
        ip(&["link", "add", BRIDGE, "type", "bridge"])?;
        ip(&["address", "add", &format!("{}/24", address(End::Clients)), "dev", BRIDGE])?;
        ip(&["link", "set", BRIDGE, "up"])?;
        let mut network = Self { namespaces: Vec::new() };
        for slot in 0..slots {
            network.add()?;
            network.attach_to_bridge(slot)?;
        }
        Ok(network)
    }

    /// Creates a namespace that is not attached to the bridge, and returns its name.
    pub(crate) fn add(&mut self) -> Result<String> {
        let name =
            format!("{PREFIX}{}-{}", std::process::id(), NAMESPACE_COUNTER.fetch_add(1, Ordering::Relaxed));
        ip(&["netns", "add", &name])?;
        self.namespaces.push(name.clone());
        ip(&["-n", &name, "link", "set", "lo", "up"])?;
        Ok(name)
    }

    fn attach_to_bridge(&self, slot: usize) -> Result<()> {
        let name = self.namespace(slot)?;
        let veth = interface(End::Node(slot));
        ip(&["link", "add", &veth, "type", "veth", "peer", "name", "eth0", "netns", name])?;
        ip(&["link", "set", &veth, "master", BRIDGE, "up"])?;
        ip(&["-n", name, "address", "add", &format!("{}/24", address(End::Node(slot))), "dev", "eth0"])?;
        ip(&["-n", name, "link", "set", "eth0", "up"])
    }

    /// The name of a slot's namespace.
    pub(crate) fn namespace(&self, slot: usize) -> Result<&str> {
        self.namespaces.get(slot).map(String::as_str).context("there is no such slot")
    }

    /// The command prefix that executes a program in a slot's namespace without forking.
    pub(crate) fn wrapper(&self, slot: usize) -> Result<[String; 2]> {
        Ok(["nsenter".to_owned(), format!("--net=/run/netns/{}", self.namespace(slot)?)])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for name in &self.namespaces {
            if let Err(error) = ip(&["netns", "delete", name]) {
                tracing::warn!("cannot delete namespace {name}: {error:#}");
            }
        }
        if let Err(error) = ip(&["link", "delete", BRIDGE]) {
            tracing::warn!("cannot delete the bridge: {error:#}");
        }
    }
}

/// The address of an end.
pub(crate) fn address(end: End) -> Ipv4Addr {
    let host = match end {
        End::Node(slot) => u8::try_from(slot + 1).unwrap_or(CLIENTS_HOST),
        End::Clients => CLIENTS_HOST,
    };
    Ipv4Addr::new(10, 213, 0, host)
}

fn interface(end: End) -> String {
    match end {
        End::Node(slot) => format!("node{slot}"),
        End::Clients => BRIDGE.to_owned(),
    }
}

/// Removes namespaces whose owning process has exited.
fn remove_leaked_namespaces() -> Result<()> {
    let listing = output("ip", &["netns", "list"])?;
    for name in listing.lines().filter_map(|line| line.split_whitespace().next()) {
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            ip(&["netns", "delete", name])?;
        }
    }
    Ok(())
}

/// Installs drop rules. Only one cut can be active at a time.
pub(crate) fn cut(drops: &[DropRule]) -> Result<Cut> {
    let cut = Cut(());
    output("nft", &[&rules(drops)])?;
    Ok(cut)
}

impl Cut {
    /// The number of packets dropped so far.
    pub(super) fn dropped(&self) -> Result<u64> {
        sum_counters(&output("nft", &["-j", "list", "table", "bridge", TABLE])?)
    }

    /// Removes the rules and returns the number of dropped packets.
    pub(crate) fn heal(self) -> Result<u64> {
        self.dropped()
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        if let Err(error) = output("nft", &["delete", "table", "bridge", TABLE]) {
            tracing::warn!("the rules could not be removed: {error:#}");
        }
    }
}

/// Blocks TCP ports on loopback until it is healed or dropped. Used for processes that share the caller's
/// isolated namespace.
#[derive(Debug)]
pub(crate) struct PortCut(());

impl PortCut {
    /// Drops packets to and from `ports`. Only one port cut can be active at a time.
    pub(crate) fn new(ports: &[u16]) -> Result<Self> {
        let cut = Self(());
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        let rules: String =
            ["dport", "sport"].map(|end| format!("tcp {end} {{ {ports} }} counter drop\n")).concat();
        output(
            "nft",
            &[&format!(
                "table ip {TABLE} {{ chain input {{ type filter hook input priority 0\n{rules} }}\n}}\n"
            )],
        )?;
        Ok(cut)
    }

    /// Removes the rules and returns the number of dropped packets.
    pub(crate) fn heal(self) -> Result<u64> {
        sum_counters(&output("nft", &["-j", "list", "table", "ip", TABLE])?)
    }
}

impl Drop for PortCut {
    fn drop(&mut self) {
        if let Err(error) = output("nft", &["delete", "table", "ip", TABLE]) {
            tracing::warn!("the rules could not be removed: {error:#}");
        }
    }
}

/// Renders the ruleset. Each direction of a link passes exactly one hook: `forward` between nodes, and
/// `input` or `output` for the bridge's own address.
fn rules(drops: &[DropRule]) -> String {
    let mut text = format!("table bridge {TABLE} {{\n");
    for hook in ["forward", "input", "output"] {
        let _infallible = writeln!(text, " chain {hook} {{\n  type filter hook {hook} priority 0");
        for rule in drops.iter().filter(|drops| hook_of(drops) == hook) {
            text.push_str(&render_rule(rule));
        }
        text.push_str(" }\n");
    }
    text + "}\n"
}

fn hook_of(drops: &DropRule) -> &'static str {
    match (drops.from, drops.to) {
        (End::Clients, _) => "output",
        (_, End::Clients) => "input",
        _ => "forward",
    }
}

fn render_rule(drops: &DropRule) -> String {
    let mut rule = "  ".to_owned();
    for (keyword, end) in [("iifname", drops.from), ("oifname", drops.to)] {
        if let End::Node(_) = end {
            let _infallible = write!(rule, "{keyword} \"{}\" ", interface(end));
        }
    }
    if drops.percent < 100 {
        let _infallible = write!(rule, "numgen random mod 100 < {} ", drops.percent);
    }
    rule + "counter drop\n"
}

/// Sums all counters in the output of `nft -j`.
fn sum_counters(listing: &str) -> Result<u64> {
    let listing: serde_json::Value = serde_json::from_str(listing)?;
    let items = listing["nftables"].as_array().context("nft lists no rules")?;
    let terms = items.iter().filter_map(|item| item["rule"]["expr"].as_array()).flatten();
    Ok(terms.filter_map(|term| term["counter"]["packets"].as_u64()).sum())
}

fn ip(arguments: &[&str]) -> Result<()> {
    output("ip", arguments).map(drop)
}

/// Runs a command and returns its stdout.
pub(super) fn output(program: &str, arguments: &[&str]) -> Result<String> {
    process::output(Command::new(program).args(arguments))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_direction_uses_its_hook() {
        let drops = |from, to, percent| DropRule { from, to, percent };
        let text = rules(&[
            drops(End::Node(0), End::Node(1), 100),
            drops(End::Node(2), End::Clients, 100),
            drops(End::Clients, End::Node(2), 20),
        ]);
        let chain = |hook: &str| {
            let (_, rest) = text.split_once(&format!("hook {hook} priority 0\n")).unwrap();
            rest.split_once('}').unwrap().0.trim().to_owned()
        };
        assert_eq!(chain("forward"), "iifname \"node0\" oifname \"node1\" counter drop");
        assert_eq!(chain("input"), "iifname \"node2\" counter drop");
        assert_eq!(chain("output"), "oifname \"node2\" numgen random mod 100 < 20 counter drop");
    }

    #[test]
    fn packets_of_all_rules_are_counted() {
        let rule = |packets| serde_json::json!({"rule": {"expr": [{"counter": {"packets": packets}}, {"drop": null}]}});
        let listing = serde_json::json!({"nftables": [{"metainfo": {}}, rule(3), rule(4)]});
        assert_eq!(sum_counters(&listing.to_string()).unwrap(), 7);
    }
}
