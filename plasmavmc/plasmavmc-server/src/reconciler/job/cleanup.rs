//! Cleans up an instance's resources on this node.

use uuid::Uuid;

use super::Job;
use crate::{
    editor::PurgeInstance,
    reconciler::{backoff::Failure, observed::StepOutput},
};

impl Job<'_> {
    /// Stops using a volume. A volume that is deleted with the instance is removed along with the records.
    /// From any other volume, only the instance's snapshots are deleted.
    pub(super) async fn clean_up_disk(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let volumes = &self.services.volumes;
        let is_deleted_with_instance =
            instance.record().disks.iter().any(|disk| disk.volume == id && disk.ends_with_instance);
        self.close_replica(id).await?;
        if is_deleted_with_instance {
            // No deletion record is written for a volume whose creation never finished.
            volumes.clear_markers(id)?;
            return Ok(StepOutput::Done);
        }
        let volume_snapshots =
            instance.snapshots.iter().filter(|(_, snapshot)| snapshot.volumes.contains(&id));
        let snapshot_ids: Vec<Uuid> = volume_snapshots.map(|(snapshot, _)| *snapshot).collect();
        if !snapshot_ids.is_empty() && volumes.list().await?.contains(&id) {
            for snapshot in snapshot_ids {
                volumes.delete_snapshot(id, snapshot).await?;
            }
        }
        Ok(StepOutput::Done)
    }

    /// Removes the exited guest's local state and journal.
    pub(super) async fn forget_guest(self) -> Result<StepOutput, Failure> {
        self.services.guests.remove(self.id);
        self.services.templates.forget(self.id);
        self.services.hypervisor.remove_guest(self.id).await?;
        self.services.journal.remove(self.id)?;
        Ok(StepOutput::Done)
    }

    /// Deletes the instance's records, once nothing of it is left on this node.
    pub(super) async fn forget_instance(self) -> Result<StepOutput, Failure> {
        let change = PurgeInstance { id: self.id };
        self.services.editor.edit(self.instance()?.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }
}
