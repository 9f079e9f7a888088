//! Removes the interfaces, eBPF programs, routes and settings that PrismNET and FiberLB leave in place when they stop.
//!
//! Link groups, pins and the marks on cards carry a node's name. All other objects belong to the network namespace, and are removed
//! with its last node. The names are fixed, because each release adopts the objects of the previous one.
//!
//! The namespace of the guest services ends with its process, and virtual IPs expire soon after theirs.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use photon_runtime::output::remark;

use super::{
    cards, file_name, firewall,
    links::{self, Link},
    list_dir, node_name, read_config,
    running::{self, Owner},
    wait_until,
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
/// How long to wait for virtual IPs to expire, and for `wireguard-go` to exit.
const END_TIMEOUT: Duration = Duration::from_secs(15);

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
    let links = links::list()?;
    // Links go first: without the program, guests' packets would enter the host.
    let selection = Selection::new("prismnet", node, owners.iter().filter(|owner| owner.shares_network))?;
    let is_last_node = remove_links(&links, &selection)? && selection.owners.is_empty();
    let pin_dir = Path::new(BPF_DIR).join("prismnet");
    restore_cards(&pin_dir, &links, &selection)?;
    // Only the systemd unit gives the directory to another user.
    let has_unit_pins = pin_dir.metadata().is_ok_and(|dir| dir.uid() != 0);
    for service in ["prismnet", "fiberlb"] {
        let selection = Selection::new(service, node, owners.iter().filter(|owner| owner.shares_pins))?;
        remove_pins(&Path::new(BPF_DIR).join(service), &links, &selection)?;
    }
    if has_unit_pins && !pin_dir.exists() {
        close_bpf_dir()?;
    }
    if is_last_node {
        remove_tunnels(&links)?;
        // The firewall restricts forwarding, so it goes last.
        disable_forwarding(&links)?;
        firewall::clean()?;
    }
    if !owners.iter().any(|owner| owner.service == "fiberlb" && owner.shares_network) {
        wait_until(END_TIMEOUT, || links::list().is_ok_and(|links| !links.iter().any(Link::has_virtual_ip)));
    }
    Ok(())
}

/// Needs the pins, which reveal the cards of release 0.4.0.
fn restore_cards(service_dir: &Path, links: &[Link], selection: &Selection<'_>) -> Result<()> {
    let node_dirs = list_dir(service_dir)?;
    for link in links.iter().filter(|link| !link.group.parse().is_ok_and(is_own_group)) {
        let object = format!("the settings of {}", link.ifname);
        let groups = cards::marked_groups(link);
        for group in &groups {
            if selection.includes(&object, |node| link_group(node) == *group) {
                cards::restore(link, *group, links)?;
            }
        }
        let has_hook = |dir: &&PathBuf| dir.join(format!("hooks/from_lan-{}", link.ifindex)).exists();
        if groups.is_empty()
            && let Some(dir) = node_dirs.iter().find(has_hook)
            && selection.includes(&object, |node| is_pin_dir_of(dir, node))
        {
            cards::restore_unmarked(link, links)?;
        }
    }
    Ok(())
}

fn is_own_group(group: u32) -> bool {
    group >> 16 == PRISMNET_ID
}

fn is_pin_dir_of(dir: &Path, node: &str) -> bool {
    node.replace('.', "_") == file_name(dir)
}

/// systemd mounts the file system with mode 700, and PrismNET's unit lets other users traverse it.
fn close_bpf_dir() -> Result<()> {
    let has_other_users =
        list_dir(Path::new(BPF_DIR))?.iter().any(|dir| dir.metadata().is_ok_and(|dir| dir.uid() != 0));
    if !has_other_users && fs::metadata(BPF_DIR)?.mode() & 0o7777 == 0o711 {
        fs::set_permissions(BPF_DIR, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Returns whether all of PrismNET's link groups were removed.
fn remove_links(links: &[Link], selection: &Selection<'_>) -> Result<bool> {
    let groups: BTreeSet<u32> = links.iter().filter_map(|link| link.group.parse().ok()).collect();
    let mut is_complete = true;
    for group in groups.into_iter().filter(|group| is_own_group(*group)) {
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
        if selection.includes(&dir.to_string_lossy(), |node| is_pin_dir_of(&dir, node)) {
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
        let mut had_filters = false;
        for (hook, direction, priority) in hooks {
            if hooks_dir.join(format!("{hook}-{ifindex}")).is_dir() {
                had_filters = true;
                run_unless_absent("tc", &format!("filter delete dev {ifname} {direction} pref {priority}"))?;
            }
        }
        let is_unfiltered = |direction| {
            command_output("tc", &["filter", "show", "dev", ifname, direction])
                .is_ok_and(|list| list.is_empty())
        };
        if had_filters && ["ingress", "egress"].into_iter().all(is_unfiltered) {
            // This fails if the qdisc is gone, or is the operator's `ingress`.
            drop(run_command("tc", &["qdisc", "delete", "dev", ifname, "clsact"]));
        }
    }
    Ok(())
}

/// Deleting a tunnel's interface also ends its `wireguard-go`.
fn remove_tunnels(links: &[Link]) -> Result<()> {
    for link in links {
        let suffix = link.ifname.strip_prefix("prismwg").unwrap_or_default();
        if suffix.len() == 8 && u32::from_str_radix(suffix, 16).is_ok() {
            let mut daemons = running::find("wireguard-go")?;
            daemons.retain(|(_, args)| args.contains(&link.ifname));
            run_unless_absent("ip", &format!("link delete {}", link.ifname))?;
            wait_until(END_TIMEOUT, || daemons.iter().all(|(pid, _)| running::has_exited(*pid)));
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
