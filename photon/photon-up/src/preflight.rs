//! Preflight checks, run before a new node writes anything or spends a join token.

use std::{
    fs, io,
    net::{SocketAddr, TcpListener},
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::output::remark;

use crate::{Options, exits::now_s, files::read, layout::Layout, node::LocalNode, paths::Paths, plan, ports};

/// Checks the ports and the configuration directory of a new node.
pub(crate) fn check(paths: &Paths, node: Option<&LocalNode>, options: &Options) -> Result<()> {
    let defaults = plan::layout(paths, options.nodes.unwrap_or(1), true, true);
    let mut layout = ports::apply(paths, &options.ports, defaults)?;
    if let Some(node) = node {
        layout = node.layout(layout);
    }
    bind(&layout.listen_addresses())?;
    if paths.configs.starts_with(&paths.data) { Ok(()) } else { clear_leftovers(paths, &layout) }
}

/// Binds each address to check that it is available, and returns the listeners.
pub(crate) fn bind(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>> {
    let bind = |address: &SocketAddr| match TcpListener::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            bail!(
                "{address} is in use on this node; `ss -ltnp` shows by which process, and `photon up --port` moves the console, DNS, S3, EC2, Neutron or Octavia"
            )
        }
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            bail!(
                "{} is not an address of this node; give the right one with `photon up --address`",
                address.ip()
            )
        }
        result => result.with_context(|| format!("cannot listen on {address}")),
    };
    addresses.iter().map(bind).collect()
}

/// Renames configuration files left by a node whose data directory was deleted. Fails if an unrelated file
/// has a name that is needed.
fn clear_leftovers(paths: &Paths, layout: &Layout) -> Result<()> {
    let ca_path = layout.ca().display().to_string();
    let mut leftovers = Vec::new();
    let files = fs::read_dir(&paths.configs).into_iter().flatten().flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "toml")) {
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        let is_needed = layout.processes().iter().any(|process| process.name == name);
        let is_store_config = name.starts_with("flaredb-") || name.starts_with("chainfire-");
        let is_leftover =
            (is_needed || is_store_config) && read(&file)?.is_some_and(|text| text.contains(&ca_path));
        ensure!(
            is_leftover || !is_needed,
            "{} exists, and `photon up` has not written it; choose another directory with --data, or move the file away",
            file.display()
        );
        leftovers.extend(is_leftover.then_some(file));
    }
    let extension = format!("replaced-{}", now_s());
    leftovers.iter().try_for_each(|file| fs::rename(file, file.with_extension(&extension)))?;
    if !leftovers.is_empty() {
        remark(&format!(
            "the configuration of an earlier node is now in {}/*.{extension}",
            paths.configs.display()
        ));
    }
    Ok(())
}
