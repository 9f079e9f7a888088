//! Keeps the files of deleted volumes for as long as a backup refers to them, within a budget, and brings
//! them back after a restore.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use photon_records::BackupHolds;
use photon_runtime::errors::chain;
use tonic::Status;
use uuid::Uuid;

use super::files::Files;
use crate::{editor::EditError, metadata::keys, volumes::TrashEntry};

/// The trash may use at most `1 / TRASH_SHARE` of its file system.
const TRASH_SHARE: u64 = 10;
/// The trash is purged when free space is below both `1 / LOW_SPACE_SHARE` of the file system and
/// [`LOW_SPACE_BYTES_MAX`].
const LOW_SPACE_SHARE: u64 = 20;
const LOW_SPACE_BYTES_MAX: u64 = 5 << 30;
/// How long a file is kept after its last hold is removed. Holds may be briefly missing during a restore.
const GRACE: Duration = Duration::from_secs(600);

/// When each trashed file was first seen without a hold.
pub(crate) type ReleaseTimes = BTreeMap<TrashEntry, Instant>;

impl Files {
    fn holds(&self) -> BackupHolds<'_> {
        BackupHolds::new(self.editor.store(), keys::PREFIX)
    }

    /// Deletes a volume's files, unless they have lost snapshots or a backup may refer to them.
    pub(super) async fn dispose(&self, id: Uuid) -> Result<(), Status> {
        let project = self.editor.owning_project(id).await.map_err(EditError::from)?;
        if let Some(project) = &project {
            self.keep_lost_snapshots(project, id).await?;
        }
        let is_deleted = project.is_none();
        let (holds, revision) = self.holds().list().await.map_err(EditError::from)?;
        if holds.iter().any(|hold| hold.covers(id, revision)) {
            self.volumes.put_in_trash(TrashEntry { is_deleted, revision, id })?;
        }
        self.volumes.delete(id).await.map_err(|error| Status::unavailable(chain(&error).to_string()))
    }

    /// Restores trashed files whose records have reappeared, and purges those that no backup needs or that
    /// exceed the budget.
    pub(super) async fn review_trash(
        &self,
        (free_bytes, size_bytes): (u64, u64),
        released: &mut ReleaseTimes,
    ) -> Result<(), Status> {
        for (file, _) in self.volumes.trash()? {
            if file.is_deleted
                && self.editor.owning_project(file.id).await.map_err(EditError::from)?.is_some()
            {
                let _guard = self.locks.lock(file.id).await;
                self.volumes.undelete(file.id)?;
            }
        }
        let mut trash = self.volumes.trash()?;
        let previously_released = std::mem::take(released);
        if trash.is_empty() {
            return Ok(());
        }
        let (holds, revision) = self.holds().list().await.map_err(EditError::from)?;
        // If the store's revision is behind a file's, the store may lack that file's holds, so keep the file.
        trash.retain(|(file, _)| file.revision <= revision);
        let holds_on =
            |file: TrashEntry| holds.iter().filter(move |hold| hold.covers(file.id, file.revision));
        trash.sort_by_key(|(file, _)| holds_on(*file).next().is_some());
        let trash_bytes: u64 = trash.iter().map(|(_, bytes)| bytes).sum();
        let over_budget = trash_bytes.saturating_sub(size_bytes / TRASH_SHARE);
        let free_bytes_min = (size_bytes / LOW_SPACE_SHARE).min(LOW_SPACE_BYTES_MAX);
        let mut excess = over_budget.max(free_bytes_min.saturating_sub(free_bytes));
        for (file, bytes) in trash {
            let is_released = holds_on(file).next().is_none();
            let released_at =
                is_released.then(|| previously_released.get(&file).copied().unwrap_or_else(Instant::now));
            if excess == 0 && released_at.is_none_or(|released_at| released_at.elapsed() < GRACE) {
                released.extend(released_at.map(|released_at| (file, released_at)));
                continue;
            }
            let broken_holds: Vec<_> = holds_on(file).filter(|_| file.is_deleted).collect();
            for hold in broken_holds {
                tracing::warn!(backup = hold.name, volume = %file.id, "a deleted volume was purged to free space; its backup is now incomplete");
                self.holds().mark_incomplete(&hold.name).await.map_err(EditError::from)?;
            }
            self.volumes.purge(file)?;
            excess = excess.saturating_sub(bytes);
        }
        Ok(())
    }
}
