//! Brings each block to the disks and the code that the placement model gives it.
//!
//! One process repairs each group. It compares the disks' totals, and lists only the groups that are
//! unsettled. This one mechanism covers new disks, lost disks, missed writes and conversions, and has no
//! queue that a restart could lose. Two processes may repair the same group at no risk to the data.

mod pass;
mod scrub;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    future::{join, join_all},
    stream::FuturesUnordered,
};
use lightningstor_extents::DiskId;
use metadata_store::StoreError;
use parking_lot::Mutex;
use photon_runtime::errors::chain;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use self::pass::{Outcome, Pass};
pub(crate) use self::scrub::scrub;
use crate::{
    background::throttle::Throttle,
    storage::{
        blocks::{BlockError, Blocks},
        cluster::View,
        disks::{DiskError, LocalDisk},
        placement::GROUPS,
        shards::ShardId,
        survey::Survey,
    },
};

/// How often a process checks its groups without a cause, as a safety net.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A pass that changes nothing is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(60);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The repair task of a process.
#[derive(Debug)]
pub(crate) struct Repair {
    blocks: Blocks,
    bytes_per_s: u64,
    /// The rate limit for each receiving process, by its address.
    throttles: Mutex<BTreeMap<String, Arc<Throttle>>>,
}

/// An error that leaves a repair incomplete.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("could not list the blocks of a disk")]
    Listing(#[source] DiskError),
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error("reading a block timed out")]
    ReadTimeout,
    #[error("could not update disk {0}")]
    Disk(DiskId, #[source] DiskError),
    #[error("disk {0} keeps blocks whose replacements could not be verified")]
    Unverified(DiskId),
    #[error("could not update the placement")]
    Store(#[from] StoreError),
}

impl Repair {
    pub(crate) fn new(blocks: Blocks, bytes_per_s: u64) -> Self {
        Self { blocks, bytes_per_s, throttles: Mutex::default() }
    }

    pub(crate) async fn run(self, stop: CancellationToken) {
        let damage = join_all(self.blocks.disks().local().iter().map(|disk| self.repair_damage(disk)));
        stop.run_until_cancelled(join(Box::pin(self.repair_groups()), damage)).await;
    }

    async fn repair_groups(&self) {
        let disks = self.blocks.disks();
        let mut views = disks.cluster().views();
        // The fingerprints of the groups in which the last listing found nothing to do.
        let mut idle = BTreeMap::new();
        let mut has_started = false;
        loop {
            views.mark_unchanged();
            let survey = Survey::take(&self.blocks).await;
            if !has_started && !survey.view.ids.is_empty() {
                has_started = true;
                prompt_coordinators(&self.blocks, &survey).await;
            }
            // Without a leader of this release, no process would notice that a disk is back.
            let is_upgrading =
                survey.view.scheme.is_none() && survey.model.disks.iter().any(|disk| !disk.responds());
            let started_at = Instant::now();
            let outcome = Pass::new(self, survey).run(&mut idle).await;
            let delay = match outcome {
                Outcome::Stale => continue,
                Outcome::Settled if !is_upgrading => IDLE_INTERVAL,
                _ => RETRY_DELAY,
            };
            let wasted = if outcome == Outcome::Progressed { Duration::ZERO } else { started_at.elapsed() };
            let pause_end = Instant::now() + (wasted * PAUSE_FACTOR).min(PAUSE_MAX);
            let mut prompts: FuturesUnordered<_> =
                disks.local().iter().map(|disk| disk.repair_queue().prompted()).collect();
            let is_due = async {
                tokio::select! {
                    Some(()) = prompts.next() => {}
                    () = sleep(delay) => {}
                }
                sleep_until(pause_end).await;
            };
            tokio::select! {
                Ok(()) = views.changed() => {}
                () = is_due => {}
            }
        }
    }

    /// Waits until a disk's process may receive `bytes`. The other processes share its rate.
    async fn throttle(&self, view: &View, disk: usize, bytes: usize) {
        let senders = if self.blocks.disks().is_local(view.ids[disk]) { 1 } else { view.nodes().max(2) - 1 };
        let new_throttle = || Arc::new(Throttle::new(self.bytes_per_s));
        let address = view.address_of(disk).to_owned();
        let throttle = Arc::clone(self.throttles.lock().entry(address).or_insert_with(new_throttle));
        throttle.take(bytes * senders).await;
    }

    /// Replaces the blocks of a local disk that fail their checksums.
    async fn repair_damage(&self, disk: &LocalDisk) {
        loop {
            let mut first_error = None;
            for block in disk.repair_queue().next_damaged().await {
                if let Some(shard) = ShardId::from_block_id(block)
                    && disk.failure().is_none()
                    && disk.has(block)
                    && let Err(error) = self.replace_shard(disk, shard).await
                {
                    disk.repair_queue().add_damaged(block);
                    first_error.get_or_insert(error);
                }
            }
            if let Some(error) = first_error {
                tracing::info!(disk = %disk.id(), error = %chain(&error), "damaged blocks remain; retrying");
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn replace_shard(&self, disk: &LocalDisk, shard: ShardId) -> Result<(), RepairError> {
        let view = self.blocks.disks().cluster().view();
        let target = shard.piece(view.index_of(disk.id()).ok_or(BlockError::NoDisks)?);
        let mut pieces = self.blocks.search(&view, shard, SEARCH_TIMEOUT).await;
        pieces.retain(|piece| *piece != target);
        let data = match self.blocks.derive(&view, shard, &pieces, &[target]).await {
            Ok(mut shards) => shards.swap_remove(0),
            // If all disks respond, retrying cannot help.
            Err(error) if self.blocks.all_disks_respond() => {
                disk.counts().unrepairable.inc();
                self.blocks.record_failed_read();
                tracing::warn!(error = %chain(&error), "a block cannot be restored");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        self.throttle(&view, target.disk, data.len()).await;
        match self.blocks.disks().write(disk.id(), shard.on_disk(), data, true).await {
            Ok(()) | Err(DiskError::Deleted) => Ok(()),
            Err(error) => Err(RepairError::Disk(disk.id(), error)),
        }
    }
}

/// Prompts the processes that repair unsettled groups. Returns whether there are any.
pub(crate) async fn prompt_coordinators(blocks: &Blocks, Survey { view, model, .. }: &Survey) -> bool {
    let mut groups_by_disk = BTreeMap::<usize, Vec<usize>>::new();
    for group in 0..GROUPS {
        if (model.is_filling(group) || model.is_unsettled(group))
            && let Some(disk) = model.coordinator(group)
        {
            groups_by_disk.entry(disk).or_default().push(group);
        }
    }
    let prompts =
        groups_by_disk.iter().map(|(disk, groups)| blocks.disks().request_repair(view.ids[*disk], groups));
    // The leader repeats a lost prompt for as long as the group is unsettled.
    drop(tokio::time::timeout(RETRY_DELAY, join_all(prompts)).await);
    !groups_by_disk.is_empty()
}

#[cfg(test)]
mod tests;
