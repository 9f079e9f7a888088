//! `photon up`: the whole cloud on this machine, or this machine's part of one, from nothing to a table of endpoints.
//!
//! [`layout`] says what a cloud is made of, [`run`] makes that and keeps it running: by itself, in front of a person, or by systemd. The
//! processes are children of this one and end with it, after the guests were shut down; those that systemd runs stay. What
//! stays in any case is the folder of the cloud, and the next `up` goes on with it.
//!
//! # Invariants
//! - The servers are the same programs as anywhere else, each with a configuration file that people can read and change. Nothing is known
//!   here that they are not told by it.
//! - What a person has written is never overwritten.

mod address;
pub mod admin;
pub mod backends;
mod binaries;
mod deployment;
pub mod exits;
mod files;
mod guests;
mod install;
mod joining;
pub mod layout;
pub mod logs;
mod machine;
mod membership;
mod paths;
mod plan;
mod ports;
mod preflight;
pub mod process;
mod promotion;
mod readiness;
pub mod recovery;
pub mod schedule;
mod screen;
mod signals;
mod starting;
pub mod stop;
mod supervisor;
mod unit;
mod units;

use std::{env, net::IpAddr, path::PathBuf, sync::mpsc::Receiver, time::Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use nix::sys::{
    signal::Signal,
    stat::{Mode, umask},
};
use photon_join::JoinToken;

pub use self::{binaries::Servers, unit::UnitEvent};
use crate::{
    backends::{Backends, Cluster},
    deployment::Deployment,
    paths::Paths,
    starting::Wait,
    supervisor::Supervisor,
};

// Released names.
#[doc(hidden)]
pub use self::exits as ends;

/// How to start the cloud.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Number of FlareDB and ChainFire nodes. Set when the cloud is created; later starts keep it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// Where the five services keep their records. Set when the cloud is created; `photon migrate all` changes it. Default: flaredb.
    #[arg(long, value_name = "BACKEND", value_enum, conflicts_with = "join")]
    metadata: Option<Cluster>,
    /// Directory for all data and configuration. Default: /var/lib/photon and /etc/photon for root, otherwise ~/.local/share/photon.
    #[arg(long, value_name = "FOLDER")]
    data: Option<PathBuf>,
    /// Address advertised to joining nodes and clients. While the cloud has one node, a later start may add or change it.
    #[arg(long, value_name = "IP", conflicts_with = "nodes")]
    address: Option<IpAddr>,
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
    /// Additional host name or IP address for the certificates of this voter and of nodes that join through it. Persists across restarts.
    #[arg(long, value_name = "NAME", value_parser = address::tls_san, value_delimiter = ',', conflicts_with = "join")]
    tls_san: Vec<String>,
    /// Override the port for console, dns, s3, ec2, neutron or octavia, e.g. dns=53. Persists across restarts.
    #[arg(long = "port", value_name = "API=PORT", value_parser = ports::parse, value_delimiter = ',')]
    ports: Vec<(ports::Api, u16)>,
    /// Run the cloud under systemd, now and at every boot.
    #[arg(long)]
    install: bool,
}

/// Starts the cloud, shows where everything is, and keeps it running until Ctrl-C. With `--install`, systemd does the latter.
///
/// # Errors
/// When anything of that fails; the message says what, with the last words of the process that did not start.
pub fn run(options: &Options, servers: Servers) -> Result<()> {
    // From here on there is something to end.
    let (signals, started) = (signals::listen()?, Instant::now());
    let place = Paths::find(options.data.as_deref())?;
    recovery::ensure_finished(&place)?;
    let photon = env::current_exe().context("cannot determine the path of this program")?;
    if options.install {
        // Before this machine joins anything.
        install::check(&place, servers)?;
        // The services run as another user. Secrets get their modes explicitly.
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
    } else {
        install::refuse_second(&place)?;
    }
    let backends = Backends::at(&place);
    if let Some(cluster) = options.metadata {
        backends.check(cluster)?;
    }
    match &options.join {
        Some(token) => joining::join(&place, token, options)?,
        None => address::choose(&place, options)?,
    }
    ports::remember(&place, &options.ports)?;
    if let Some(cluster) = options.metadata {
        backends.choose(cluster)?;
    }
    // The records may have been copied elsewhere while the node was stopped.
    backends.take_request()?;
    if options.install {
        return install::run(&place, options.nodes, &photon, servers, &signals);
    }
    let mut site = Deployment::prepare(&place, options.nodes, &photon, servers)?;
    let _supervisor = stop::announce(&place);
    logs::start_rotation(site.layout.logs())?;
    let mut supervisor = Supervisor::new(&site.layout, &site.binaries)?;
    let outcome = start(&site, &mut supervisor, &signals).and_then(|is_ready| {
        if !is_ready {
            return Ok(());
        }
        screen::show(&site, started.elapsed(), "Ctrl-C stops everything.")?;
        schedule::start(&place, &site)?;
        backends.follow_migrations()?;
        promotion::watch(&mut site, &mut supervisor, &signals)
    });
    if signals::keeps_guests() {
        let ended = supervisor.end_for_restart();
        return outcome.and(ended);
    }
    let (instances, _) = site.layout.data_folders("plasmavmc");
    guests::shut_down(&instances, || signals.try_recv() == Ok(Signal::SIGINT));
    let ended = supervisor.end();
    // One may have been starting.
    guests::power_off(&instances);
    // Why it stopped matters more than how.
    outcome?;
    ended
}

/// Starts all processes, those last that need a word with others, and says whether they are ready; false when the person stopped it before.
fn start(site: &Deployment, supervisor: &mut Supervisor, signals: &Receiver<Signal>) -> Result<bool> {
    let processes = site.layout.processes();
    // Guests with `--recovers` only outlive a short absence of PlasmaVMC, so it waits for the others only when it needs its key.
    let is_restart = site.has_run() && site.layout.images_key().exists();
    if is_restart {
        site.prepare_hosts()?;
    }
    let (first, last) =
        processes.split_at(processes.len() - if is_restart { 0 } else { site.layout.hosts.len() });
    first.iter().try_for_each(|process| supervisor.add(process))?;
    site.add_database()?;
    let log = format!("its log is in {}", site.layout.logs().display());
    let wait = Wait { log: &log, is_for_others: !site.layout.voters.is_empty(), is_tolerant: site.has_run() };
    let crashed = |supervisor: &mut Supervisor| {
        if wait.is_tolerant { supervisor.crashed() } else { supervisor.all_run().map(|()| Vec::new()) }
    };
    if !wait.until_ready(first, signals, || crashed(supervisor))? {
        return Ok(false);
    }
    if is_restart {
        return Ok(true);
    }
    site.prepare_hosts()?;
    last.iter().try_for_each(|process| supervisor.add(process))?;
    wait.until_ready(last, signals, || crashed(supervisor))
}
