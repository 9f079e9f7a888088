//! Configures a node's address and names. A later start can add or change the address.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
};

use anyhow::{Result, ensure};
use photon_runtime::{output::remark, pki};

use crate::{
    Options, backends, deployment,
    files::{PUBLIC_MODE, read, write},
    node::{LocalNode, NodeRole, is_initialized, resolve_node_name, validate_address},
    paths::Paths,
    plan, preflight, recovery,
    renumbering::{self, Renumbered},
};

/// Node name in a cloud without an address. Its instance and port records refer to this name.
const SOLE_NODE: &str = "node-1";
/// File that holds the new address of a standalone cloud until the change is complete.
const PENDING_ADDRESS_FILE: &str = "new-address";

pub(crate) fn parse_tls_san(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    if pki::is_reserved_name(&name) {
        return Err("names under photon.invalid are reserved; FlareDB's certificates already have theirs");
    }
    let is_valid = name.parse::<IpAddr>().is_ok() || photon_cluster::is_host_name(&name);
    is_valid
        .then_some(name)
        .ok_or("expected an IP address, or a host name in ASCII without a port, such as cloud.example.org")
}

/// Validates the `--address`, `--name` and `--tls-san` options, then persists them. Returns what remains to do if
/// a member has a new address.
pub(crate) fn configure(paths: &Paths, options: &Options) -> Result<Option<Renumbered>> {
    let stored = LocalNode::read(paths)?;
    let name = options.name.as_deref();
    let pending = read(&paths.data.join(PENDING_ADDRESS_FILE))?.and_then(|address| address.parse().ok());
    let requested_address = options.address.or(pending).map(validate_address).transpose()?;
    let address = requested_address.or_else(|| Some(stored.as_ref()?.address));
    ensure!(
        name.is_none() || address.is_some(),
        "--name applies only to a node with an address; add --address"
    );
    ensure!(
        options.peers.is_empty() || stored.is_some(),
        "--peer applies only to a node that has joined a cloud; check --data, or use --join"
    );
    let is_worker = stored.as_ref().is_some_and(|stored| stored.part == NodeRole::Worker);
    ensure!(
        options.tls_san.is_empty() || !is_worker,
        "this node gets its certificates from the voters; give --tls-san there"
    );
    let mut renumbered = None;
    if stored.is_none() && !is_initialized(paths) {
        let node = address
            .map(|address| resolve_node_name(name).map(|name| LocalNode::first(name, address)))
            .transpose()?;
        preflight::check(paths, node.as_ref(), options)?;
        node.iter().try_for_each(|node| node.write(paths))?;
    } else if let Some(address) = address {
        let old_name = stored.as_ref().map_or(SOLE_NODE, |stored| &stored.name);
        ensure!(
            name.is_none_or(|name| name == old_name),
            "this node is already named {old_name} and cannot be renamed; leave out --name"
        );
        match &stored {
            Some(node) if pending.is_some() => add_address(paths, &LocalNode { address, ..node.clone() })?,
            Some(member) => renumbered = renumbering::run(paths, member, address, &options.peers)?,
            None => add_address(paths, &LocalNode::first(old_name.to_owned(), address))?,
        }
    }
    if !options.tls_san.is_empty() {
        fs::create_dir_all(paths.pki())?;
        paths.credential_store().add_tls_sans(&options.tls_san)?;
    }
    Ok(renumbered)
}

/// Gives a standalone cloud an address. The rest of startup updates the certificates, roster and configuration,
/// and each service updates its own records.
fn add_address(paths: &Paths, node: &LocalNode) -> Result<()> {
    preflight::bind(&[SocketAddr::new(node.address, 0)])?;
    ensure!(
        plan::read_node_count(&paths.data.join("nodes"))?.is_none_or(|nodes| nodes == 1),
        "a cloud created with --nodes cannot get an address; back it up, then run: photon restore BACKUP --rebuild --address {}",
        node.address
    );
    let _lock = deployment::lock(&paths.data)?;
    if LocalNode::read(paths)?.is_none() {
        // A busy port must not leave the services stopped.
        renumbering::check_ports(&node.layout(plan::plan(paths, None)?))?;
    }
    let new_layout = node.layout(renumbering::stop_services(paths)?);
    renumbering::check_ports(&new_layout)?;
    let pending = paths.data.join(PENDING_ADDRESS_FILE);
    write(&pending, &node.address.to_string(), PUBLIC_MODE)?;
    // A standalone cloud may have no node key yet with which to claim an address.
    recovery::force_new_clusters(&new_layout)?;
    backends::accept_new_address(&new_layout)?;
    node.write(paths)?;
    fs::remove_file(pending)?;
    fs::File::open(&paths.data)?.sync_all()?;
    remark(&format!("this node is now {} at {}", node.name, node.address));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_names_are_refused_as_extra_sans() {
        for name in [pki::FLAREDB_NAME, "*.Photon.Invalid."] {
            assert!(parse_tls_san(name).unwrap_err().contains("reserved"), "{name}");
        }
        assert_eq!(parse_tls_san("*.Example.org.").unwrap(), "*.example.org");
    }
}
