//! Shuts down a node's guests before the node stops. PlasmaVMC sends them a power button event, and restarts
//! them when it next starts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use photon_runtime::output::remark;
use plasmavmc_records::lifecycle::Lifecycle;
use rustix::process::{Flock, FlockType, Pid, Signal, fcntl_getlk, kill_process};
use serde::Deserialize;

/// How long PlasmaVMC may take to notice the request.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Creating this file in PlasmaVMC's data directory requests the shutdown. PlasmaVMC renames it to
/// acknowledge.
const REQUEST_FILE: &str = "stop-guests";
const ACK_FILE: &str = "stopping-guests";

/// The part of PlasmaVMC's journal of an instance that concerns its shutdown.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Journal {
    lifecycle: Lifecycle,
}

/// Requests a graceful shutdown of all guests. PlasmaVMC asks them in reverse start order. Each is killed once its
/// own timeout has passed, and all are once `is_forced` returns true.
pub(crate) fn shut_down(data_dir: &Path, mut is_forced: impl FnMut() -> bool) {
    let request = data_dir.join(REQUEST_FILE);
    let started = Instant::now();
    let instances = running_instances(data_dir);
    if File::create(&request).is_ok() && !instances.is_empty() {
        remark(&format!(
            "shutting down {} instances, for up to {:?}; Ctrl-C powers them off at once",
            instances.len(),
            shutdown_time(data_dir)
        ));
        let ranks: BTreeSet<u32> = instances.values().map(Lifecycle::rank).collect();
        let mut is_over = || is_forced() || (request.exists() && started.elapsed() > NOTICE_TIMEOUT);
        for rank in ranks.into_iter().rev() {
            let mut group = instances.clone();
            group.retain(|_, lifecycle| lifecycle.rank() == rank);
            if !wait_for_group(data_dir, group, &mut is_over) {
                break;
            }
        }
    }
    power_off(data_dir);
}

/// Waits until each instance has exited or was killed. Returns false if `is_over` ends the wait.
fn wait_for_group(
    data_dir: &Path,
    mut group: BTreeMap<PathBuf, Lifecycle>,
    is_over: &mut dyn FnMut() -> bool,
) -> bool {
    let started = Instant::now();
    while !is_over() {
        let guards: BTreeMap<PathBuf, Pid> = guards(data_dir).into_iter().collect();
        if group.keys().all(|id| !guards.contains_key(id)) {
            return true;
        }
        for (id, _) in group.extract_if(.., |_, lifecycle| started.elapsed() >= timeout(lifecycle)) {
            if let Some(guard) = guards.get(&id) {
                kill(&id, *guard);
            }
        }
        sleep(POLL_INTERVAL);
    }
    false
}

fn timeout(lifecycle: &Lifecycle) -> Duration {
    Duration::from_secs(lifecycle.shutdown_timeout_s.into())
}

/// Returns the longest time that [`shut_down`] would take now.
pub(crate) fn shutdown_time(data_dir: &Path) -> Duration {
    let mut by_rank = BTreeMap::<u32, Duration>::new();
    for lifecycle in running_instances(data_dir).values() {
        let longest = by_rank.entry(lifecycle.rank()).or_default();
        *longest = timeout(lifecycle).max(*longest);
    }
    by_rank.values().sum()
}

/// Guests without a journal are only booting to become templates.
fn running_instances(data_dir: &Path) -> BTreeMap<PathBuf, Lifecycle> {
    let read = |(id, _): (PathBuf, Pid)| {
        let bytes = fs::read(data_dir.join("instances").join(&id).with_extension("json")).ok()?;
        let journal: Journal = serde_json::from_slice(&bytes).unwrap_or_default();
        Some((id, journal.lifecycle))
    };
    guards(data_dir).into_iter().filter_map(read).collect()
}

/// Returns the number of running guests.
pub(crate) fn count(data_dir: &Path) -> usize {
    guards(data_dir).len()
}

/// Kills all guests.
pub(crate) fn power_off(data_dir: &Path) {
    for (id, guard) in guards(data_dir) {
        kill(&id, guard);
    }
}

fn kill(id: &Path, guard: Pid) {
    if kill_process(guard, Signal::KILL).is_ok() {
        remark(&format!("instance {} did not shut down, and was powered off", id.display()));
    }
}

/// Lets PlasmaVMC start its guests again.
pub(crate) fn resume(data_dir: &Path) {
    [REQUEST_FILE, ACK_FILE].into_iter().for_each(|name| drop(fs::remove_file(data_dir.join(name))));
}

/// Returns each running guest's ID and the PID of its guard, the parent process that holds a lock in the
/// guest's directory.
fn guards(data_dir: &Path) -> Vec<(PathBuf, Pid)> {
    let guard =
        |entry: fs::DirEntry| Some((entry.file_name().into(), lock_holder(&entry.path().join("guard"))?));
    fs::read_dir(data_dir.join("guests")).into_iter().flatten().flatten().filter_map(guard).collect()
}

/// Returns the process that has locked a file.
pub(crate) fn lock_holder(file: &Path) -> Option<Pid> {
    let lock = File::open(file).ok()?;
    fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()??.pid
}
