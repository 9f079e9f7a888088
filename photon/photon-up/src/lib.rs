//! `photon up`: sets up and runs a single-node cloud, or this node's part of a multi-node cloud.
//!
//! [`layout`] describes a node's processes and files. [`run`] creates them and keeps the processes running,
//! in the foreground or under systemd. In the foreground, the servers are child processes, which stop with
//! this one after the guests have shut down. Under systemd, they outlive this process. Either way the data
//! directory persists, and the next `photon up` reuses it.
//!
//! # Invariants
//! - The servers are the same programs as in a manual deployment. They get all their settings from ordinary
//!   configuration files that the operator can read and edit.
//! - The operator's edits are never overwritten.

mod address;
pub mod admin;
pub mod backends;
mod binaries;
mod databases;
mod deployment;
mod deprecated;
pub mod exits;
mod files;
mod guests;
pub mod host;
mod install;
mod joining;
pub mod layout;
pub mod logs;
mod membership;
mod node;
mod paths;
mod plan;
mod ports;
mod preflight;
pub mod process;
mod promotion;
mod readiness;
pub mod recovery;
mod rehearsal;
mod renumbering;
pub mod schedule;
mod signals;
mod startup_wait;
pub mod stop;
mod summary;
mod supervisor;
mod uninstall;
mod unit_hooks;
mod units;

use std::{env, net::IpAddr, path::PathBuf, sync::mpsc::Receiver, time::Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use nix::sys::{
    signal::Signal,
    stat::{Mode, umask},
};
use photon_cluster::JoinToken;

pub use self::{binaries::Servers, unit_hooks::UnitEvent};
use crate::{
    backends::{Backends, Cluster},
    databases::Acceptance,
    deployment::Deployment,
    paths::Paths,
    startup_wait::ReadinessWait,
    supervisor::Supervisor,
};

// Alias for a name from earlier releases.
#[doc(hidden)]
pub use self::exits as ends;

/// How to start the cloud.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Number of FlareDB and ChainFire nodes. Set when the cloud is created; later starts keep it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// Where the five services keep their records. Set when the cloud is created; `photon migrate all`
    /// changes it. Default: flaredb.
    #[arg(long, value_name = "BACKEND", value_enum, conflicts_with = "join")]
    metadata: Option<Cluster>,
    /// Directory for all data and configuration. Default: /var/lib/photon and /etc/photon for root, otherwise
    /// ~/.local/share/photon.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Address advertised to other nodes and clients. A later start may add or change it, and the node keeps its
    /// identity and data.
    #[arg(long, value_name = "IP", conflicts_with = "nodes")]
    address: Option<IpAddr>,
    /// The new address of another node, if none answers at its old one. That node need not run yet.
    #[arg(long = "peer", value_name = "IP", value_delimiter = ',', conflicts_with = "nodes")]
    peers: Vec<IpAddr>,
    /// Join a cloud with the value printed by `photon token create --join`.
    #[arg(
        long,
        value_name = "TOKEN",
        env = "PHOTON_JOIN_TOKEN",
        hide_env_values = true,
        conflicts_with = "nodes"
    )]
    join: Option<JoinToken>,
    /// Node name in a multi-node cloud. Default: the host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Additional host name or IP address for the certificates of this voter and of nodes that join through
    /// it. Persists across restarts.
    #[arg(long, value_name = "NAME", value_parser = address::parse_tls_san, value_delimiter = ',', conflicts_with = "join")]
    tls_san: Vec<String>,
    /// Override the port for console, dns, s3, ec2, neutron or octavia, e.g. dns=53. Persists across
    /// restarts.
    #[arg(long = "port", value_name = "API=PORT", value_parser = ports::parse, value_delimiter = ',')]
    ports: Vec<(ports::Api, u16)>,
    /// Store no objects on this node, which still serves S3 and images. Disks that it has stay in use until
    /// you remove them. Persists across restarts.
    #[arg(long)]
    no_object_disks: bool,
    /// Run the cloud under systemd, now and at every boot.
    #[arg(long)]
    install: bool,
    /// Give up this node's earlier records, and start with a database that is empty or is another one. Applies
    /// to this start only.
    #[arg(long)]
    accept_database: bool,
}

/// Starts the cloud, prints its endpoints, and supervises it until Ctrl-C. With `--install`, systemd
/// supervises it instead.
///
/// # Errors
/// If setup fails or a process does not start. In the latter case, the message includes the process's last
/// log lines.
pub fn run(options: &Options, servers: Servers) -> Result<()> {
    // Handle signals from here on, so that anything started below is shut down.
    let signals = signals::listen()?;
    let started = Instant::now();
    let paths = Paths::find(options.data.as_deref())?;
    recovery::ensure_finished(&paths)?;
    let photon = env::current_exe().context("cannot determine the path of this program")?;
    // The units' files name the address, so a change of it installs them again.
    let names_addresses = options.address.is_some() || !options.peers.is_empty();
    let installs = options.install || (names_addresses && install::is_installed(&paths));
    if installs {
        // Check before this node joins a cloud.
        install::check(&paths, servers)?;
        // The services run as another user. Secrets get their modes explicitly.
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
    } else {
        install::ensure_not_installed(&paths)?;
    }
    let backends = Backends::from_paths(&paths);
    if let Some(cluster) = options.metadata {
        backends.check(cluster)?;
    }
    let renumbered = match &options.join {
        Some(token) => joining::join(&paths, token, options)?,
        None => address::configure(&paths, options)?,
    };
    node::ensure_not_removed(&paths)?;
    ports::save(&paths, &options.ports)?;
    if let Some(cluster) = options.metadata {
        backends.choose(cluster)?;
    }
    // The records may have been copied elsewhere while the node was stopped.
    backends.take_request()?;
    if installs {
        let is_ready = install::run(&paths, options, &photon, servers, &signals)?;
        return renumbered
            .filter(|_| is_ready)
            .map_or(Ok(()), |renumbered| renumbered.report(&paths, &photon));
    }
    let mut deployment = Deployment::prepare(&paths, options.nodes, &photon, servers)?;
    if options.no_object_disks {
        deployment.refuse_object_disks()?;
    }
    let _supervisor = stop::lock_supervisor_file(&paths);
    logs::start_rotation(deployment.layout.logs())?;
    let mut supervisor = Supervisor::new(&deployment.layout, &deployment.binaries)?;
    let outcome = start(&deployment, &mut supervisor, options, &signals).and_then(|is_ready| {
        if !is_ready {
            return Ok(());
        }
        summary::show(&deployment, started.elapsed(), "Ctrl-C stops everything.")?;
        renumbered.iter().try_for_each(|renumbered| renumbered.report(&paths, &photon))?;
        schedule::start(&paths, &deployment)?;
        backends.follow_migrations()?;
        promotion::watch(&mut deployment, &mut supervisor, &signals)
    });
    // The removal explains any failure of a process.
    let outcome = node::ensure_not_removed(&paths).and(outcome);
    if signals::keeps_guests() {
        let shutdown_result = supervisor.shut_down_for_restart();
        return outcome.and(shutdown_result);
    }
    let (plasmavmc_dir, _) = deployment.layout.data_dirs("plasmavmc");
    guests::shut_down(&plasmavmc_dir, || signals.try_recv() == Ok(Signal::SIGINT));
    let shutdown_result = supervisor.shut_down();
    // A guest may have been starting during the shutdown.
    guests::power_off(&plasmavmc_dir);
    // The error that caused the shutdown takes precedence over shutdown errors.
    outcome?;
    shutdown_result
}

/// Starts all processes and waits until they are ready. On first start, PlasmaVMC comes last because its
/// setup calls the other services. Returns false if interrupted by a signal.
fn start(
    deployment: &Deployment,
    supervisor: &mut Supervisor,
    options: &Options,
    signals: &Receiver<Signal>,
) -> Result<bool> {
    let _acceptance = Acceptance::new(&deployment.layout, options.accept_database)?;
    let processes = databases::startable_processes(&deployment.layout)?;
    // Guests with `--recovers` survive only a short PlasmaVMC outage, so delay PlasmaVMC only if its image
    // store key must be created first.
    let is_restart = deployment.layout.has_run() && deployment.layout.images_key().exists();
    if is_restart {
        deployment.prepare_plasmavmc()?;
    }
    let deferred_count = if is_restart { 0 } else { deployment.layout.hosts.len() };
    let (initial, deferred) = processes.split_at(processes.len() - deferred_count);
    initial.iter().try_for_each(|process| supervisor.add(process))?;
    deployment.add_database()?;
    let log_hint = format!("its log is in {}", deployment.layout.logs().display());
    let wait = ReadinessWait {
        log_hint: &log_hint,
        waits_for_peers: !deployment.layout.voters.is_empty(),
        tolerates_failures: deployment.layout.has_run(),
        needs_chainfire: databases::needs_chainfire(&deployment.layout),
    };
    let check_crashes = |supervisor: &mut Supervisor| {
        if wait.tolerates_failures {
            supervisor.restart_crashed(wait.needs_chainfire)
        } else {
            supervisor.ensure_all_running().map(|()| Vec::new())
        }
    };
    let readiness = wait.until_ready(initial, signals, || check_crashes(supervisor));
    // Only a refused FlareDB fails the wait.
    if let Some(refusal) = readiness.as_ref().err().and_then(anyhow::Error::downcast_ref) {
        databases::record_refusal(&deployment.layout, "flaredb", refusal);
    }
    if !readiness? {
        return Ok(false);
    }
    if is_restart {
        return Ok(true);
    }
    deployment.prepare_plasmavmc()?;
    deferred.iter().try_for_each(|process| supervisor.add(process))?;
    wait.until_ready(deferred, signals, || check_crashes(supervisor))
}
