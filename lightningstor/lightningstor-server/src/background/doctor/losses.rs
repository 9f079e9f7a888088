//! Reports objects that cannot be read, without waiting for an operator to run a check.
//!
//! The leader checks after the disks or their placement change, and any process after one of its reads
//! fails. No data is read: a shard counts if it is present and not known to be damaged. The check repeats
//! until no object is lost.
//!
//! The leader stores its result, for the storage status and the removal of disks.

use std::time::Duration;

use lightningstor_extents::DiskId;
use metadata_store::StoreError;
use photon_dial::next_tick;
use photon_runtime::{errors::chain, health::Condition};
use tokio::{sync::watch, time::Instant};

use super::{Doctor, inspection::Inspection, inventory::Inventory, names::resolve_names, probe::Probe};
use crate::{
    background::throttle::Throttle,
    metadata::{keys, records::LossesRecord},
    storage::blocks::{Block, Blocks},
};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often the leader checks without a cause.
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// A check is followed by a pause of this many times its duration. If it found losses, a disk that returns
/// ends the pause.
const PAUSE_FACTOR: u32 = 10;
pub(crate) const LOSSES_FIX: &str = "list them with `photon storage doctor`; bring back their disks, delete them, or run: \
                   photon restore BACKUP --bucket NAME";

impl Doctor {
    /// Returns, for each block, whether too few of its shards exist or, with `verifies`, are intact.
    pub(crate) async fn find_lost(&self, blocks: &[Block], verifies: bool) -> Vec<bool> {
        let shards: Vec<_> = blocks.iter().map(|block| block.shard(0)).collect();
        let mut probe = Probe::new(self.disks.clone(), verifies.then(|| Throttle::new(u64::MAX)));
        probe.find(&shards).await.iter().map(|health| health.is_lost).collect()
    }

    /// Keeps `notice` up to date. Never returns.
    pub(crate) async fn report_losses(
        self,
        blocks: Blocks,
        leadership: watch::Receiver<bool>,
        notice: Condition,
    ) {
        let mut checked_disks = Vec::new();
        let mut checked_version = None;
        let mut checked_at = Instant::now();
        let mut paused_until = checked_at;
        let mut is_pending = false;
        let mut published = LossesRecord::default();
        loop {
            next_tick(POLL_INTERVAL).await;
            let view = self.disks.cluster().view();
            let has_no_disks = self.disks.cluster().has_no_disks();
            if view.disks.is_empty() && !has_no_disks {
                continue;
            }
            let is_responsive = |disk: &_| !self.disks.is_unresponsive(*disk);
            let disks: Vec<_> = view.readable_disks().filter(is_responsive).collect();
            // A cluster without disks has no leader, so every process checks.
            let is_leader = *leadership.borrow() || has_no_disks;
            let stored: LossesRecord = self.disks.cluster().cached(keys::LOSSES).unwrap_or_default();
            if is_leader {
                self.forget_returned_disks(&stored, &disks).await;
            }
            let may_have_recovered = is_pending && disks.iter().any(|disk| !checked_disks.contains(disk));
            if Instant::now() < paused_until && !may_have_recovered {
                continue;
            }
            let has_changed = disks != checked_disks || Some(view.placement_version) != checked_version;
            let is_due = has_changed || stored != published || checked_at.elapsed() > CHECK_INTERVAL;
            is_pending |= blocks.take_failed_read() || is_due && is_leader;
            if !is_pending {
                continue;
            }
            let absent = view.ids.iter().filter(|disk| !disks.contains(disk));
            let absent_disks = absent.map(ToString::to_string).collect();
            checked_disks = disks;
            checked_version = Some(view.placement_version);
            checked_at = Instant::now();
            let losses = match Box::pin(self.find_losses()).await {
                Ok(losses) => LossesRecord { absent_disks, ..losses },
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "could not check for lost objects");
                    continue;
                }
            };
            match losses.problem() {
                Some(problem) => notice.warn(problem, LOSSES_FIX),
                None => {
                    notice.ok();
                    is_pending = false;
                }
            }
            if is_leader {
                self.publish(&losses).await;
                published = losses;
            }
            let duration = checked_at.elapsed().saturating_sub(self.recheck_delay);
            paused_until = Instant::now() + duration * PAUSE_FACTOR;
        }
    }

    /// A disk that has returned may get the only copy of new objects, before the next check ends.
    async fn forget_returned_disks(&self, stored: &LossesRecord, responding: &[DiskId]) {
        let mut losses = stored.clone();
        losses.absent_disks.retain(|absent| responding.iter().all(|disk| disk.to_string() != *absent));
        if losses != *stored {
            self.publish(&losses).await;
        }
    }

    /// A failure leads to another check, because the stored result then differs.
    async fn publish(&self, losses: &LossesRecord) {
        let cluster = self.disks.cluster();
        let result = match cluster.get::<LossesRecord>(keys::LOSSES).await {
            Ok((stored, _)) if stored.clone().unwrap_or_default() == *losses => return,
            Ok((_, version)) if *losses == LossesRecord::default() => {
                cluster.delete(keys::LOSSES, version).await
            }
            Ok((_, version)) => cluster.put(keys::LOSSES, version, losses).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::debug!(error = %chain(&error), "could not store the lost objects");
        }
    }

    async fn find_losses(&self) -> Result<LossesRecord, StoreError> {
        let mut probe = Probe::new(self.disks.clone(), None);
        probe.load_known_damage().await;
        let progress = watch::Sender::default();
        let mut inspection = Inspection::new(self.store.clone(), probe, self.recheck_delay, progress);
        let mut empty_batch = Inventory::new(&self.disks).next(0).await;
        self.mark_references(&mut empty_batch, Some(&mut inspection)).await?;
        let names = resolve_names(&self.store, &inspection.lost).await?;
        Ok(LossesRecord {
            objects: inspection.unreadable,
            bytes: inspection.unreadable_bytes,
            buckets: names.into_iter().map(|object| object.bucket).collect(),
            ..LossesRecord::default()
        })
    }
}

impl LossesRecord {
    pub(crate) fn problem(&self) -> Option<String> {
        let bucket = self.buckets.first()?;
        Some(match self.objects {
            1 => format!("1 object in bucket {bucket} cannot be read"),
            count => format!("{count} objects cannot be read, the first in bucket {bucket}"),
        })
    }
}
