//! Gives a member of a cloud a new address. It keeps its keys, its votes and its data.
//!
//! The node tells the others before its processes start; see [`photon_cluster::addresses`]. The rest of startup
//! updates its certificates and configuration, and each service updates its own records. Every step can be
//! repeated.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    process::Command,
};

use anyhow::{Result, ensure};
use photon_cluster::{
    CONTEXT_FILE,
    addresses::{MemberIds, Move, mentions},
};
use photon_runtime::output::{line, remark};

use crate::{
    backends, deployment, install,
    layout::Layout,
    node::{LocalNode, ensure_not_removed, validate_address},
    paths::Paths,
    plan::plan,
    preflight, readiness, signals, stop,
};

/// A change of address whose node is yet to start.
#[derive(Debug)]
pub(crate) struct Renumbered {
    address: IpAddr,
    /// The nodes that may not know the new address.
    silent_nodes: Vec<String>,
}

/// Moves `node` to `address`, and finds the other nodes at `peers` if they have moved too. Returns `None` if
/// neither is the case.
pub(crate) fn run(
    paths: &Paths,
    node: &LocalNode,
    address: IpAddr,
    peers: &[IpAddr],
) -> Result<Option<Renumbered>> {
    preflight::bind(&[SocketAddr::new(address, 0)])?;
    let credential_store = paths.credential_store();
    if address == node.address && peers.is_empty() {
        // A running node would have done this itself, unless it is in the middle of a move.
        if let Ok(_lock) = deployment::lock(&paths.data) {
            credential_store.confirm_address(address)?;
        }
        return Ok(None);
    }
    for peer in peers {
        let is_valid = *peer != address && validate_address(*peer).is_ok();
        ensure!(is_valid, "--peer {peer} cannot be the address of another node");
    }
    ensure_not_removed(paths)?;
    let _lock = deployment::lock(&paths.data)?;
    let change = Move::new(credential_store, node.address, address, peers);
    change.check()?;
    // At an unchanged address, the node's own services hold the ports until they stop.
    if address != node.address {
        check_ports(&Layout { address, ..plan(paths, None)? })?;
    }

    let layout = Layout { address, ..stop_services(paths)? };
    check_ports(&layout)?;
    let silent_nodes = change.announce(&member_ids(&layout), remark, signals::is_shutdown_requested)?;
    backends::accept_new_address(&layout)?;
    LocalNode { address, ..node.clone() }.write(paths)?;
    remark(&format!("this node is now {} at {address}", node.name));
    Ok(Some(Renumbered { address, silent_nodes }))
}

/// Stops the services if systemd runs them, and returns their layout. Guests keep running.
pub(crate) fn stop_services(paths: &Paths) -> Result<Layout> {
    if install::is_installed(paths) {
        stop::stop_units(true)?;
    }
    let layout = plan(paths, None)?;
    ensure_stopped(&layout)?;
    Ok(layout)
}

/// Fails if the node's processes run, at whatever address.
pub(crate) fn ensure_stopped(layout: &Layout) -> Result<()> {
    let is_running = layout.processes().iter().any(|process| readiness::is_listening(process.admin_port));
    ensure!(!is_running, "this node must be stopped first: photon down");
    Ok(())
}

/// Checks that the ports at the layout's address are free.
pub(crate) fn check_ports(layout: &Layout) -> Result<()> {
    let mut sockets = layout.listen_addresses();
    sockets.retain(|socket| socket.ip() == layout.address);
    preflight::bind(&sockets).map(drop)
}

/// Returns the IDs of the node's replicas.
pub(crate) fn member_ids(layout: &Layout) -> MemberIds {
    let flaredb = layout.databases.first().map(|database| ("flaredb".to_owned(), database.id));
    let chainfire = layout.members.first().map(|member| ("chainfire".to_owned(), member.id));
    flaredb.into_iter().chain(chainfire).collect()
}

impl Renumbered {
    /// Prints what still has an old address, with the fixes. The node must be running.
    pub(crate) fn report(&self, paths: &Paths, photon: &Path) -> Result<()> {
        for node in &self.silent_nodes {
            line(&format!(
                "Warning: {node} has not answered. If it has a new address too, run there: photon up --address IP --peer {}",
                self.address
            ))?;
        }
        for (file, address) in outdated_files(paths) {
            line(&format!(
                "Warning: your edits of {file} still name {address}; change them, and restart the node"
            ))?;
        }
        let context = paths.data.join(CONTEXT_FILE);
        if !context.exists() {
            return Ok(line(
                "To see what still names the old addresses, run on a voter: photon node old-addresses",
            )?);
        }
        // The command runs beside the supervisor, which must not wait for a service that is down.
        let mut listing = Command::new(photon);
        listing.args(["node", "old-addresses"]).env("PHOTON_CONFIG", context);
        listing.env_remove("PHOTON_CONTEXT").env_remove("PHOTON_PROJECT");
        let mut listing = move || {
            if let Err(error) = listing.status() {
                remark(&format!("cannot run `photon node old-addresses`: {error}"));
            }
        };
        if install::is_installed(paths) {
            listing();
        } else {
            std::thread::spawn(listing);
        }
        Ok(())
    }
}

/// Returns the configuration files in which the operator has written an address that no node has now.
fn outdated_files(paths: &Paths) -> Vec<(String, IpAddr)> {
    let store = paths.credential_store();
    let nodes = store.peers().nodes;
    let mut vacated: Vec<_> = store.former_addresses().into_iter().map(|(address, _)| address).collect();
    vacated.retain(|address| nodes.iter().all(|node| node.address != *address));
    let mut outdated = Vec::new();
    for entry in fs::read_dir(paths.data.join("written")).into_iter().flatten().flatten() {
        let file = paths.configs.join(entry.file_name());
        let generated = fs::read_to_string(entry.path()).unwrap_or_default();
        let current = fs::read_to_string(&file).unwrap_or_default();
        let is_edit =
            |line: &&str| !line.trim_start().starts_with('#') && !generated.lines().any(|own| own == *line);
        let named =
            current.lines().filter(is_edit).flat_map(mentions).find(|address| vacated.contains(address));
        outdated.extend(named.map(|address| (file.display().to_string(), address)));
    }
    outdated.sort();
    outdated
}
