//! Snapshots: what all disks of a guest were at one moment is kept in their files, while the guest runs on.

use uuid::Uuid;

use super::{
    commands::Nodes,
    error::HypervisorError,
    guest::Guest,
    guest_spec::Disk,
    parts,
    qmp::{BlockdevSnapshotDeleteInternalSync, Transaction, TransactionAction},
};

impl Guest {
    /// Keeps what all disks are that the guest writes, at one moment, or nothing.
    pub(crate) async fn snapshot(&self, name: Uuid) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let keep =
            |device| TransactionAction::BlockdevSnapshotInternalSync { device, name: name.to_string() };
        let actions = self.written().map(keep).collect();
        let split = self.split_pairs().await?;
        let kept = self.monitor().ask(Transaction { actions }).await;
        self.mend_pairs(split).await?;
        kept.map(drop)
    }

    /// Forgets a snapshot, in all disks that have it.
    pub(crate) async fn delete_snapshot(&self, name: Uuid) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let split = self.split_pairs().await?;
        let deleted = self.delete_from_disks(&name.to_string()).await;
        self.mend_pairs(split).await?;
        deleted
    }

    async fn delete_from_disks(&self, name: &str) -> Result<(), HypervisorError> {
        let nodes = self.monitor().ask(Nodes::all()).await?;
        for device in self.written() {
            if nodes.iter().any(|node| node.name == device && node.has_snapshot(name)) {
                let name = name.to_owned();
                self.monitor().ask(BlockdevSnapshotDeleteInternalSync { device, name }).await?;
            }
        }
        Ok(())
    }

    /// What QEMU calls the disks that the guest writes.
    fn written(&self) -> impl Iterator<Item = String> {
        let is_written = |disk: &&Disk| !disk.is_read_only;
        self.order().disks.iter().filter(is_written).map(|disk| parts::node_name(disk.id))
    }
}
