//! Removes the guests that have outlived PlasmaVMC, with their cgroups and their lease.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{file_name, list_dir};
use crate::guests;

const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn remove(data_dir: &Path) -> Result<()> {
    let Ok(metadata) = data_dir.metadata() else { return Ok(()) };
    guests::power_off(data_dir);
    wait_for_exit(|| guests::count(data_dir) == 0)?;
    let guest_dirs = list_dir(&data_dir.join("guests"))?;
    for parent in parent_cgroups(Path::new("/sys/fs/cgroup")) {
        let groups = guest_dirs.iter().map(|dir| parent.join(file_name(dir)));
        for group in groups.filter(|group| group.exists()) {
            // QEMU exits after its guard.
            let is_busy =
                || fs::remove_dir(&group).is_err_and(|error| error.kind() == ErrorKind::ResourceBusy);
            wait_for_exit(|| !is_busy()).with_context(|| format!("{} is in use", group.display()))?;
            // This fails while the parent has other guests.
            drop(fs::remove_dir(&parent));
        }
    }
    for extension in ["", ".starting"] {
        // The files exist only if the node had instances with `--recovers`.
        drop(fs::remove_file(format!("/dev/shm/plasmavmc/{}-{}{extension}", metadata.dev(), metadata.ino())));
    }
    Ok(())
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
    let started = Instant::now();
    while !has_exited() {
        ensure!(started.elapsed() < EXIT_TIMEOUT, "an instance does not exit; check its disk");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
