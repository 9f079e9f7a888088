//! Preflight checks, run before a new node writes anything or spends a join token.

use std::{
    fs, io,
    net::{SocketAddr, TcpListener},
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::output::remark;

use crate::{
    Options, exits::now_s, files::read, layout::Layout, machine::Machine, paths::Paths, plan, ports,
};

/// Checks the ports and the configuration folder of a new node.
pub(crate) fn check(place: &Paths, node: Option<&Machine>, options: &Options) -> Result<()> {
    let mut layout =
        ports::apply(place, &options.ports, plan::layout(place, options.nodes.unwrap_or(1), true, true))?;
    if let Some(node) = node {
        layout = node.layout(layout);
    }
    bind(&layout.listens())?;
    if place.configs.starts_with(&place.data) { Ok(()) } else { clear_leftovers(place, &layout) }
}

/// Listens where the processes will.
pub(crate) fn bind(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>> {
    let bind = |address: &SocketAddr| match TcpListener::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            bail!(
                "{address} is in use on this node; `ss -ltnp` shows by which process, and --port moves the console, DNS, S3, EC2, Neutron or Octavia"
            )
        }
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            bail!("{} is not an address of this node; give the right one with --address", address.ip())
        }
        bound => bound.with_context(|| format!("cannot listen on {address}")),
    };
    addresses.iter().map(bind).collect()
}

/// Renames the configuration of a node whose data folder was deleted. Anybody else's is an error.
fn clear_leftovers(place: &Paths, layout: &Layout) -> Result<()> {
    let own = layout.ca().display().to_string();
    let mut leftovers = Vec::new();
    let files = fs::read_dir(&place.configs).into_iter().flatten().flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|ending| ending == "toml")) {
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        let is_needed = layout.processes().iter().any(|process| process.name == name);
        let is_of_store = name.starts_with("flaredb-") || name.starts_with("chainfire-");
        let is_leftover = (is_needed || is_of_store) && read(&file)?.is_some_and(|text| text.contains(&own));
        ensure!(
            is_leftover || !is_needed,
            "{} exists, and `photon up` has not written it; choose another folder with --data, or move the file away",
            file.display()
        );
        leftovers.extend(is_leftover.then_some(file));
    }
    let ending = format!("replaced-{}", now_s());
    leftovers.iter().try_for_each(|file| fs::rename(file, file.with_extension(&ending)))?;
    if !leftovers.is_empty() {
        remark(&format!(
            "the configuration of an earlier node is now in {}/*.{ending}",
            place.configs.display()
        ));
    }
    Ok(())
}
