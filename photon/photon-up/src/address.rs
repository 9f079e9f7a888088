//! The address and the names by which a node is reached. A cloud of one node can gain or change its address.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use anyhow::{Result, ensure};
use photon_runtime::output::remark;

use crate::{
    Options, backends, deployment,
    files::{PLAIN, read, write},
    machine::{Machine, Part, called, checked, is_alone},
    paths::Paths,
    plan::{self, plan},
    preflight, readiness, recovery,
};

/// What the node of a cloud without an address is called. Its instances and ports have this name in their records.
const SOLE_NODE: &str = "node-1";
/// Holds the new address until a change is complete.
const PENDING: &str = "new-address";

pub(crate) fn tls_san(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let is_valid = name.parse::<IpAddr>().is_ok() || photon_join::is_host_name(&name);
    is_valid
        .then_some(name)
        .ok_or("expected an IP address, or a host name in ASCII without a port, such as cloud.example.org")
}

/// Checks what `photon up` is told about this node, and only then writes it down.
pub(crate) fn choose(place: &Paths, options: &Options) -> Result<()> {
    let (kept, name) = (Machine::read(place)?, options.name.as_deref());
    let pending = read(&place.data.join(PENDING))?.and_then(|address| address.parse().ok());
    let address =
        options.address.or(pending).map(checked).transpose()?.or_else(|| Some(kept.as_ref()?.address));
    ensure!(name.is_none() || address.is_some(), "--name is for a node that others reach; add --address");
    let is_worker = kept.as_ref().is_some_and(|kept| kept.part == Part::Worker);
    ensure!(
        options.tls_san.is_empty() || !is_worker,
        "this node gets its certificates from the voters; give --tls-san there"
    );
    if kept.is_none() && !is_alone(place) {
        let node =
            address.map(|address| called(name).map(|name| Machine::first(name, address))).transpose()?;
        preflight::check(place, node.as_ref(), options)?;
        node.iter().try_for_each(|node| node.write(place))?;
    } else if let Some(address) = address {
        let old = kept.unwrap_or_else(|| Machine::first(SOLE_NODE.to_owned(), Ipv4Addr::LOCALHOST.into()));
        ensure!(
            name.is_none_or(|name| name == old.name),
            "this node is {} in its cloud, and stays so; leave out --name",
            old.name
        );
        preflight::bind(&[SocketAddr::new(address, 0)])?;
        if address != old.address || pending.is_some() {
            change(place, &Machine { address, ..old })?;
        }
    }
    if !options.tls_san.is_empty() {
        fs::create_dir_all(place.pki())?;
        place.papers().add_tls_sans(&options.tls_san)?;
    }
    Ok(())
}

/// Certificates, the roster and the configuration follow at this start, and each service corrects its own records.
fn change(place: &Paths, node: &Machine) -> Result<()> {
    ensure!(
        place.papers().roster()?.machines.len() <= 1,
        "other nodes know {0} at its old address; type `photon node remove {0}` at a voter, and join it again with the new one",
        node.name
    );
    ensure!(
        plan::kept(&place.data.join("nodes"))?.is_none_or(|nodes| nodes == 1),
        "a cloud of --nodes is for this node alone; back it up, and type: photon restore --rebuild --address {}",
        node.address
    );
    let (_lock, old) = (deployment::lock(&place.data)?, plan(place, None)?);
    ensure!(
        !old.databases.iter().any(|store| readiness::is_listening(store.admin_port)),
        "stop the cloud before you change its address: photon down"
    );
    let new = node.layout(old);
    preflight::bind(
        &new.listens().into_iter().filter(|socket| socket.ip() == node.address).collect::<Vec<_>>(),
    )?;
    let pending = place.data.join(PENDING);
    write(&pending, &node.address.to_string(), PLAIN)?;
    recovery::force_new_clusters(&new)?;
    backends::accept_new_address(&new)?;
    node.write(place)?;
    fs::remove_file(pending)?;
    fs::File::open(&place.data)?.sync_all()?;
    remark(&format!("this node is now {} at {}", node.name, node.address));
    Ok(())
}
