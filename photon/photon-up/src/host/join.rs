//! Checks a host, installs PhotonCloud on it and joins it to a cloud.

use std::{
    net::{IpAddr, TcpStream},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_cluster::join_service_address;
use photon_runtime::{authority_sha256, output::remark};

use super::{
    Facts, Join, debian,
    installation::{Installation, ensure_space},
};
use crate::{
    install,
    joining::local_address_towards,
    node::{LocalNode, NodeRole, is_initialized, resolve_node_name, validate_address},
    paths::Paths,
    plan, ports, preflight, stop,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn inspect(paths: &Paths, options: &Join, package: Option<&Path>) -> Result<Facts> {
    let stored = LocalNode::read(paths)?;
    let authority = authority_sha256(options.ca_pem.as_bytes()).context("the cloud's CA is unreadable")?;
    let is_compatible = match stored {
        Some(_) => paths.credential_store().has_had_authority(authority),
        None => !is_initialized(paths),
    };
    ensure!(
        is_compatible,
        "{} belongs to another cloud; to delete that, run there: photon uninstall --purge",
        paths.data.display()
    );
    ensure!(
        stop::supervisor_pid(paths).is_none(),
        "a node runs in the foreground there; stop it first: photon down"
    );
    let voter = reachable_voter(&options.voters)?;
    let address = match options.address.or_else(|| Some(stored.as_ref()?.address)) {
        Some(address) if options.address.is_some() || is_local(address) => address,
        _ => local_address_towards(join_service_address(voter))?,
    };
    let name = resolve_node_name(options.name.as_deref().or_else(|| Some(&stored.as_ref()?.name)))?;
    let address = validate_address(address)?;
    ensure!(is_local(address), "{address} is not an address of that host");
    if stored.is_none() {
        let node = LocalNode { part: NodeRole::NEW_VOTER, ..LocalNode::first(name.clone(), address) };
        let layout = node.layout(ports::apply(paths, &[], plan::layout(paths, 1, true, true))?);
        preflight::bind(&layout.listen_addresses())?;
    }
    let installation = Installation::for_new_node(package)?;
    package.map_or(Ok(()), |package| installation.check(package))?;
    ensure_space(paths.data.ancestors().find(|dir| dir.is_dir()).context("the path is relative")?, 0)?;
    Ok(Facts {
        name,
        address: Some(address),
        form: installation.to_string(),
        is_installed: installation.is_this_build(),
        ..Facts::default()
    })
}

fn is_local(address: IpAddr) -> bool {
    preflight::bind(&[(address, 0).into()]).is_ok()
}

fn reachable_voter(voters: &[IpAddr]) -> Result<IpAddr> {
    let mut failures = Vec::new();
    for voter in voters {
        let socket = join_service_address(*voter);
        match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
            Ok(_) => return Ok(*voter),
            Err(error) => failures.push(format!("{socket}: {error}")),
        }
    }
    bail!("it reaches no voter ({}); open the ports between the nodes", failures.join(", "))
}

pub(super) fn run(paths: &Paths, options: &Join, package: Option<&Path>) -> Result<()> {
    let installation = Installation::for_new_node(package)?;
    if let Some(package) = package {
        remark(&format!("installing {installation}"));
        match installation {
            Installation::Debian => debian::install_with_recommended(package)?,
            _ => installation.install(package)?,
        }
    }
    let mut up = Command::new(installation.program());
    up.args(["up", "--install"]).args(paths.arguments());
    if let Some(token) = &options.token {
        // A removed node still has the ports.
        if install::is_installed(paths) {
            stop::stop_units(false)?;
        }
        up.env("PHOTON_JOIN_TOKEN", token);
        up.args(options.name.iter().map(|name| format!("--name={name}")));
        up.args(options.address.iter().map(|address| format!("--address={address}")));
    }
    up.args(options.no_object_disks.then_some("--no-object-disks"));
    remark(if options.token.is_some() { "joining the cloud" } else { "starting the node" });
    let output = up.output().with_context(|| format!("{installation} cannot be started"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let error = stderr.rsplit_once("error: ").map_or(&*stderr, |(_, error)| error);
    ensure!(output.status.success(), "{}", error.trim());
    Ok(())
}
