//! Internal qcow2 snapshots of all disks of a running guest.

use uuid::Uuid;

use super::{
    commands::QueryBlockNodes,
    error::HypervisorError,
    guest::Guest,
    guest_spec::Disk,
    qemu_json,
    qmp::{BlockdevSnapshotDeleteInternalSync, Transaction, TransactionAction},
};

impl Guest {
    /// Snapshots all writable disks atomically.
    pub(crate) async fn snapshot(&self, name: Uuid) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        self.close_backup_view().await?;
        let snapshot_action =
            |device| TransactionAction::BlockdevSnapshotInternalSync { device, name: name.to_string() };
        let actions = self.writable_nodes().map(snapshot_action).collect();
        let suspended = self.suspend_mirrors().await?;
        let result = self.monitor().execute(Transaction { actions }).await;
        self.restore_mirrors(suspended).await?;
        result.map(drop)
    }

    /// Deletes a snapshot from all disks that have it, or closes the backup view of that name.
    pub(crate) async fn delete_snapshot(&self, name: Uuid) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let nodes = self.monitor().execute(QueryBlockNodes::all()).await?;
        let exists = nodes.iter().any(|node| node.has_snapshot(&name.to_string()));
        if exists || self.backup_view_owner()? == Some(name) {
            self.close_backup_view().await?;
        }
        if !exists {
            return Ok(());
        }
        let suspended = self.suspend_mirrors().await?;
        let result = self.delete_from_disks(&name.to_string()).await;
        self.restore_mirrors(suspended).await?;
        result
    }

    async fn delete_from_disks(&self, name: &str) -> Result<(), HypervisorError> {
        let nodes = self.monitor().execute(QueryBlockNodes::all()).await?;
        for device in self.writable_nodes() {
            if nodes.iter().any(|node| node.name == device && node.has_snapshot(name)) {
                let name = name.to_owned();
                self.monitor().execute(BlockdevSnapshotDeleteInternalSync { device, name }).await?;
            }
        }
        Ok(())
    }

    /// Returns the block node names of the writable disks.
    fn writable_nodes(&self) -> impl Iterator<Item = String> {
        let is_writable = |disk: &&Disk| !disk.is_read_only;
        self.spec().disks.iter().filter(is_writable).map(|disk| qemu_json::node_name(disk.id))
    }
}
