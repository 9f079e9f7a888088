//! `photon uninstall`: stops a node, and removes its units, its kernel objects and optionally its data.
//!
//! # Invariants
//! - Nothing changes before the user has confirmed.
//! - The command can be repeated after a failure: the files that identify the node are deleted last.

mod cards;
mod firewall;
mod guest_state;
mod kernel;
mod links;
mod purge;
mod running;

use std::{
    fs::File,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::unistd::geteuid;
use photon_runtime::{
    operator::{Contexts, NonInteractive, confirm},
    output::remark,
};

use self::purge::Purge;
use crate::{deployment, files, guests, install, paths::Paths, plan, stop};

/// Any of these files marks a node's data directory, even if its first start or its restore failed.
const MARKER_FILES: [&str; 3] = ["unfinished-recovery", "machine.json", "nodes"];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `photon uninstall`.
#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct Uninstall {
    /// Data directory, as passed to `photon up --data`. Default: that of the installed units, or of `photon up`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Also delete the node's data, keys and configuration, after listing them. Keeps backups and storage pools.
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

impl Uninstall {
    /// Uninstalls the node and returns a message for the user.
    ///
    /// # Errors
    /// If the directory holds no node, the user declines, or something cannot be stopped or removed.
    pub fn run(&self) -> Result<&'static str> {
        let paths = Paths::find(self.data.clone().or_else(install::installed_data_dir).as_deref())?;
        let paths = Paths::of_node(&paths.data).unwrap_or(paths);
        let has_node = MARKER_FILES.iter().any(|name| paths.data.join(name).is_file());
        let has_units = match self.data {
            Some(_) => is_installed_at(&paths.data),
            None => !install::installed_units().is_empty(),
        };
        let is_root = geteuid().is_root();
        ensure!(is_root || !has_units, "this needs root: sudo photon uninstall");
        ensure!(
            has_node || (self.data.is_none() && !self.purge),
            "{} holds no node; use the user and the --data of `photon up`",
            paths.data.display()
        );
        let (plasmavmc_dir, _) = plan::layout(&paths, 1, false, false).data_dirs("plasmavmc");
        let is_stopped = !has_units && stop::supervisor_pid(&paths).is_none();
        if self.purge {
            self.confirm_purge(&paths)?;
        } else if is_stopped && guests::count(&plasmavmc_dir) > 0 {
            let action = "This powers off the instances that run while the node is stopped.";
            confirm(action, self.yes, NonInteractive::Refused)?;
        }

        if has_units {
            remove_units()?;
        }
        if let Some(pid) = stop::supervisor_pid(&paths) {
            stop::stop_supervisor(&paths, pid, false)?;
        }
        let _lock = has_node.then(|| deployment::lock(&paths.data)).transpose()?;
        if is_root {
            guest_state::remove(&plasmavmc_dir)?;
            kernel::clean(self.data.is_some().then_some(&paths))?;
        }
        if self.purge {
            delete_data(&paths)?;
            return Ok("uninstalled the node and deleted its data");
        }
        Ok(match has_node || has_units {
            true => "uninstalled the node; its data and configuration stay unless you add --purge",
            false => "no units of `photon up --install` are installed",
        })
    }

    fn confirm_purge(&self, paths: &Paths) -> Result<()> {
        remark(&Purge::plan(paths)?.listing());
        if paths.credential_store().roster().is_ok_and(|roster| roster.machines.len() > 1) {
            remark("If the other nodes stay in use, run `photon node remove` at a voter first.");
        }
        let action = "This permanently deletes the node's instances, objects, records and keys.";
        Ok(confirm(action, self.yes, NonInteractive::Refused)?)
    }
}

/// Whether the units use this directory, under any of its names.
fn is_installed_at(data_dir: &Path) -> bool {
    let installed = install::installed_data_dir().and_then(|dir| dir.canonicalize().ok());
    installed.is_some() && installed == data_dir.canonicalize().ok()
}

fn remove_units() -> Result<()> {
    stop::stop_units(false)?;
    install::installed_units().iter().try_for_each(|unit| install::remove_unit(unit))?;
    install::run_command("systemctl", &["daemon-reload"])
}

fn delete_data(paths: &Paths) -> Result<()> {
    let workspace_lock = File::open(&paths.data)?;
    if workspace_lock.try_lock().is_err() {
        remark("waiting for a backup or restore to end");
        workspace_lock.lock()?;
    }
    // The node has kept writing since the listing.
    Purge::plan(paths)?.execute()?;
    if let Err(error) = forget_contexts(paths) {
        remark(&format!("could not delete the node's context: {error:#}"));
    }
    Ok(())
}

/// Deletes the user's contexts that depend on the node's credentials.
fn forget_contexts(paths: &Paths) -> Result<()> {
    let file = Contexts::path()?;
    let mut saved = Contexts::read(&file)?;
    let count = saved.contexts.len();
    saved.contexts.retain(|_, context| !context.ca.starts_with(paths.pki()));
    saved.current.take_if(|name| !saved.contexts.contains_key(name));
    if saved.contexts.len() < count {
        saved.write(&file)?;
    }
    Ok(())
}

/// Reads a service's configuration. A missing file has no settings.
fn read_config(file: &Path) -> Result<toml::Table> {
    let text = files::read(file)?.unwrap_or_default();
    // The parser's message would quote the file, which may hold secrets.
    text.parse().ok().with_context(|| format!("{} is not valid TOML; correct it first", file.display()))
}

/// Returns the name under which a service creates kernel objects, if it has a `[node]` section.
fn node_name(config: &toml::Table) -> Option<String> {
    let name = config.get("node")?.get("name").and_then(toml::Value::as_str);
    photon_runtime::machine::name(name.unwrap_or_default()).ok()
}

/// Returns a directory's entries in order. A missing directory has none.
fn list_dir(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = dir.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let mut paths: Vec<_> = entries.with_context(|| format!("{} cannot be read", dir.display()))?;
    paths.sort();
    Ok(paths)
}

/// Returns whether the condition became true in time.
fn wait_until(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() >= timeout {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
