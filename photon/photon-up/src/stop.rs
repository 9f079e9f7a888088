//! `photon down` and `photon uninstall`.

use std::{
    fs::File,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use rustix::{
    fs::{FlockOperation, fcntl_lock},
    process::{Flock, FlockType, fcntl_getlk},
};

pub use crate::uninstall::Uninstall;
use crate::{
    deployment, guests, install,
    node::is_initialized,
    paths::Paths,
    plan::plan,
    signals::KEEP_GUESTS,
    units::{GUESTS_UNIT, TARGET},
};

/// A foreground `photon up` holds a POSIX lock on this file. The lock reveals its PID and cannot go stale.
const SUPERVISOR_LOCK_FILE: &str = "supervisor.lock";
/// Time allowed for guests to shut down and services to drain.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `photon down`.
#[derive(Debug, Args)]
pub struct Down {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Leave instances running, e.g. for an upgrade. Those with failover need the node back within the
    /// fencing time, 60 seconds by default.
    #[arg(long)]
    keep_guests: bool,
}

/// Takes the lock through which `photon down` finds this process, until the returned file is closed. If that
/// fails, e.g. on a full disk, the node must be stopped with Ctrl-C.
pub(crate) fn lock_supervisor_file(paths: &Paths) -> Option<File> {
    let file = File::create(paths.data.join(SUPERVISOR_LOCK_FILE)).ok()?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).ok().map(|()| file)
}

pub(crate) fn supervisor_pid(paths: &Paths) -> Option<Pid> {
    let file = File::open(paths.data.join(SUPERVISOR_LOCK_FILE)).ok()?;
    let holder = fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).ok()??.pid?;
    Some(Pid::from_raw(holder.as_raw_nonzero().get()))
}

impl Down {
    /// Returns the key by which the roster knows the node, if its instances will stop with it.
    pub fn departing_key(&self) -> Option<String> {
        let paths = Paths::find(self.data.as_deref()).ok().filter(|_| !self.keep_guests)?;
        paths.credential_store().keys().ok()?.remove(photon_cluster::credentials::NODE_KEY)
    }

    /// Stops the node, waits until it has stopped, and returns a message for the user.
    ///
    /// # Errors
    /// If the data directory is not initialized, or the node does not stop in time.
    pub fn run(&self) -> Result<&'static str> {
        let paths = Paths::find(self.data.as_deref())?;
        ensure!(
            is_initialized(&paths),
            "{} holds no node; use the user and the --data of `photon up`",
            paths.data.display()
        );
        if install::is_installed(&paths) {
            stop_units(self.keep_guests)?;
            return Ok("stopped until the next boot, or: systemctl start photon.target");
        }
        let Some(pid) = supervisor_pid(&paths) else {
            let _lock = deployment::lock(&paths.data)?;
            let (plasmavmc_dir, _) = plan(&paths, None)?.data_dirs("plasmavmc");
            let guest_count = guests::count(&plasmavmc_dir);
            ensure!(
                guest_count == 0 || self.keep_guests,
                "{guest_count} instances are running while the node is stopped; to shut them down, run `photon up` first"
            );
            return Ok("the node was not running");
        };
        stop_supervisor(&paths, pid, self.keep_guests)?;
        Ok("stopped; `photon up` starts the node again")
    }
}

/// Signals a foreground `photon up`, and waits until it has exited.
pub(crate) fn stop_supervisor(paths: &Paths, pid: Pid, keeps_guests: bool) -> Result<()> {
    let guests_time = plan(paths, None).map(|layout| guests::shutdown_time(&layout.data_dirs("plasmavmc").0));
    let timeout = STOP_TIMEOUT + guests_time.unwrap_or_default();
    kill(pid, if keeps_guests { KEEP_GUESTS } else { Signal::SIGTERM })
        .context("`photon up` cannot be signalled")?;
    let started = Instant::now();
    while deployment::lock(&paths.data).is_err() && supervisor_pid(paths).is_none_or(|holder| holder == pid) {
        ensure!(started.elapsed() < timeout, "`photon up` (pid {pid}) did not exit; see: photon logs");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Stops the units. Lists each one explicitly, because systemctl waits only for the units on its command
/// line.
pub(crate) fn stop_units(keeps_guests: bool) -> Result<()> {
    let units = install::installed_units();
    let units = units.iter().map(String::as_str).filter(|unit| *unit != GUESTS_UNIT || !keeps_guests);
    let args: Vec<_> = ["stop", TARGET].into_iter().chain(units).collect();
    install::run_command("systemctl", &args)
}

/// Runs [`Uninstall`] without options, and returns a message for the user.
pub fn uninstall() -> Result<&'static str> {
    Uninstall::default().run()
}
