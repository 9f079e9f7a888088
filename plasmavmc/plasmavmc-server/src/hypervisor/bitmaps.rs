//! Dirty bitmaps, which record the blocks of a disk that a guest changes. Replicas and backups use them.
//!
//! Bitmaps belong to the node of the local file, so they see every write, whatever the nodes above it. QEMU
//! saves a persistent bitmap in that file when it exits cleanly, and continues it at the next start. After a
//! crash, the bitmap is missing or untrusted, and its user must read the whole disk.
//!
//! Version 0.2 cannot roll back a file that has bitmaps, so none are saved while a downgrade is allowed.

use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use super::{error::HypervisorError, guest::Guest, monitor::Monitor, qemu_json::BlockRole};

/// A named dirty bitmap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bitmap {
    pub(super) name: String,
    /// Whether QEMU has recorded every write since the bitmap was created.
    pub(super) is_trusted: bool,
    is_persistent: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct NodeInfo {
    node_name: String,
    dirty_bitmaps: Vec<BitmapInfo>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BitmapInfo {
    /// `None` for QEMU's internal bitmaps.
    name: Option<String>,
    recording: bool,
    inconsistent: bool,
    persistent: bool,
}

impl Guest {
    /// Removes a disk's bitmaps. QEMU refuses to resize a disk that has an untrusted one.
    pub(crate) async fn remove_bitmaps(
        &self,
        disk: Uuid,
        only_untrusted: bool,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        for bitmap in self.monitor().bitmaps(disk).await? {
            if !(only_untrusted && bitmap.is_trusted) {
                self.monitor().remove_bitmap(disk, &bitmap.name).await?;
            }
        }
        Ok(())
    }
}

impl Monitor {
    pub(super) async fn bitmaps(&self, disk: Uuid) -> Result<Vec<Bitmap>, HypervisorError> {
        let reply = self.call("query-named-block-nodes", json!({ "flat": true })).await?;
        let nodes: Vec<NodeInfo> = serde_json::from_value(reply)?;
        let local_name = BlockRole::Local.name(disk);
        let local = nodes.into_iter().find(|node| node.node_name == local_name).unwrap_or_default();
        let convert = |info: BitmapInfo| {
            // Temporary bitmaps may be disabled on purpose.
            let has_gaps = info.inconsistent || (info.persistent && !info.recording);
            Some(Bitmap { name: info.name?, is_trusted: !has_gaps, is_persistent: info.persistent })
        };
        Ok(local.dirty_bitmaps.into_iter().filter_map(convert).collect())
    }

    /// Returns whether a disk's new bitmaps may be saved. A saved one proves the upgrade to a process that
    /// has restarted and not yet reached all nodes.
    pub(super) async fn may_save_bitmaps(
        &self,
        disk: Uuid,
        is_cloud_upgraded: bool,
    ) -> Result<bool, HypervisorError> {
        Ok(is_cloud_upgraded || self.bitmaps(disk).await?.iter().any(|bitmap| bitmap.is_persistent))
    }

    /// Adds an empty bitmap with one bit per `granularity` bytes.
    pub(super) async fn add_bitmap(
        &self,
        disk: Uuid,
        name: &str,
        granularity: u32,
        is_persistent: bool,
    ) -> Result<(), HypervisorError> {
        let arguments = json!({
            "node": BlockRole::Local.name(disk),
            "name": name,
            "granularity": granularity,
            "persistent": is_persistent,
        });
        self.call("block-dirty-bitmap-add", arguments).await.map(drop)
    }

    pub(super) async fn remove_bitmap(&self, disk: Uuid, name: &str) -> Result<(), HypervisorError> {
        let arguments = json!({ "node": BlockRole::Local.name(disk), "name": name });
        self.call("block-dirty-bitmap-remove", arguments).await.map(drop)
    }
}
