//! Disk replicas of a guest that writes continuously.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};

use super::{Run, scripts::script};
use crate::budget;

const WRITE_DELAY_MAX: Duration = Duration::from_secs(5);

pub(super) async fn failed_replica_delays_writes_briefly_and_catches_up(run: Run) -> Result<()> {
    let delays = run.dir.join("delays");
    script(run, "replicas/faults.sh").await?;
    for line in fs::read_to_string(delays)?.lines() {
        let (delay_ms, fault) = line.split_once(' ').context("a line lacks the fault")?;
        let delay = Duration::from_millis(delay_ms.parse()?);
        budget::time(&format!("a write ({fault})"), delay, WRITE_DELAY_MAX)?;
    }
    Ok(())
}

pub(super) async fn replica_is_copied_in_full_only_without_a_trusted_bitmap(run: Run) -> Result<()> {
    script(run, "replicas/bitmaps.sh").await
}

pub(super) async fn guest_and_snapshots_survive_its_drive_and_its_node(run: Run) -> Result<()> {
    script(run, "replicas/dead_drive.sh").await
}

pub(super) async fn guest_and_snapshots_survive_its_drive_on_qemu_10(run: Run) -> Result<()> {
    guest_and_snapshots_survive_its_drive_and_its_node(run).await
}

pub(super) async fn guests_and_replicas_leave_full_unmounted_and_hung_drives(run: Run) -> Result<()> {
    script(run, "replicas/bad_drives.sh").await
}

pub(super) async fn good_copies_are_kept_until_they_are_not_needed(run: Run) -> Result<()> {
    script(run, "replicas/keeping.sh").await
}
