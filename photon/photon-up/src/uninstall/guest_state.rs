//! Removes the processes that have outlived PlasmaVMC, with their cgroups and their lease: guests, their TPMs,
//! and the daemons that export disk replicas.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::{file_name, list_dir, running, wait_until};
use crate::guests;

const LEASE_DIR: &str = "/dev/shm/plasmavmc";
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn remove(data_dir: &Path) -> Result<()> {
    let Ok(metadata) = data_dir.metadata() else { return Ok(()) };
    let guest_dirs = [list_dir(&data_dir.join("guests"))?, list_dir(&data_dir.join("exports"))?].concat();
    let pids = processes(&guest_dirs);
    guests::power_off(data_dir);
    for pid in processes(&guest_dirs) {
        // The process may have exited meanwhile.
        let _killed = kill_process(pid, Signal::KILL);
    }
    wait_for_exit(|| pids.iter().all(|pid| running::has_exited(pid.as_raw_pid().cast_unsigned())))?;
    for parent in parent_cgroups(Path::new("/sys/fs/cgroup")) {
        let groups = guest_dirs.iter().map(|dir| parent.join(file_name(dir)));
        for group in groups.filter(|group| group.exists()) {
            let is_busy =
                || fs::remove_dir(&group).is_err_and(|error| error.kind() == ErrorKind::ResourceBusy);
            wait_for_exit(|| !is_busy()).with_context(|| format!("{} is in use", group.display()))?;
            // This fails while the parent has other guests.
            drop(fs::remove_dir(&parent));
        }
    }
    for extension in ["", ".starting"] {
        // The files exist only if the node had instances with `--recovers`.
        drop(fs::remove_file(format!("{LEASE_DIR}/{}-{}{extension}", metadata.dev(), metadata.ino())));
    }
    if running::find("plasmavmc")?.is_empty() {
        // This fails while the directory has another node's lease.
        drop(fs::remove_dir(LEASE_DIR));
    }
    Ok(())
}

/// Returns the guards and the programs that they run, each of which locks a file in its directory.
fn processes(guest_dirs: &[PathBuf]) -> Vec<Pid> {
    const LOCKS: [&str; 4] = ["guard", "guest", "tpm/guard", "tpm/guest"];
    let locks = guest_dirs.iter().flat_map(|dir| LOCKS.map(|name| dir.join(name)));
    locks.filter_map(|lock| guests::lock_holder(&lock)).collect()
}

fn parent_cgroups(dir: &Path) -> Vec<PathBuf> {
    if dir.ends_with("plasmavmc") {
        return vec![dir.to_owned()];
    }
    let entries = dir.read_dir().into_iter().flatten().flatten();
    let groups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    groups.flat_map(|group| parent_cgroups(&group.path())).collect()
}

fn wait_for_exit(has_exited: impl Fn() -> bool) -> Result<()> {
    ensure!(
        wait_until(EXIT_TIMEOUT, has_exited),
        "an instance or a disk replica does not exit; check its disk"
    );
    Ok(())
}
