//! Shuts a node's guests down before the node stops. PlasmaVMC presses their power buttons, and its next process starts them again.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use photon_runtime::output::remark;
use rustix::process::{Flock, FlockType, Pid, Signal, fcntl_getlk, kill_process};

/// How long guests may take to switch themselves off.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long PlasmaVMC may take to notice the request.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The request, as a file in PlasmaVMC's data folder, and the name that PlasmaVMC gives it.
const REQUESTED: &str = "stop-guests";
const NOTICED: &str = "stopping-guests";

/// Asks the guests of this data folder to switch themselves off, and kills those that have not when the time is up or `is_forced`.
pub(crate) fn shut_down(data_dir: &Path, mut is_forced: impl FnMut() -> bool) {
    let (request, started) = (data_dir.join(REQUESTED), Instant::now());
    let is_requested = File::create(&request).is_ok();
    // The others only boot to become templates.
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

/// How many guests run.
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
    [REQUESTED, NOTICED].into_iter().for_each(|name| drop(fs::remove_file(data_dir.join(name))));
}

/// Each running guest's id, and its parent process, which holds a lock in the guest's folder.
fn guards(data_dir: &Path) -> Vec<(PathBuf, Pid)> {
    let guard = |folder: fs::DirEntry| {
        let lock = File::open(folder.path().join("guard")).ok()?;
        Some((folder.file_name().into(), fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()??.pid?))
    };
    fs::read_dir(data_dir.join("guests")).into_iter().flatten().flatten().filter_map(guard).collect()
}
