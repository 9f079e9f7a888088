//! Disk space monitoring: rejects writes before the disk fills, and resumes them automatically when space
//! returns.
//!
//! A node polls its disk several times a second. Below `storage.space_low_bytes` it is *short of space*. A
//! leader then transfers leadership to a voter with free space, and rejects writes that need space if no
//! quorum has any. The writes that it has already admitted must still be flushed while RocksDB compacts, so it
//! lends them its [`ballast`] if the free space may not suffice.
//!
//! If another process fills the disk, the node releases its [`ballast`] so that it can store the writes it
//! has already admitted. If that space runs out too, the log waits and no flush is started, because RocksDB
//! stalls after a flush that fails for lack of space. A write that hit a full disk has changed nothing and
//! can be retried, unlike one whose sync failed. Meanwhile no writes are acknowledged, and reads continue.
//!
//! Deleting data on a full disk reclaims space: a node that is short of space compacts the files that hold
//! the deleted data ([`Compactor`]). The compaction temporarily needs some space itself.

mod ballast;
mod decision;
mod free_space;

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use flaredb_engine::Region;
use flaredb_raft::{Group, Role, Space};
use photon_runtime::{Condition, next_tick};
use tokio::task::{JoinHandle, spawn_blocking};

pub use self::free_space::{FreeSpace, SpaceError};
use self::{
    ballast::Ballast,
    decision::{Decision, decide},
};
use crate::{metrics::Metrics, quarantine::Quarantine, repair::Part};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while no member is short of space, and this disk has [`AMPLE_BYTES`] above its reserve.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// More than a disk can write between two slow polls.
const AMPLE_BYTES: u64 = 8 << 30;
/// Polls between two attempts to transfer leadership.
const POLLS_PER_TRANSFER_ATTEMPT: u32 = 10;
/// After this many attempts, clients get an out-of-space error instead of being sent to another leader.
const TRANSFER_ATTEMPTS_MAX: u32 = 3;
/// The minimum pause between compactions.
const COMPACTION_PAUSE_MIN: Duration = Duration::from_secs(5);
/// The pause after a compaction, as a multiple of its duration. Each compaction may rewrite all data, and a
/// follower that is short of space receives deletes continuously.
const COMPACTION_PAUSE_FACTOR: u32 = 3;
/// The headroom that a flush needs beyond its own bytes, including concurrent writes.
const FLUSH_MARGIN_BYTES: u64 = 8 << 20;
/// Unflushed data may need this multiple of its size, because a compaction rewrites each new file.
const FLUSH_SPACE_FACTOR: u64 = 2;
/// The ballast takes at most a sixth of the disk.
const BALLAST_DISK_DIVISOR: u64 = 6;
/// Disks below this size are compacted in small steps, and additionally when they are short of space. On
/// larger disks RocksDB alone schedules compactions: small steps would cost more than they save, and a large
/// step could fill the disk.
const SMALL_DISK_BYTES: u64 = 2 << 30;
/// Fewer free inodes count as none, because releasing the ballast and failed writes free a few.
const INODES_MIN: u64 = 32;

/// The free and total space of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The bytes available to this process.
    pub free_bytes: u64,
    /// The size of the disk.
    pub total_bytes: u64,
}

/// The disk that holds a data directory.
#[derive(Debug)]
pub struct Disk {
    dir: PathBuf,
    low_bytes: u64,
}

impl Disk {
    /// Describes the disk that holds `dir`, on which `low_bytes` should stay free.
    pub fn new(dir: PathBuf, low_bytes: u64) -> Self {
        Self { dir, low_bytes }
    }

    /// Queries the disk's free and total space.
    ///
    /// # Errors
    /// Fails if `statvfs` does.
    pub fn usage(&self) -> io::Result<DiskUsage> {
        let stats = nix::sys::statvfs::statvfs(&self.dir)?;
        let block_bytes = stats.fragment_size();
        let bytes = |blocks: u64| blocks.saturating_mul(block_bytes);
        Ok(DiskUsage { free_bytes: bytes(stats.blocks_available()), total_bytes: bytes(stats.blocks()) })
    }

    /// Whether the inodes are used up. File systems that allocate inodes on demand report a total of 0.
    fn lacks_inodes(&self) -> bool {
        nix::sys::statvfs::statvfs(&self.dir)
            .is_ok_and(|stats| stats.files() > 0 && stats.files_available() < INODES_MIN)
    }

    /// Returns the data directory.
    pub fn folder(&self) -> &Path {
        &self.dir
    }

    /// Returns the free space below which new writes are rejected.
    pub fn low_bytes(&self) -> u64 {
        self.low_bytes
    }

    /// Returns the size of the ballast: `low_bytes`, capped so that a small disk still has space for data.
    fn ballast_bytes(&self) -> u64 {
        self.usage()
            .map_or(self.low_bytes, |usage| self.low_bytes.min(usage.total_bytes / BALLAST_DISK_DIVISOR))
    }

    /// Whether to compact in small steps, which need little temporary space.
    pub(crate) fn is_small(&self) -> bool {
        self.usage().is_ok_and(|usage| usage.total_bytes < SMALL_DISK_BYTES)
    }

    /// Whether the disk lacks space even for a flush of `flush_bytes`. Releasing the ballast frees more than
    /// the largest flush needs.
    fn is_full(&self, flush_bytes: u64) -> bool {
        let needed = flush_bytes.saturating_add(FLUSH_MARGIN_BYTES).min(self.low_bytes / 2);
        self.usage().is_ok_and(|usage| usage.free_bytes < needed)
    }

    /// Whether the disk lacks the free space at which writes resume.
    pub(crate) fn lacks_reserve(&self) -> bool {
        self.usage().is_ok_and(|usage| self.is_short(usage.free_bytes, true))
    }

    fn has_ample_space(&self) -> bool {
        self.usage().is_ok_and(|usage| usage.free_bytes.saturating_sub(self.low_bytes) >= AMPLE_BYTES)
    }

    /// Whether the disk is short of space. Recovery requires 25% more free space (hysteresis).
    fn is_short(&self, free_bytes: u64, was_short: bool) -> bool {
        free_bytes < if was_short { self.recovery_bytes() } else { self.low_bytes }
    }

    /// Returns the free space below which the ballast is released.
    fn release_bytes(&self) -> u64 {
        self.low_bytes / 4
    }

    /// Returns the free space at which a disk that was short recovers.
    fn recovery_bytes(&self) -> u64 {
        self.low_bytes.saturating_add(self.low_bytes / 4)
    }
}

/// Monitors one node's disk space.
pub(crate) struct SpaceMonitor {
    pub(crate) disk: Arc<Disk>,
    /// Publishes the result to the write path.
    pub(crate) free_space: Arc<FreeSpace>,
    /// Publishes the result to the Raft host.
    pub(crate) space: Space,
    /// The region whose writes are gated.
    pub(crate) group: Group,
    /// This node's replica of the region.
    pub(crate) state: Region,
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) metrics: Metrics,
    /// The readiness condition for disk space.
    pub(crate) ready: Condition,
}

impl SpaceMonitor {
    /// Polls the disk and reacts to shortages. Never returns.
    pub(crate) async fn watch(self) {
        let mut is_short = false;
        let mut transfer = LeaderTransfer::default();
        let mut ballast = Ballast::new(&self.disk.dir, self.disk.ballast_bytes());
        let mut compactor = Compactor::default();
        loop {
            let was_reserved = ballast.is_reserved();
            ballast = self.adjust_ballast(ballast).await;
            // Space released from the ballast must not be used for new writes.
            is_short |= was_reserved && !ballast.is_reserved();
            let shortage = self.shortage_reason(is_short, ballast.lent_bytes());
            is_short = shortage.is_some();
            if is_short && ballast.is_held() {
                self.lend_ballast_if_needed(&mut ballast);
            }
            self.space.set_short(is_short);
            if is_short && !self.is_blocked() && self.disk.is_small() {
                compactor.tick(&self.free_space, &self.state).await;
            }
            self.metrics.short_of_space(is_short || self.space.log_waits());
            let status = self.group.status();
            let decision = decide(shortage.as_deref(), status.role == Role::Leader, &status.members);
            self.report_readiness(shortage.as_deref(), &decision);
            let rejection = match decision {
                Decision::Admit => transfer.reset(),
                Decision::Refuse(reason) => Some(SpaceError::NoRoom(reason)),
                Decision::HandOver { to, reason } => transfer.tick(&self.group, to, reason).await,
            };
            self.free_space.set_rejection(rejection);
            let is_any_short = is_short || status.members.iter().any(|member| member.short_of_space);
            let is_ample = !is_any_short && self.disk.has_ample_space();
            next_tick(if is_ample { SLOW_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Allocates the ballast when there is enough space, and releases it when the disk is nearly full or a
    /// rebuild may need the space.
    async fn adjust_ballast(&self, mut ballast: Ballast) -> Ballast {
        let Ok(DiskUsage { free_bytes, .. }) = self.disk.usage() else { return ballast };
        let repair = self.quarantine.repair();
        let may_rebuild = repair.is_damaged(Part::State) && repair.raft_dir().has_peers();
        let unreserved_bytes = free_bytes.saturating_sub(ballast.lent_bytes());
        let is_full = unreserved_bytes < self.disk.release_bytes() || self.is_blocked();
        if ballast.is_reserved() && (is_full || may_rebuild) {
            if is_full {
                tracing::warn!(free_bytes, "the disk is full; releasing the reserved space");
            }
            if let Err(error) = ballast.release() {
                tracing::warn!(%error, "could not release the reserved space");
            }
            return ballast;
        }
        let required_bytes = ballast.bytes().saturating_add(self.disk.recovery_bytes());
        if may_rebuild || ballast.is_held() || ballast.bytes() == 0 || free_bytes < required_bytes {
            return ballast;
        }
        let dir = self.disk.dir.clone();
        let bytes = ballast.bytes();
        let allocation = spawn_blocking(move || {
            if let Err(error) = ballast.allocate() {
                tracing::warn!(%error, "could not reserve space");
            }
            ballast
        });
        allocation.await.unwrap_or_else(|_join_error| Ballast::new(&dir, bytes))
    }

    /// Lends the ballast if the unflushed data may not fit. Waiting until the disk is nearly full is too late:
    /// a flush and a compaction can fill it between two polls, and after a failed flush RocksDB rejects all
    /// writes, including deletes, for at least five seconds.
    fn lend_ballast_if_needed(&self, ballast: &mut Ballast) {
        let Ok(DiskUsage { free_bytes, .. }) = self.disk.usage() else { return };
        let Ok(unflushed_bytes) = self.state.unflushed_bytes() else { return };
        let spare_bytes = free_bytes.saturating_sub(self.disk.release_bytes());
        if spare_bytes >= unflushed_bytes.saturating_mul(FLUSH_SPACE_FACTOR) {
            return;
        }
        match ballast.lend() {
            Ok(()) => tracing::info!(free_bytes, unflushed_bytes, "using the reserved space for a flush"),
            Err(error) => tracing::warn!(%error, "could not release the reserved space"),
        }
    }

    /// Whether the log or the database is already blocked on a full disk.
    fn is_blocked(&self) -> bool {
        self.space.log_waits() || self.free_space.is_state_blocked()
    }

    /// Returns why this node is short of space, or `None` if it is not. `lent_bytes` do not count as free.
    fn shortage_reason(&self, was_short: bool, lent_bytes: u64) -> Option<String> {
        // The kernel reports exhausted inodes and exhausted blocks with the same error.
        if self.is_blocked() && self.disk.lacks_inodes() {
            let dir = self.disk.dir.display();
            return Some(format!(
                "the file system of {dir} has run out of inodes: delete files that are not needed"
            ));
        }
        if self.space.log_waits() {
            return Some("the disk of the Raft log is full".to_owned());
        }
        if self.free_space.is_state_blocked() {
            return Some("the disk of the database is full".to_owned());
        }
        match self.disk.usage() {
            Ok(usage) => {
                self.metrics.disk(usage);
                let free_bytes = usage.free_bytes.saturating_sub(lent_bytes);
                self.disk.is_short(free_bytes, was_short).then(|| self.shortage_message(free_bytes))
            }
            Err(error) => {
                tracing::warn!(folder = %self.disk.dir.display(), %error, "cannot determine the free disk space");
                None
            }
        }
    }

    fn shortage_message(&self, free_bytes: u64) -> String {
        let free = Mib(free_bytes);
        let enough = Mib(self.disk.recovery_bytes());
        let dir = self.disk.dir.display();
        format!("{free} are free in {dir}, writes need {enough}: delete something, or enlarge the disk")
    }

    fn report_readiness(&self, shortage: Option<&str>, decision: &Decision) {
        match (shortage, decision) {
            (_, Decision::Refuse(reason)) => {
                self.ready.not_ready(format!("writes are refused, reads continue: {reason}"))
            }
            (Some(reason), _) => self.ready.not_ready(format!("short of space: {reason}")),
            (None, _) => self.ready.ok(),
        }
    }
}

/// Compacts the database while the node is short of space, because RocksDB ignores what it considers small
/// amounts of garbage. Not used on large disks, where a step may need 1 GiB: after a step fails for lack of
/// space, RocksDB stops compacting until that much is free.
#[derive(Default)]
struct Compactor {
    /// The running compaction, which returns the earliest start of the next one.
    running: Option<JoinHandle<Instant>>,
    /// The earliest start of the next compaction.
    due: Option<Instant>,
}

impl Compactor {
    /// Starts a compaction unless one is running or the pause after the last one has not elapsed.
    async fn tick(&mut self, free_space: &Arc<FreeSpace>, state: &Region) {
        if self.running.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        if let Some(task) = self.running.take() {
            self.due = Some(task.await.unwrap_or_else(|_join_error| Instant::now() + COMPACTION_PAUSE_MIN));
        }
        if self.due.is_some_and(|due| Instant::now() < due) {
            return;
        }
        let free_space = Arc::clone(free_space);
        let state = state.clone();
        self.running = Some(spawn_blocking(move || {
            let start = Instant::now();
            match free_space.compact(&state) {
                Ok(true) => tracing::info!("short of space: compacted the database"),
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "compaction failed; retrying later"),
            }
            next_compaction_at(start, Instant::now())
        }));
    }
}

/// Returns the earliest start of the next compaction after one that ran from `start` to `end`.
fn next_compaction_at(start: Instant, end: Instant) -> Instant {
    let duration = end.saturating_duration_since(start);
    end + duration.saturating_mul(COMPACTION_PAUSE_FACTOR).max(COMPACTION_PAUSE_MIN)
}

/// Tracks attempts to transfer leadership to a node with free space.
#[derive(Default)]
struct LeaderTransfer {
    polls: u32,
}

impl LeaderTransfer {
    fn reset(&mut self) -> Option<SpaceError> {
        self.polls = 0;
        None
    }

    /// Attempts the transfer on the first poll and periodically afterwards. Returns the error that writes get
    /// in the meantime.
    async fn tick(&mut self, group: &Group, to: u64, reason: String) -> Option<SpaceError> {
        let due = self.polls.is_multiple_of(POLLS_PER_TRANSFER_ATTEMPT);
        self.polls = self.polls.saturating_add(1);
        if due && let Err(error) = group.transfer_leader(Some(to)).await {
            tracing::warn!(to, %error, "short of space, but the leadership transfer failed");
        }
        Some(match self.polls > POLLS_PER_TRANSFER_ATTEMPT * TRANSFER_ATTEMPTS_MAX {
            true => SpaceError::NoRoom(reason),
            false => SpaceError::HandingOver,
        })
    }
}

/// Displays a byte count in MiB.
#[derive(Debug, Clone, Copy)]
pub struct Mib(pub u64);

impl fmt::Display for Mib {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.0 >> 20)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_from_shortage_needs_25_percent_more() {
        let disk = Disk::new(PathBuf::from("/"), 1_000);
        assert!(!disk.is_short(1_000, false) && disk.is_short(999, false));
        assert!(disk.is_short(1_249, true) && !disk.is_short(1_250, true));
        assert!(!Disk::new(PathBuf::from("/"), 0).is_short(0, true), "0 keeps no reserve");
    }

    #[test]
    fn compaction_uses_at_most_a_quarter_of_the_time() {
        let start = Instant::now();
        let pause_after =
            |duration| next_compaction_at(start, start + duration).duration_since(start + duration);
        assert_eq!(pause_after(Duration::from_millis(20)), COMPACTION_PAUSE_MIN);
        assert_eq!(pause_after(Duration::from_secs(20)), Duration::from_secs(60));
    }
}
