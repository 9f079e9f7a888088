//! Reports that this node still runs a program that has been replaced on disk, as by a package upgrade.

use std::{fs, path::Path, time::Duration};

use photon_runtime::{Condition, next_tick};

const INTERVAL: Duration = Duration::from_secs(5);

/// Raises `notice` once the executable is replaced. Runs on every node.
pub(crate) async fn report(notice: Condition) {
    loop {
        let link = fs::read_link("/proc/self/exe").unwrap_or_default();
        // See proc_pid_exe(5).
        // A program that is gone for good is the problem `restart`.
        match link.to_string_lossy().strip_suffix(" (deleted)").filter(|path| Path::new(path).exists()) {
            Some(path) => notice.warn(
                format!("{path} was replaced, but the node still runs the old program"),
                "on that node: photon up --install; without systemd: photon down --keep-guests && photon up",
            ),
            None => notice.ok(),
        }
        next_tick(INTERVAL).await;
    }
}
