//! Reports objects that cannot be read, without waiting for an operator to run a check.
//!
//! The leader checks after the disks or their placement change, and any process after one of its reads
//! fails. No data is read: a shard counts if it is present and not known to be damaged. The check repeats
//! until no object is lost.

use std::time::Duration;

use lightningstor_proto::v1::UnreadableObject;
use metadata_store::StoreError;
use photon_dial::next_tick;
use photon_runtime::{errors::chain, health::Condition};
use tokio::{sync::watch, time::Instant};

use super::{Doctor, inspection::Inspection, inventory::Inventory, names::resolve_names, probe::Probe};
use crate::{
    background::throttle::Throttle,
    storage::blocks::{Block, Blocks},
};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often the leader checks without a cause.
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// A check is followed by a pause of this many times its duration. If it found losses, a disk that returns
/// ends the pause.
const PAUSE_FACTOR: u32 = 10;
const FIX: &str = "list them with `photon storage doctor`; bring back their disks, delete them, or run: \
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
        loop {
            next_tick(POLL_INTERVAL).await;
            let view = self.disks.cluster().view();
            if view.disks.is_empty() {
                continue;
            }
            let is_responsive = |disk: &_| !self.disks.is_unresponsive(*disk);
            let disks: Vec<_> = view.readable_disks().filter(is_responsive).collect();
            let may_have_recovered = is_pending && disks.iter().any(|disk| !checked_disks.contains(disk));
            if Instant::now() < paused_until && !may_have_recovered {
                continue;
            }
            let has_changed = disks != checked_disks || Some(view.placement_version) != checked_version;
            let is_due = has_changed || checked_at.elapsed() > CHECK_INTERVAL;
            is_pending |= blocks.take_failed_read() || is_due && *leadership.borrow();
            if !is_pending {
                continue;
            }
            checked_disks = disks;
            checked_version = Some(view.placement_version);
            checked_at = Instant::now();
            match Box::pin(self.describe_losses()).await {
                Ok(Some(problem)) => notice.warn(problem, FIX),
                Ok(None) => {
                    notice.ok();
                    is_pending = false;
                }
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "could not check for lost objects");
                    continue;
                }
            }
            let duration = checked_at.elapsed().saturating_sub(self.recheck_delay);
            paused_until = Instant::now() + duration * PAUSE_FACTOR;
        }
    }

    async fn describe_losses(&self) -> Result<Option<String>, StoreError> {
        let mut probe = Probe::new(self.disks.clone(), None);
        probe.load_known_damage().await;
        let progress = watch::Sender::default();
        let mut inspection = Inspection::new(self.store.clone(), probe, self.recheck_delay, progress);
        let mut empty_batch = Inventory::new(&self.disks).next(0).await;
        self.mark_references(&mut empty_batch, Some(&mut inspection)).await?;
        let names = resolve_names(&self.store, &inspection.lost).await?;
        let Some(UnreadableObject { bucket, .. }) = names.first() else { return Ok(None) };
        Ok(Some(match inspection.unreadable {
            1 => format!("1 object in bucket {bucket} cannot be read"),
            count => format!("{count} objects cannot be read, the first in bucket {bucket}"),
        }))
    }
}
