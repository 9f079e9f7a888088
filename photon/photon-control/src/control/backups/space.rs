//! Warns when a target's directory on this voter is nearly full.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use photon_cluster::backups::state::State;
use photon_runtime::{Health, config::lacks_inodes};
use tokio::task::spawn_blocking;

use super::Backups;

const INTERVAL: Duration = Duration::from_secs(30);
const FREE_PERCENT_MIN: u64 = 10;

/// Omits the targets on a data disk, whose space is the problem `disk`.
pub(super) fn directories(state: &State) -> Vec<(String, PathBuf)> {
    let has_hazard = |name: &String| {
        let schedules = state.schedules.values().filter(|schedule| schedule.target == *name);
        schedules.flat_map(|schedule| &schedule.last_result).any(|result| !result.hazard.is_empty())
    };
    let local =
        state.targets.iter().filter(|(name, target)| target.location.starts_with('/') && !has_hazard(name));
    local.map(|(name, target)| (name.clone(), PathBuf::from(&target.location))).collect()
}

pub(super) async fn watch(backups: Backups, health: Health) {
    let notice = health.notice("backup-space");
    let mut rehearsal = health.rehearsal();
    loop {
        rehearsal.next(INTERVAL).await;
        let Some(evidence) = backups.evidence() else { continue };
        let check = move || {
            let describe =
                |(name, dir): &(String, PathBuf)| Some(format!("target {name} {}", shortage(dir)?));
            evidence.directories.iter().filter_map(describe).collect::<Vec<_>>()
        };
        let Ok(shortages) = rehearsal.attempt("the backup targets", spawn_blocking(check)).await else {
            continue;
        };
        match shortages.is_empty() {
            true => notice.ok(),
            false => notice.warn(
                shortages.join("; "),
                "free space there or enlarge it, or keep fewer backups: photon backup schedules",
            ),
        }
    }
}

/// Blocks.
fn shortage(dir: &Path) -> Option<String> {
    // An empty directory is only the mount point, on a voter that does not have the target.
    fs::read_dir(dir).ok()?.next()?.ok()?;
    if lacks_inodes(dir) {
        return Some(format!("has no inodes left in {}", dir.display()));
    }
    let stats = rustix::fs::statvfs(dir).ok()?;
    let free_percent = stats.f_bavail.saturating_mul(100).checked_div(stats.f_blocks)?;
    (free_percent < FREE_PERCENT_MIN)
        .then(|| format!("is {} % full in {}", 100 - free_percent, dir.display()))
}
