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
    unistd::{Pid, geteuid},
};
use rustix::{
    fs::{FlockOperation, fcntl_lock},
    process::{Flock, FlockType, fcntl_getlk},
};

use crate::{
    deployment, guests, install,
    machine::is_alone,
    paths::Paths,
    plan::plan,
    signals::KEEP_GUESTS,
    units::{GUESTS, TARGET},
};

/// A foreground `photon up` holds a POSIX lock on it, which tells its pid and cannot be stale.
const SUPERVISOR: &str = "supervisor.lock";
/// For guests to shut down, and services to drain.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Which node stops, and how.
#[derive(Debug, Args)]
pub struct Down {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "FOLDER")]
    data: Option<PathBuf>,
    /// Leave instances running, e.g. for an upgrade. Those with --recovers need the node back within 8 seconds.
    #[arg(long)]
    keep_guests: bool,
}

/// Lets `photon down` find this process while the file is open. On a full disk, Ctrl-C has to do.
pub(crate) fn announce(place: &Paths) -> Option<File> {
    let file = File::create(place.data.join(SUPERVISOR)).ok()?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).ok().map(|()| file)
}

fn supervisor(place: &Paths) -> Option<Pid> {
    let file = File::open(place.data.join(SUPERVISOR)).ok()?;
    let holder = fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).ok()??.pid?;
    Some(Pid::from_raw(holder.as_raw_nonzero().get()))
}

impl Down {
    /// Stops the node, waits for that, and says what was done.
    ///
    /// # Errors
    /// When the folder holds no node, or it does not stop.
    pub fn run(&self) -> Result<&'static str> {
        let place = Paths::find(self.data.as_deref())?;
        ensure!(
            is_alone(&place),
            "{} holds no node; use the user and the --data of `photon up`",
            place.data.display()
        );
        if install::is_installed(&place) {
            stop_units(self.keep_guests)?;
            return Ok("stopped until the next boot, or: systemctl start photon.target");
        }
        let Some(pid) = supervisor(&place) else {
            let _lock = deployment::lock(&place.data)?;
            let left = guests::count(&plan(&place, None)?.data_folders("plasmavmc").0);
            ensure!(
                left == 0 || self.keep_guests,
                "{left} instances run without their node; to shut them down, type `photon up` first"
            );
            return Ok("the node was not running");
        };
        kill(pid, if self.keep_guests { KEEP_GUESTS } else { Signal::SIGTERM })
            .context("`photon up` cannot be signalled")?;
        let started = Instant::now();
        while deployment::lock(&place.data).is_err() && supervisor(&place).is_none_or(|holder| holder == pid)
        {
            ensure!(
                started.elapsed() < STOP_TIMEOUT,
                "`photon up` (pid {pid}) has not ended; see: photon logs"
            );
            sleep(POLL_INTERVAL);
        }
        Ok("stopped; `photon up` starts the node again")
    }
}

/// Names every unit, as systemctl waits only for those.
fn stop_units(keeps_guests: bool) -> Result<()> {
    let units = install::installed_units();
    let units = units.iter().map(String::as_str).filter(|unit| *unit != GUESTS || !keeps_guests);
    install::run_command("systemctl", &["stop", TARGET].into_iter().chain(units).collect::<Vec<_>>())
}

/// Undoes `photon up --install`, and says what was done.
///
/// # Errors
/// Without root, or when systemd refuses.
pub fn uninstall() -> Result<&'static str> {
    let units = install::installed_units();
    if units.is_empty() {
        return Ok("no units of `photon up --install` are installed");
    }
    ensure!(geteuid().is_root(), "this needs root: sudo photon uninstall");
    stop_units(false)?;
    units.iter().try_for_each(|unit| install::retire(unit))?;
    install::run_command("systemctl", &["daemon-reload"])?;
    Ok("stopped the node and removed its units; data and configuration stay until you delete their folders")
}
