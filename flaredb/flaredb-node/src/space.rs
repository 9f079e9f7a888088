//! Room on the disk: writes are refused before it is used up, and go on by themselves when there is some again.
//!
//! A node looks at its disk a few times a second. Below `storage.space_low_bytes` it is *short of space*: as a leader
//! it hands over to a voter that is not, and where no quorum has room it refuses what would need some. So in normal
//! operation neither the log nor RocksDB ever meets a full disk. When somebody else fills it, the [`ballast`] gives way,
//! so that what was taken in by then can be written. If even that is used up, the log waits, and no flush is begun,
//! because RocksDB stands still after one that found no room: a write that found the disk full has changed nothing and
//! may be repeated, unlike one whose sync failed. Nothing is acknowledged meanwhile, and reads go on.
//!
//! Who deletes something on a full disk gets the room back: a node that is short of space has the database merge the files that
//! hold it ([`Merging`]), which takes room itself for a moment.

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
use photon_runtime::Condition;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{MissedTickBehavior, interval},
};

pub use self::free_space::{Closed, FreeSpace};
use self::{
    ballast::Ballast,
    decision::{Decision, decide},
};
use crate::metrics::Metrics;

/// How often the disk is looked at.
const EVERY: Duration = Duration::from_millis(200);
/// Looks between two attempts to hand leadership over.
const LOOKS_PER_ATTEMPT: u32 = 10;
/// Attempts after which callers are told that there is no room, instead of to look for another leader.
const ATTEMPTS_MAX: u32 = 3;
/// How long the database's files are left alone after a merge, at least.
const MERGE_REST: Duration = Duration::from_secs(5);
/// The same, in the times that the merge took: each may write all data anew, and on a follower that is short of space, something
/// is deleted all the time.
const RESTS_PER_MERGE: u32 = 3;
/// What a flush needs beside the bytes that it writes, with what others write meanwhile.
const FLUSH_MARGIN_BYTES: u64 = 8 << 20;
/// The ballast takes no more of a disk than one in so many bytes.
const BALLAST_PART: u64 = 6;
/// On smaller disks, files are merged in small steps, and also when the disk is short of space. On larger ones small steps would cost
/// more work than they save room, and a large one could fill the disk; there it is left to RocksDB when files are merged.
const SMALL_BYTES: u64 = 2 << 30;

/// What a look at the disk found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Free {
    /// Bytes that are free for this process.
    pub free_bytes: u64,
    /// Bytes of the whole disk.
    pub total_bytes: u64,
}

/// The disk of a data folder.
#[derive(Debug)]
pub struct Disk {
    folder: PathBuf,
    low_bytes: u64,
}

impl Disk {
    /// The disk that holds `folder`, of which `low_bytes` are to stay free.
    pub fn new(folder: PathBuf, low_bytes: u64) -> Self {
        Self { folder, low_bytes }
    }

    /// Looks how much is free.
    ///
    /// # Errors
    /// When the file system does not say.
    pub fn look(&self) -> io::Result<Free> {
        let found = nix::sys::statvfs::statvfs(&self.folder)?;
        let block_bytes = found.fragment_size();
        let bytes = |blocks: u64| blocks.saturating_mul(block_bytes);
        Ok(Free { free_bytes: bytes(found.blocks_available()), total_bytes: bytes(found.blocks()) })
    }

    /// Where the data is.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Below so many free bytes, nothing new is written.
    pub fn low_bytes(&self) -> u64 {
        self.low_bytes
    }

    /// What is held in reserve: as much as is to stay free, but beside it a small disk must have room for data.
    fn ballast_bytes(&self) -> u64 {
        self.look().map_or(self.low_bytes, |found| self.low_bytes.min(found.total_bytes / BALLAST_PART))
    }

    /// Whether files are to be merged in small steps, which need little room.
    pub(crate) fn is_small(&self) -> bool {
        self.look().is_ok_and(|found| found.total_bytes < SMALL_BYTES)
    }

    /// Whether not even a flush of so many bytes has room. The ballast makes more room than the largest one needs.
    fn is_full(&self, flush_bytes: u64) -> bool {
        let needed = flush_bytes.saturating_add(FLUSH_MARGIN_BYTES).min(self.low_bytes / 2);
        self.look().is_ok_and(|free| free.free_bytes < needed)
    }

    /// Whether the disk is too full. Once it is, a quarter more must be free before it is not any more.
    fn is_short(&self, free_bytes: u64, was_short: bool) -> bool {
        free_bytes < if was_short { self.enough_bytes() } else { self.low_bytes }
    }

    /// So many bytes must be free before a disk that was too full is not any more.
    fn enough_bytes(&self) -> u64 {
        self.low_bytes.saturating_add(self.low_bytes / 4)
    }
}

/// Watches over the room of one node.
pub(crate) struct Watcher {
    /// The node's disk.
    pub(crate) disk: Arc<Disk>,
    /// Where writes find what this found.
    pub(crate) room: Arc<FreeSpace>,
    /// Where the Raft host finds it.
    pub(crate) space: Space,
    /// The region whose writes are let in or not.
    pub(crate) group: Group,
    /// This node's replica of it.
    pub(crate) state: Region,
    /// Where the amounts are shown.
    pub(crate) metrics: Metrics,
    /// Whether the node is ready, as far as its room goes.
    pub(crate) ready: Condition,
}

impl Watcher {
    /// Looks, decides and acts for as long as it is polled.
    pub(crate) async fn watch(self) {
        let mut tick = interval(EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut short, mut handing_over) = (false, HandingOver::default());
        let mut ballast = Ballast::new(&self.disk.folder, self.disk.ballast_bytes());
        let mut merging = Merging::default();
        loop {
            tick.tick().await;
            let held = ballast.is_held();
            ballast = self.weigh(ballast).await;
            // What the ballast has given back is not for new writes.
            short |= held && !ballast.is_held();
            let own = self.look(short);
            short = own.is_some();
            self.space.set_short(short);
            if short && !self.waits() && self.disk.is_small() {
                merging.next(&self.room, &self.state).await;
            }
            self.metrics.short_of_space(short || self.space.log_waits());
            let status = self.group.status();
            let decision = decide(own.as_deref(), status.role == Role::Leader, &status.members);
            self.report(own.as_deref(), &decision);
            let closed = match decision {
                Decision::Open => handing_over.reset(),
                Decision::Refuse(why) => Some(Closed::NoRoom(why)),
                Decision::HandOver { to, why } => handing_over.next(&self.group, to, why).await,
            };
            self.room.close(closed);
        }
    }

    /// Takes the ballast in where there is room for it, and gives it up where there is none.
    async fn weigh(&self, mut ballast: Ballast) -> Ballast {
        let Ok(Free { free_bytes, .. }) = self.disk.look() else { return ballast };
        if ballast.is_held() && (free_bytes < self.disk.low_bytes / 4 || self.waits()) {
            tracing::warn!(free_bytes, "the disk is full; releasing the reserved space");
            if let Err(error) = ballast.release() {
                tracing::warn!(%error, "could not release the reserved space");
            }
            return ballast;
        }
        let wanted = ballast.bytes().saturating_add(self.disk.enough_bytes());
        if ballast.is_held() || ballast.bytes() == 0 || free_bytes < wanted {
            return ballast;
        }
        let (folder, bytes) = (self.disk.folder.clone(), ballast.bytes());
        let taken = spawn_blocking(move || {
            if let Err(error) = ballast.take() {
                tracing::warn!(%error, "could not reserve space");
            }
            ballast
        });
        taken.await.unwrap_or_else(|_ending| Ballast::new(&folder, bytes))
    }

    /// Whether something waits for room already.
    fn waits(&self) -> bool {
        self.space.log_waits() || self.room.state_waits()
    }

    /// Why this node is short of space, if it is.
    fn look(&self, was_short: bool) -> Option<String> {
        if self.space.log_waits() {
            return Some("the disk of the Raft log is full".to_owned());
        }
        if self.room.state_waits() {
            return Some("the disk of the database is full".to_owned());
        }
        match self.disk.look() {
            Ok(free) => {
                self.metrics.disk(free);
                self.disk.is_short(free.free_bytes, was_short).then(|| self.words(free.free_bytes))
            }
            Err(error) => {
                tracing::warn!(folder = %self.disk.folder.display(), %error, "cannot determine the free disk space");
                None
            }
        }
    }

    fn words(&self, free_bytes: u64) -> String {
        let (free, enough) = (Mib(free_bytes), Mib(self.disk.enough_bytes()));
        let folder = self.disk.folder.display();
        format!("{free} are free in {folder}, writes need {enough}: delete something, or enlarge the disk")
    }

    fn report(&self, own: Option<&str>, decision: &Decision) {
        match (own, decision) {
            (_, Decision::Refuse(why)) => {
                self.ready.not_ready(format!("writes are refused, reads continue: {why}"))
            }
            (Some(why), _) => self.ready.not_ready(format!("short of space: {why}")),
            (None, _) => self.ready.ok(),
        }
    }
}

/// Merging of the database's files, while a node is short of space: RocksDB by itself leaves alone what it thinks is little. Not
/// on a large disk, where a step may need 1 GiB of room: after one that found too little, RocksDB merges nothing until there is
/// as much.
#[derive(Default)]
struct Merging {
    /// Says when the next one may begin.
    under_way: Option<JoinHandle<Instant>>,
    /// When that is, after one that has ended.
    due: Option<Instant>,
}

impl Merging {
    /// Merges at once and then now and then, if there is something to merge.
    async fn next(&mut self, room: &Arc<FreeSpace>, state: &Region) {
        if self.under_way.as_ref().is_some_and(|merge| !merge.is_finished()) {
            return;
        }
        if let Some(ended) = self.under_way.take() {
            self.due = Some(ended.await.unwrap_or_else(|_ending| Instant::now() + MERGE_REST));
        }
        if self.due.is_some_and(|due| Instant::now() < due) {
            return;
        }
        let (room, state) = (Arc::clone(room), state.clone());
        self.under_way = Some(spawn_blocking(move || {
            let begun = Instant::now();
            match room.merge(&state) {
                Ok(true) => tracing::info!("short of space: the database has merged its files"),
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "files are merged later"),
            }
            next_merge(begun, Instant::now())
        }));
    }
}

/// When files may be merged again after a merge from `begun` to `ended`.
fn next_merge(begun: Instant, ended: Instant) -> Instant {
    let took = ended.saturating_duration_since(begun);
    ended + took.saturating_mul(RESTS_PER_MERGE).max(MERGE_REST)
}

/// Leadership that is to go to a node with room.
#[derive(Default)]
struct HandingOver {
    looks: u32,
}

impl HandingOver {
    fn reset(&mut self) -> Option<Closed> {
        self.looks = 0;
        None
    }

    /// Tries at once and then now and then; what writers are told meanwhile.
    async fn next(&mut self, group: &Group, to: u64, why: String) -> Option<Closed> {
        let due = self.looks.is_multiple_of(LOOKS_PER_ATTEMPT);
        self.looks = self.looks.saturating_add(1);
        if due && let Err(error) = group.transfer_leader(Some(to)).await {
            tracing::warn!(to, %error, "short of space, but leadership was not handed over");
        }
        Some(match self.looks > LOOKS_PER_ATTEMPT * ATTEMPTS_MAX {
            true => Closed::NoRoom(why),
            false => Closed::HandingOver,
        })
    }
}

/// Bytes for people.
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
    fn disk_that_was_short_needs_a_quarter_more() {
        let disk = Disk::new(PathBuf::from("/"), 1_000);
        assert!(!disk.is_short(1_000, false) && disk.is_short(999, false));
        assert!(disk.is_short(1_249, true) && !disk.is_short(1_250, true));
        assert!(!Disk::new(PathBuf::from("/"), 0).is_short(0, true), "0 keeps no reserve");
    }

    #[test]
    fn merges_take_a_quarter_of_the_time_at_most() {
        let begun = Instant::now();
        let rest = |took| next_merge(begun, begun + took).duration_since(begun + took);
        assert_eq!(rest(Duration::from_millis(20)), MERGE_REST);
        assert_eq!(rest(Duration::from_secs(20)), Duration::from_secs(60));
    }
}
