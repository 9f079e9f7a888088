//! Removes the interfaces, eBPF programs and routes that PrismNET and FiberLB leave in place when they stop.
//!
//! Link groups and pins carry a node's name. All other objects belong to the network namespace, and are removed
//! with its last node. The names are fixed, because each release adopts the objects of the previous one.
//!
//! Virtual IPs and the namespace of the guest services need no step: they end with their process.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context as _, Result};
use photon_runtime::output::remark;
use serde::Deserialize;

use super::{
    file_name, firewall, list_dir, node_name, read_config,
    running::{self, Owner},
};
use crate::{
    install::{command_output, run_command},
    paths::Paths,
};

const BPF_DIR: &str = "/sys/fs/bpf";
/// "PN": PrismNET's routing table, the priority of its tc filters, and the upper half of its link groups.
const PRISMNET_ID: u32 = 0x504e;
/// The value of an interface's `forwarding` setting if PrismNET enabled it.
const FORWARDING_FOR_NAT: &str = "2\n";

/// An entry of `ip -json link`.
#[derive(Deserialize)]
struct Link {
    ifindex: u32,
    ifname: String,
    #[serde(default)]
    group: String,
}

/// Selects one service's objects.
struct Selection<'a> {
    /// The nodes to remove. `None` stands for all.
    nodes: Option<Vec<String>>,
    owners: Vec<&'a Owner>,
}

impl<'a> Selection<'a> {
    fn new(service: &str, node: Option<&Paths>, owners: impl Iterator<Item = &'a Owner>) -> Result<Self> {
        let config = node.map(|paths| read_config(&paths.configs.join(format!("{service}.toml"))));
        Ok(Self {
            nodes: config.transpose()?.map(|config| node_name(&config).into_iter().collect()),
            owners: owners.filter(|owner| owner.service == service).collect(),
        })
    }

    /// Whether to remove an object. Tells the user if another cloud prevents that.
    fn includes(&self, object: &str, belongs_to: impl Fn(&str) -> bool) -> bool {
        if self.nodes.as_ref().is_some_and(|nodes| !nodes.iter().any(|node| belongs_to(node))) {
            return false;
        }
        let owner = self.owners.iter().find(|owner| owner.node.as_deref().is_none_or(&belongs_to));
        if let Some(Owner { pid, .. }) = owner {
            remark(&format!("kept {object} for another cloud, which runs process {pid}"));
        }
        owner.is_none()
    }
}

/// Removes the objects of a stopped node or, without one, those of all nodes that are not running.
pub(super) fn clean(node: Option<&Paths>) -> Result<()> {
    let owners = running::owners()?;
    let listing = command_output("ip", &["-json", "link"]).context("cannot list the network interfaces")?;
    let links: Vec<Link> = serde_json::from_str(&listing)?;
    // Links go first: without the program, guests' packets would enter the host.
    let selection = Selection::new("prismnet", node, owners.iter().filter(|owner| owner.shares_network))?;
    let is_last_node = remove_links(&links, &selection)? && selection.owners.is_empty();
    for service in ["prismnet", "fiberlb"] {
        let selection = Selection::new(service, node, owners.iter().filter(|owner| owner.shares_pins))?;
        remove_pins(&Path::new(BPF_DIR).join(service), &links, &selection)?;
    }
    if is_last_node {
        remove_tunnels(&links)?;
        // The firewall restricts forwarding, so it goes last.
        disable_forwarding(&links)?;
        firewall::clean()?;
    }
    Ok(())
}

/// Returns whether all of PrismNET's link groups were removed.
fn remove_links(links: &[Link], selection: &Selection<'_>) -> Result<bool> {
    let groups: BTreeSet<u32> = links.iter().filter_map(|link| link.group.parse().ok()).collect();
    let mut is_complete = true;
    for group in groups.into_iter().filter(|group| group >> 16 == PRISMNET_ID) {
        // Links that are being deleted have the next number.
        if selection.includes("network interfaces", |node| link_group(node) == group & !1) {
            run_unless_absent("ip", &format!("link delete group {group}"))?;
        } else {
            is_complete = false;
        }
    }
    Ok(is_complete)
}

/// PrismNET's link group for a node: the FNV-1a hash of its name, reduced to an even number.
fn link_group(node: &str) -> u32 {
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = node.bytes().fold(0x811c_9dc5, add);
    (PRISMNET_ID << 16) | ((hash >> 16) & 0xfffe)
}

/// Unpinning an attachment detaches its program.
fn remove_pins(service_dir: &Path, links: &[Link], selection: &Selection<'_>) -> Result<()> {
    for dir in list_dir(service_dir)? {
        if selection.includes(&dir.to_string_lossy(), |node| node.replace('.', "_") == file_name(&dir)) {
            remove_tc_filters(&dir.join("hooks"), links)?;
            fs::remove_dir_all(&dir).with_context(|| format!("{} cannot be removed", dir.display()))?;
        }
    }
    if selection.owners.is_empty() {
        // This fails if the directory is missing or has another node's pins.
        drop(fs::remove_dir(service_dir));
    }
    Ok(())
}

/// Before Linux 6.6, PrismNET attaches tc filters, and records each as a directory `<hook>-<interface index>`.
fn remove_tc_filters(hooks_dir: &Path, links: &[Link]) -> Result<()> {
    // All other hooks are on PrismNET's own interfaces.
    let hooks = [
        ("outside", "ingress", PRISMNET_ID),
        ("asking", "egress", PRISMNET_ID),
        ("from_lan", "ingress", PRISMNET_ID - 1),
        ("to_lan", "egress", PRISMNET_ID - 1),
    ];
    for Link { ifindex, ifname, .. } in links {
        for (hook, direction, priority) in hooks {
            if hooks_dir.join(format!("{hook}-{ifindex}")).is_dir() {
                run_unless_absent("tc", &format!("filter delete dev {ifname} {direction} pref {priority}"))?;
            }
        }
    }
    Ok(())
}

/// Deleting a tunnel's interface also ends its `wireguard-go`.
fn remove_tunnels(links: &[Link]) -> Result<()> {
    for link in links {
        let suffix = link.ifname.strip_prefix("prismwg").unwrap_or_default();
        if suffix.len() == 8 && u32::from_str_radix(suffix, 16).is_ok() {
            run_unless_absent("ip", &format!("link delete {}", link.ifname))?;
        }
    }
    for family in ["-4", "-6"] {
        for object in ["rule", "route"] {
            let table = PRISMNET_ID.to_string();
            let args = |command| [family, object, command, "table", &table, "protocol", "kernel"];
            // Listing fails if the table or the address family does not exist.
            if command_output("ip", &args("list")).is_ok_and(|listing| !listing.is_empty()) {
                run_command("ip", &args("flush"))?;
            }
        }
    }
    Ok(())
}

fn disable_forwarding(links: &[Link]) -> Result<()> {
    for link in links {
        let setting = format!("/proc/sys/net/ipv4/conf/{}/forwarding", link.ifname);
        if fs::read_to_string(&setting).is_ok_and(|value| value == FORWARDING_FOR_NAT) {
            fs::write(&setting, "0").with_context(|| format!("{setting} cannot be written"))?;
        }
    }
    Ok(())
}

/// Runs a deletion of iproute2, which counts as successful if its object is already gone.
fn run_unless_absent(program: &str, args: &str) -> Result<()> {
    const ABSENT: [&str; 5] = ["No such", "Cannot find", "not found", "doesn't exist", "does not exist"];
    match run_command(program, &args.split(' ').collect::<Vec<_>>()) {
        Err(error) if ABSENT.iter().any(|text| error.to_string().contains(text)) => Ok(()),
        result => result,
    }
}
