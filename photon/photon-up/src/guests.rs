//! Shuts down a node's guests before the node stops. PlasmaVMC sends them a power button event, and restarts
//! them when it next starts.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use photon_runtime::output::remark;
use rustix::process::{Flock, FlockType, Pid, Signal, fcntl_getlk, kill_process};

/// How long guests may take to shut down.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long PlasmaVMC may take to notice the request.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Creating this file in PlasmaVMC's data directory requests the shutdown. PlasmaVMC renames it to
/// acknowledge.
const REQUEST_FILE: &str = "stop-guests";
const ACK_FILE: &str = "stopping-guests";

/// Requests a graceful shutdown of all guests. Kills those still running after the timeout, or once
/// `is_forced` returns true.
pub(crate) fn shut_down(data_dir: &Path, mut is_forced: impl FnMut() -> bool) {
    let request = data_dir.join(REQUEST_FILE);
    let started = Instant::now();
    let is_requested = File::create(&request).is_ok();
    // Guests without an instance record are only booting to become templates.
    let is_instance = |id: &Path| data_dir.join("instances").join(id).with_extension("json").exists();
    let running = || guards(data_dir).into_iter().filter(|(id, _)| is_instance(id)).count();
    if is_requested && running() > 0 {
        remark(&format!(
            "shutting down {} instances, for up to {SHUTDOWN_TIMEOUT:?}; Ctrl-C powers them off at once",
            running()
        ));
    }
    let timeout = || if request.exists() { NOTICE_TIMEOUT } else { SHUTDOWN_TIMEOUT };
    while is_requested && running() > 0 && started.elapsed() < timeout() && !is_forced() {
        sleep(POLL_INTERVAL);
    }
    power_off(data_dir);
}

/// Returns the number of running guests.
pub(crate) fn count(data_dir: &Path) -> usize {
    guards(data_dir).len()
}

/// Kills all guests.
pub(crate) fn power_off(data_dir: &Path) {
    for (id, guard) in guards(data_dir) {
        if kill_process(guard, Signal::KILL).is_ok() {
            remark(&format!("instance {} did not shut down, and was powered off", id.display()));
        }
    }
}

/// Lets PlasmaVMC start its guests again.
pub(crate) fn resume(data_dir: &Path) {
    [REQUEST_FILE, ACK_FILE].into_iter().for_each(|name| drop(fs::remove_file(data_dir.join(name))));
}

/// Returns each running guest's ID and the PID of its guard, the parent process that holds a lock in the
/// guest's directory.
fn guards(data_dir: &Path) -> Vec<(PathBuf, Pid)> {
    let guard = |entry: fs::DirEntry| {
        let lock = File::open(entry.path().join("guard")).ok()?;
        let holder = fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()??;
        Some((entry.file_name().into(), holder.pid?))
    };
    fs::read_dir(data_dir.join("guests")).into_iter().flatten().flatten().filter_map(guard).collect()
}
