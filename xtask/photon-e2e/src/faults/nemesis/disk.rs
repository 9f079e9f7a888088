//! Full disks. No acknowledged write may be lost, reads must keep working, and writes must resume without
//! intervention once space is freed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{Nemesis, Proof};
use crate::{
    budget,
    faults::subject::{Load as _, Subject},
    wait::wait_for,
};

/// A disk with less free space counts as full: this is below the overhead of one write.
const FULL_THRESHOLD_BYTES: u64 = 64 << 10;
/// Free space after the first stage of filling: too little for a flush, but enough that the node keeps its
/// ballast.
const FIRST_STAGE_FREE_BYTES: u64 = 24 << 20;
const STAGE_DELAY: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A read waits for earlier writes, and those may be waiting for the space that the ballast frees. RocksDB
/// checks for free space every 5 s.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
const REJECTION_TIMEOUT: Duration = Duration::from_secs(15);
const RESUME_BUDGET: Duration = Duration::from_secs(10);

impl<S: Subject> Nemesis<S> {
    pub(super) async fn disk_full_one(&mut self) -> Result<Proof> {
        let victim = self.random_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let before = self.load.recorder().totals();
        let duration = self.fault_duration(2_500, 5_000);
        let fill_report = self.fill(victim).await?;
        self.hold(duration).await;
        let read_result = self.ensure_serves_reads(victim).await;
        let downtime = self.free_and_resume(&[victim]).await?;
        read_result?;
        let after = self.load.recorder().totals();
        let role = if victim == leader { "the leader" } else { "a follower" };
        Ok(Proof {
            evidence: format!(
                "{fill_report} on {role}, {}, for {} ms",
                self.name(victim),
                duration.as_millis()
            ),
            effect: format!(
                "{} writes acknowledged, {} requests refused or unanswered; the node still served reads; next write {} ms \
                 after space was freed",
                after.0 - before.0,
                after.1 - before.1,
                downtime.as_millis()
            ),
        })
    }

    pub(super) async fn disk_full_all(&mut self) -> Result<Proof> {
        let members = self.cluster.members();
        let mut fill_report = Vec::new();
        for &slot in &members {
            fill_report.push(format!("{}: {}", self.name(slot), self.fill(slot).await?));
        }
        let rejection = self.wait_for_no_space_error().await;
        let mut read_result = Ok(());
        for &slot in &members {
            read_result = read_result.and(self.ensure_serves_reads(slot).await);
        }
        let downtime = self.free_and_resume(&members).await?;
        let rejection = rejection?;
        read_result?;
        Ok(Proof {
            evidence: fill_report.join(", "),
            effect: format!(
                "writes were refused ({rejection}); all nodes still served reads; next write {} ms after space was freed",
                downtime.as_millis()
            ),
        })
    }

    /// Fills a disk in two stages. A real disk does not fill at memory speed, so writes already in progress
    /// get time to finish.
    async fn fill(&self, slot: usize) -> Result<String> {
        let fill_report = self.fill_in_stages(slot).await;
        if fill_report.is_err() {
            self.cluster.slot(slot)?.disk.free()?;
        }
        fill_report
    }

    async fn fill_in_stages(&self, slot: usize) -> Result<String> {
        let disk = &self.cluster.slot(slot)?.disk;
        let mut bytes = disk.fill(FIRST_STAGE_FREE_BYTES)?;
        self.hold(STAGE_DELAY).await;
        bytes += disk.fill(0)?;
        let free_bytes = disk.free_bytes()?;
        ensure!(free_bytes < FULL_THRESHOLD_BYTES, "the disk has {free_bytes} bytes left");
        Ok(format!("{} MiB filled, {free_bytes} bytes left", bytes >> 20))
    }

    /// Waits until a write is definitely rejected for lack of space, and returns the error message.
    async fn wait_for_no_space_error(&self) -> Result<String> {
        let rejection = async || S::probe_no_space(&self.cluster, PROBE_TIMEOUT).await;
        wait_for("a write to be refused for lack of space", REJECTION_TIMEOUT, rejection).await
    }

    async fn ensure_serves_reads(&self, slot: usize) -> Result<()> {
        let read = S::read(&self.cluster, slot, READ_TIMEOUT).await;
        read.with_context(|| format!("{} does not answer reads", self.name(slot)))
    }

    /// Frees the disks and returns the time until a new write is acknowledged.
    async fn free_and_resume(&self, slots: &[usize]) -> Result<Duration> {
        for &slot in slots {
            self.cluster.slot(slot)?.disk.free()?;
        }
        let since_ms = self.now_ms();
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        budget::time("resuming writes", downtime, RESUME_BUDGET)?;
        Ok(downtime)
    }
}
