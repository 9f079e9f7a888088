//! Incremental synchronization of a replica.
//!
//! A *sync ID* is stored beside a replica's file, and names a bitmap of the disk. That file differs from the
//! disk only in the bitmap's blocks, even after its node loses power: a block leaves the bitmap only when the
//! replica has flushed it. Each completed synchronization gets a new ID, so an outdated copy of either file
//! does not match the other.
//!
//! QEMU's mirror job accepts no bitmap. A catch-up therefore attaches the replica at once, and sends the
//! bitmap's blocks with a backup job, over a second connection. That job copies a block before it lets a write
//! to it pass, so old data never overwrites new data, and one pass suffices however fast the guest writes.

use serde_json::json;
use uuid::Uuid;

use super::{
    commands::Reopen,
    error::HypervisorError,
    guest::Guest,
    monitor::Monitor,
    qemu_json::{self, BlockRole},
    qmp::{BlockdevDel, QueryStatus},
};

/// The smallest unit that a backup job copies.
const BLOCK_BYTES: u32 = 64 << 10;
const BITMAP_PREFIX: &str = "replica-";
/// The bitmap of the writes since a checkpoint began.
const RECENT: &str = "recent";
/// A catch-up's own copy of the bitmap, on the quorum node.
const MISSING: &str = "missing";
/// Each request holds up to 1 MiB of QEMU's memory, and a guest's write may wait behind all of them.
const REQUESTS_MAX: u32 = 8;
/// A disk has a second ID while its replica's node has not confirmed the new one.
pub(crate) const SYNC_IDS_MAX: usize = 2;

impl Guest {
    /// Returns the IDs of the replica states that can be brought up to date incrementally.
    pub(crate) async fn sync_ids(&self, disk: Uuid) -> Result<Vec<Uuid>, HypervisorError> {
        self.monitor().sync_ids(disk).await
    }

    /// Flushes an active replica, and returns an ID for its node to store.
    pub(crate) async fn new_sync_id(
        &self,
        disk: Uuid,
        is_cloud_upgraded: bool,
    ) -> Result<Uuid, HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        let ids = monitor.sync_ids(disk).await?;
        let id = match ids.get(SYNC_IDS_MAX - 1) {
            Some(unconfirmed) => *unconfirmed,
            None => {
                let id = Uuid::now_v7();
                let is_persistent = monitor.may_save_bitmaps(disk, is_cloud_upgraded).await?;
                monitor.add_bitmap(disk, &bitmap_name(id), BLOCK_BYTES, is_persistent).await?;
                id
            }
        };
        monitor.flush_replica(disk, BlockRole::Replica).await?;
        Ok(id)
    }

    /// Forgets all sync IDs but the one that the replica has. Call this before a replica is attached, because
    /// checkpoints apply to all IDs.
    pub(crate) async fn retain_sync_id(
        &self,
        disk: Uuid,
        current: Option<Uuid>,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        for id in self.sync_ids(disk).await? {
            if Some(id) != current {
                self.monitor().remove_bitmap(disk, &bitmap_name(id)).await?;
            }
        }
        Ok(())
    }
}

impl Monitor {
    /// Returns a disk's sync IDs, oldest first.
    async fn sync_ids(&self, disk: Uuid) -> Result<Vec<Uuid>, HypervisorError> {
        let bitmaps = self.bitmaps(disk).await?;
        let trusted = bitmaps.iter().filter(|bitmap| bitmap.is_trusted);
        let mut ids: Vec<Uuid> =
            trusted.filter_map(|bitmap| bitmap.name.strip_prefix(BITMAP_PREFIX)?.parse().ok()).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Starts sending the blocks that a replica lacks. The replica must already receive new writes.
    pub(super) async fn start_catch_up_job(&self, disk: Uuid, sync_id: Uuid) -> Result<(), HypervisorError> {
        let quorum = BlockRole::Quorum.name(disk);
        let bitmap = json!({ "node": quorum, "name": MISSING, "granularity": BLOCK_BYTES, "disabled": true });
        self.call("block-dirty-bitmap-add", bitmap).await?;
        let source = json!({ "node": BlockRole::Local.name(disk), "name": bitmap_name(sync_id) });
        let merge = json!({ "node": quorum, "target": MISSING, "bitmaps": [source] });
        self.call("block-dirty-bitmap-merge", merge).await?;
        let job = json!({
            "job-id": qemu_json::job_name(disk),
            "device": quorum,
            "target": BlockRole::CatchUp.name(disk),
            "sync": "bitmap",
            "bitmap": MISSING,
            "bitmap-mode": "never",
            "auto-dismiss": false,
            "x-perf": { "max-workers": REQUESTS_MAX },
        });
        self.call("blockdev-backup", job).await.map(drop)
    }

    /// Ends a catch-up whose job has concluded. On failure, the replica is left in the failed state.
    pub(super) async fn finish_catch_up(&self, disk: Uuid) -> Result<(), HypervisorError> {
        if let Some(reason) = self.dismiss_mirror_job(disk).await? {
            return Err(HypervisorError::Mirror(reason));
        }
        self.flush_replica(disk, BlockRole::CatchUp).await?;
        self.execute(BlockdevDel { node_name: BlockRole::CatchUp.name(disk) }).await.map(drop)
    }

    /// Flushes an active replica, and removes the flushed blocks from its bitmaps. Needs the device lock.
    pub(super) async fn checkpoint(&self, disk: Uuid) -> Result<(), HypervisorError> {
        if self.bitmaps(disk).await?.iter().any(|bitmap| bitmap.name == RECENT) {
            self.remove_bitmap(disk, RECENT).await?;
        }
        let node = BlockRole::Local.name(disk);
        let mut actions = Vec::new();
        for name in self.sync_ids(disk).await?.into_iter().map(bitmap_name) {
            let clear = json!({ "node": node, "name": name });
            let merge = json!({ "node": node, "target": name, "bitmaps": [RECENT] });
            actions.push(json!({ "type": "block-dirty-bitmap-clear", "data": clear }));
            actions.push(json!({ "type": "block-dirty-bitmap-merge", "data": merge }));
        }
        self.add_bitmap(disk, RECENT, BLOCK_BYTES, false).await?;
        self.replica_sockets().limit_drain_to(Some(BlockRole::Replica.name(disk)));
        let flushed = self.flush_replica(disk, BlockRole::Replica).await;
        self.replica_sockets().limit_drain_to(None);
        flushed?;
        // A paused guest may have a write that reached only one of the files.
        if self.execute(QueryStatus {}).await?.running {
            self.call("transaction", json!({ "actions": actions })).await?;
        }
        self.remove_bitmap(disk, RECENT).await
    }

    /// Waits for the requests on one connection to a replica, and makes them durable.
    pub(super) async fn flush_replica(&self, disk: Uuid, role: BlockRole) -> Result<(), HypervisorError> {
        // QMP has no flush command, but reopening a node drains and flushes it.
        let result = self.execute(Reopen::with_options(qemu_json::replica_node(disk, role))).await;
        if matches!(result, Err(HypervisorError::CommandFailed(..))) {
            self.report_failure(role.name(disk));
        }
        result?;
        if self.has_replica_failed(disk) {
            return Err(HypervisorError::Mirror("it has missed a write".to_owned()));
        }
        Ok(())
    }
}

fn bitmap_name(sync_id: Uuid) -> String {
    format!("{BITMAP_PREFIX}{sync_id}")
}
