//! Cleans up an instance's resources on this node.

use uuid::Uuid;

use super::Job;
use crate::{
    editor::ForgetInstance,
    reconciler::{backoff::Failure, observed::Made},
};

impl Job<'_> {
    /// Has nobody use a volume any more. One that ends with the instance is deleted when the records go; from another one, the instance's snapshots go.
    pub(super) async fn leave_disk(self, id: Uuid) -> Result<Made, Failure> {
        let (instance, volumes) = (self.instance()?, &self.tools.volumes);
        let ends = instance.record().disks.iter().any(|disk| disk.volume == id && disk.ends_with_instance);
        self.close_copy(id).await?;
        if ends {
            // Nobody orders to delete what was only begun.
            volumes.end(id)?;
            return Ok(Made::Done);
        }
        let of_it = instance.snapshots.iter().filter(|(_, snapshot)| snapshot.volumes.contains(&id));
        let left: Vec<Uuid> = of_it.map(|(snapshot, _)| *snapshot).collect();
        if !left.is_empty() && volumes.present().await?.contains(&id) {
            for snapshot in left {
                volumes.delete_snapshot(id, snapshot).await?;
            }
        }
        Ok(Made::Done)
    }

    /// Forgets the guest, which has ended, and what was done for it.
    pub(super) async fn forget_guest(self) -> Result<Made, Failure> {
        self.tools.guests.remove(self.id);
        self.tools.templates.forget(self.id);
        self.tools.hypervisor.forget(self.id).await?;
        self.tools.diary.forget(self.id)?;
        Ok(Made::Done)
    }

    /// Takes the records of the instance away. Nothing is left of it here.
    pub(super) async fn forget_instance(self) -> Result<Made, Failure> {
        let change = ForgetInstance { id: self.id };
        self.tools.editor.edit(self.instance()?.project(), &self.tools.author, &change).await?;
        Ok(Made::Done)
    }
}
