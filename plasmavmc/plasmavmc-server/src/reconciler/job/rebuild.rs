//! Replaces an instance's boot disk. A failure takes the request back, so the guest continues with its old disk.

use uuid::Uuid;

use super::{Job, state_changed};
use crate::{
    editor::{EditError, FailedChange, FinishRebuild},
    images::CachedImage,
    reconciler::{backoff::Failure, observed::StepOutput},
};

impl Job<'_> {
    pub(super) async fn fetch_for_rebuild(self, volume: Uuid) -> Result<StepOutput, Failure> {
        match self.rebuild_image().await {
            Ok(_) => Ok(StepOutput::Done),
            Err(failure) => self.abandon_rebuild(volume, &failure).await,
        }
    }

    /// The guest must not be running.
    pub(super) async fn rebuild(self, volume: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let old_disk = instance.record().own_boot_disk().ok_or_else(state_changed)?;
        if let Err(failure) = self.create_boot_disk(volume, old_disk).await {
            return self.abandon_rebuild(volume, &failure).await;
        }
        self.close_replica(old_disk).await?;
        let change = FinishRebuild { id: self.id, epoch: instance.record().epoch, volume };
        match self.services.editor.edit(instance.project(), &self.services.author, &change).await {
            Ok(_) => {}
            Err(error @ EditError::Commit(_)) => return Err(error.into()),
            Err(refusal) => return self.abandon_rebuild(volume, &refusal.into()).await,
        }
        self.services.templates.forget(self.id);
        self.wait_for_record_change().await;
        Ok(StepOutput::Done)
    }

    async fn rebuild_image(self) -> Result<CachedImage, Failure> {
        let rebuild = self.instance()?.record().rebuild.as_ref().ok_or_else(state_changed)?;
        self.fetch_image(rebuild.image).await
    }

    async fn create_boot_disk(self, id: Uuid, old_disk: Uuid) -> Result<(), Failure> {
        let old = self.instance()?.volumes.get(&old_disk).ok_or_else(state_changed)?;
        let image = self.rebuild_image().await?;
        self.services.volumes.in_pool(&old.pool).ensure(id, old.size_bytes, Some(&image)).await?;
        Ok(())
    }

    async fn abandon_rebuild(self, volume: Uuid, failure: &Failure) -> Result<StepOutput, Failure> {
        let reason = format!("it keeps its old boot disk: {}", failure.reason);
        self.roll_back(FailedChange::Rebuild(volume), &reason).await
    }
}
