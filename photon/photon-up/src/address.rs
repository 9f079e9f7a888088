//! Configures a node's address and names. A single-node cloud can add or change its address later.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use anyhow::{Result, ensure};
use photon_runtime::{output::remark, pki};

use crate::{
    Options, backends, deployment,
    files::{PUBLIC_MODE, read, write},
    node::{LocalNode, NodeRole, is_initialized, resolve_node_name, validate_address},
    paths::Paths,
    plan::{self, plan},
    preflight, readiness, recovery,
};

/// Node name in a cloud without an address. Its instance and port records refer to this name.
const SOLE_NODE: &str = "node-1";
/// File that holds the new address until an address change is complete.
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

/// Validates the `--address`, `--name` and `--tls-san` options, then persists them.
pub(crate) fn configure(paths: &Paths, options: &Options) -> Result<()> {
    let stored = LocalNode::read(paths)?;
    let name = options.name.as_deref();
    let pending = read(&paths.data.join(PENDING_ADDRESS_FILE))?.and_then(|address| address.parse().ok());
    let requested_address = options.address.or(pending).map(validate_address).transpose()?;
    let address = requested_address.or_else(|| Some(stored.as_ref()?.address));
    ensure!(
        name.is_none() || address.is_some(),
        "--name applies only to a node with an address; add --address"
    );
    let is_worker = stored.as_ref().is_some_and(|stored| stored.part == NodeRole::Worker);
    ensure!(
        options.tls_san.is_empty() || !is_worker,
        "this node gets its certificates from the voters; give --tls-san there"
    );
    if stored.is_none() && !is_initialized(paths) {
        let node = address
            .map(|address| resolve_node_name(name).map(|name| LocalNode::first(name, address)))
            .transpose()?;
        preflight::check(paths, node.as_ref(), options)?;
        node.iter().try_for_each(|node| node.write(paths))?;
    } else if let Some(address) = address {
        let old =
            stored.unwrap_or_else(|| LocalNode::first(SOLE_NODE.to_owned(), Ipv4Addr::LOCALHOST.into()));
        ensure!(
            name.is_none_or(|name| name == old.name),
            "this node is already named {} and cannot be renamed; leave out --name",
            old.name
        );
        preflight::bind(&[SocketAddr::new(address, 0)])?;
        if address != old.address || pending.is_some() {
            change_address(paths, &LocalNode { address, ..old })?;
        }
    }
    if !options.tls_san.is_empty() {
        fs::create_dir_all(paths.pki())?;
        paths.credential_store().add_tls_sans(&options.tls_san)?;
    }
    Ok(())
}

/// Changes the address of a single-node cloud. The rest of startup updates the certificates, roster and
/// configuration, and each service updates its own records.
fn change_address(paths: &Paths, node: &LocalNode) -> Result<()> {
    ensure!(
        paths.credential_store().roster()?.machines.len() <= 1,
        "other nodes know {0} at its old address; type `photon node remove {0}` at a voter, and join it again with the new one",
        node.name
    );
    ensure!(
        plan::read_node_count(&paths.data.join("nodes"))?.is_none_or(|nodes| nodes == 1),
        "a cloud created with --nodes cannot get an address; back it up, then run: photon restore BACKUP --rebuild --address {}",
        node.address
    );
    let _lock = deployment::lock(&paths.data)?;
    let old_layout = plan(paths, None)?;
    ensure!(
        !old_layout.databases.iter().any(|store| readiness::is_listening(store.admin_port)),
        "stop the cloud before you change its address: photon down"
    );
    let new_layout = node.layout(old_layout);
    let sockets: Vec<_> =
        new_layout.listen_addresses().into_iter().filter(|socket| socket.ip() == node.address).collect();
    preflight::bind(&sockets)?;
    let pending = paths.data.join(PENDING_ADDRESS_FILE);
    write(&pending, &node.address.to_string(), PUBLIC_MODE)?;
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
