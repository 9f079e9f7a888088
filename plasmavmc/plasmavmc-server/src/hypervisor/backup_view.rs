//! A point-in-time view of a running guest's disks, from which a backup reads.
//!
//! ```text
//! guest → top node → [quorum →] filter → local file, with one dirty bitmap per backup
//!                                 ↑    ↘ scratch file
//!                             view → job → target → this process
//! ```
//!
//! A copy-before-write filter saves old data to an unnamed scratch file before the guest overwrites it. If
//! that fails, the view breaks and the guest's write succeeds. A guest has at most one view. QEMU cannot
//! resize or snapshot a disk under the filter, so those operations close the view.

mod job;
mod receiver;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use serde_json::json;
use uuid::Uuid;

use super::{
    commands::{AddNode, QueryBlockNodes},
    error::HypervisorError,
    files,
    guest::Guest,
    guest_dir::{read_json, write_json},
    guest_spec::Disk,
    monitor::Monitor,
    qemu_json::BlockRole,
    qmp::{BlockdevDel, RemoveFd},
};
use crate::images::files::run_blocking;

/// The file in the guest's directory with the ID of the backup that opened the latest view.
const OWNER_FILE: &str = "backup.json";
const BITMAP_PREFIX: &str = "backup/";
/// One bit per chunk of a backup.
const BITMAP_GRANULARITY: u32 = 1 << 20;
/// A disk keeps this many bitmaps for other targets than the current one. Each target has up to two.
const OTHER_BITMAPS_MAX: usize = 6;

/// The backups that an instance has at one target.
#[derive(Debug, Clone)]
pub(crate) struct BackupSeries {
    pub(crate) target: String,
    pub(crate) backups: BTreeSet<Uuid>,
    pub(crate) is_cloud_upgraded: bool,
}

/// A handle to a view. Dropping it does not close the view.
#[derive(Debug, Clone)]
pub(crate) struct BackupView {
    guest: Guest,
    id: Uuid,
    target: String,
    bases: BTreeMap<Uuid, Uuid>,
    is_ordered: bool,
}

/// The block nodes of one disk's view.
#[derive(Debug, Clone, Copy)]
pub(super) enum ViewNode {
    Filter,
    Scratch,
    View,
    Target,
}

impl ViewNode {
    pub(super) fn name(self, disk: Uuid) -> String {
        let letter = match self {
            Self::Filter => "c",
            Self::Scratch => "t",
            Self::View => "s",
            Self::Target => "u",
        };
        let mut name = BlockRole::Local.name(disk);
        name.replace_range(..1, letter);
        name
    }
}

impl BackupView {
    /// Makes reads send their chunks in ascending order.
    pub(crate) fn in_order(self) -> Self {
        Self { is_ordered: true, ..self }
    }

    /// Returns the newest backup since which all changes to a disk are known.
    pub(crate) fn base(&self, disk: Uuid) -> Option<Uuid> {
        self.bases.get(&disk).copied()
    }
}

impl Guest {
    /// Opens a view of all writable disks for the backup `id`, and tracks changes from then on. After a
    /// failure, [`Self::delete_snapshot`] removes the partial view.
    pub(crate) async fn open_backup_view(
        &self,
        id: Uuid,
        series: &BackupSeries,
    ) -> Result<BackupView, HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        self.close_backup_view().await?;
        write_json(&self.dir().file(OWNER_FILE), &id)?;
        let mut bases = BTreeMap::new();
        let mut disks = Vec::new();
        for disk in &self.spec().disks {
            if !disk.is_writable_volume() {
                continue;
            }
            monitor.add_scratch_file(disk).await?;
            // The bitmap starts before the view does, so it misses no write.
            let base = monitor.rotate_bitmaps(disk.id, id, series).await?;
            bases.extend(base.map(|base| (disk.id, base)));
            disks.push(disk.id);
        }
        // One pause gives all disks the same point in time. It also takes them off their I/O thread: QEMU 7.2
        // aborts if a node is added on top of one in that thread.
        let insert = async {
            for disk in &disks {
                monitor.insert_view(*disk).await?;
            }
            Ok(())
        };
        monitor.while_paused(insert).await?;
        Ok(BackupView { guest: self.clone(), id, target: series.target.clone(), bases, is_ordered: false })
    }

    /// Returns the backup that opened the latest view.
    pub(super) fn backup_view_owner(&self) -> io::Result<Option<Uuid>> {
        read_json(&self.dir().file(OWNER_FILE))
    }

    /// Removes any view, even a partial one. The caller must hold the device lock.
    pub(super) async fn close_backup_view(&self) -> Result<(), HypervisorError> {
        let disks: Vec<Uuid> = self.spec().disks.iter().map(|disk| disk.id).collect();
        self.monitor().close_views(&disks).await
    }
}

impl Monitor {
    /// Removes the views of those disks that have one.
    pub(super) async fn close_views(&self, disks: &[Uuid]) -> Result<(), HypervisorError> {
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        let exists = |name: String| nodes.iter().any(|node| node.name == name);
        let mut disks = disks.to_vec();
        disks.retain(|disk| exists(ViewNode::Scratch.name(*disk)));
        if disks.is_empty() {
            return Ok(());
        }
        for disk in &disks {
            self.remove_backup_job(*disk).await?;
            self.delete_view_node(*disk, ViewNode::View).await?;
        }
        let bypass_filters = async {
            for disk in &disks {
                self.set_local_child(*disk, &BlockRole::Local.name(*disk)).await?;
            }
            Ok(())
        };
        self.while_paused(bypass_filters).await?;
        for disk in disks {
            self.delete_view_node(disk, ViewNode::Filter).await?;
            self.delete_view_node(disk, ViewNode::Scratch).await?;
        }
        Ok(())
    }

    async fn delete_view_node(&self, disk: Uuid, node: ViewNode) -> Result<(), HypervisorError> {
        let node_name = node.name(disk);
        if self.execute(QueryBlockNodes::all()).await?.iter().any(|node| node.name == node_name) {
            self.execute(BlockdevDel { node_name }).await?;
        }
        Ok(())
    }

    async fn while_paused(
        &self,
        work: impl Future<Output = Result<(), HypervisorError>>,
    ) -> Result<(), HypervisorError> {
        let was_running = self.pause_if_running().await?;
        let result = work.await;
        self.resume_if(was_running).await?;
        result
    }

    async fn add_scratch_file(&self, disk: &Disk) -> Result<(), HypervisorError> {
        let local = BlockRole::Local.name(disk.id);
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        let size_bytes = nodes.iter().find(|node| node.name == local).map_or(0, |node| node.bytes());
        let volume = disk.clone();
        let (file, is_direct) = run_blocking(move || create_scratch_file(volume, size_bytes)).await?;
        let fdset_id = self.add_fd(file).await?;
        let scratch = json!({
            "driver": "file",
            "node-name": ViewNode::Scratch.name(disk.id),
            "filename": format!("/dev/fdset/{fdset_id}"),
            "locking": "off",
            "cache": { "direct": is_direct, "no-flush": true },
        });
        let added = self.execute(AddNode(scratch)).await;
        self.execute(RemoveFd { fdset_id }).await?;
        added.map(drop)
    }

    /// Routes a disk's writes through a new filter, and adds its view. The guest must be paused.
    async fn insert_view(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let filter_name = ViewNode::Filter.name(disk);
        let filter = json!({
            "driver": "copy-before-write",
            "node-name": filter_name,
            "file": BlockRole::Local.name(disk),
            "target": ViewNode::Scratch.name(disk),
            "discard": "unmap",
            "on-cbw-error": "break-snapshot",
        });
        self.execute(AddNode(filter)).await?;
        self.set_local_child(disk, &filter_name).await?;
        let view = json!({
            "driver": "snapshot-access",
            "node-name": ViewNode::View.name(disk),
            "file": filter_name,
            "read-only": true,
        });
        self.execute(AddNode(view)).await.map(drop)
    }

    /// Starts the bitmap of the backup `id`, removes obsolete ones, and returns the disk's base. The base's
    /// bitmap is never cleared, so it stays valid if this backup fails.
    async fn rotate_bitmaps(
        &self,
        disk: Uuid,
        id: Uuid,
        series: &BackupSeries,
    ) -> Result<Option<Uuid>, HypervisorError> {
        let is_persistent = self.may_save_bitmaps(disk, series.is_cloud_upgraded).await?;
        let mut bitmaps = self.bitmaps(disk).await?;
        // Newest first, because IDs start with their creation time.
        bitmaps.sort_by(|left, right| right.name.cmp(&left.name));
        let mut base = None;
        let mut other_count = 0;
        for bitmap in bitmaps {
            let Some((backup, target)) = parse_bitmap_name(&bitmap.name) else { continue };
            if target != series.target && other_count < OTHER_BITMAPS_MAX {
                other_count += 1;
            } else if target == series.target
                && base.is_none()
                && bitmap.is_trusted
                && series.backups.contains(&backup)
            {
                base = Some(backup);
            } else {
                self.remove_bitmap(disk, &bitmap.name).await?;
            }
        }
        self.add_bitmap(disk, &bitmap_name(id, &series.target), BITMAP_GRANULARITY, is_persistent).await?;
        Ok(base)
    }
}

fn bitmap_name(backup: Uuid, target: &str) -> String {
    format!("{BITMAP_PREFIX}{backup}/{target}")
}

fn parse_bitmap_name(name: &str) -> Option<(Uuid, &str)> {
    let (backup, target) = name.strip_prefix(BITMAP_PREFIX)?.split_once('/')?;
    Some((backup.parse().ok()?, target))
}

/// Creates an unnamed sparse file in a disk's storage pool. Also returns whether it bypasses the page cache.
fn create_scratch_file(disk: Disk, size_bytes: u64) -> io::Result<(OwnedFd, bool)> {
    let mut dir = fs::canonicalize(&disk.path)?;
    dir.pop();
    let file = tempfile::tempfile_in(dir)?;
    file.set_len(size_bytes)?;
    let scratch = Disk { path: format!("/proc/self/fd/{}", file.as_raw_fd()).into(), ..disk };
    let is_direct = files::has_direct_io(&scratch.path);
    Ok((files::volume(&scratch, is_direct).map_err(io::Error::other)?, is_direct))
}
