//! Keeps the files of deleted volumes for as long as a backup refers to them, within a budget, and brings them back after a restore.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use photon_records::BackupHolds;
use photon_runtime::errors::chain;
use tonic::Status;
use uuid::Uuid;

use super::files::Files;
use crate::{editor::EditError, metadata::keys, volumes::Trashed};

/// The trash takes at most this part of its file system.
const TRASH_SHARE: u64 = 10;
/// It gives way when less than this part is free, and less than [`SHORT_BYTES_MAX`].
const SHORT_SHARE: u64 = 20;
const SHORT_BYTES_MAX: u64 = 5 << 30;
/// A file stays so long after its last hold has gone. During a restore, holds may be missing for a moment.
const GRACE: Duration = Duration::from_secs(600);

/// Since when no hold covers files of the trash.
pub(crate) type Released = BTreeMap<Trashed, Instant>;

impl Files {
    fn holds(&self) -> BackupHolds<'_> {
        BackupHolds::new(self.editor.store(), keys::PREFIX)
    }

    /// Takes the files of a volume away: into the trash, if a backup may refer to them.
    pub(super) async fn dispose(&self, id: Uuid) -> Result<(), Status> {
        let is_deleted = self.editor.home(id).await.map_err(EditError::from)?.is_none();
        let (holds, revision) = self.holds().list().await.map_err(EditError::from)?;
        if holds.iter().any(|hold| hold.covers(id, revision)) {
            self.volumes.put_in_trash(Trashed { is_deleted, revision, id })?;
        }
        self.volumes.delete(id).await.map_err(|error| Status::unavailable(chain(&error).to_string()))
    }

    /// Restores what has a record again, and deletes what no backup needs or the budget has no room for.
    pub(super) async fn review_trash(
        &self,
        (free_bytes, size_bytes): (u64, u64),
        released: &mut Released,
    ) -> Result<(), Status> {
        for (file, _) in self.volumes.trash()? {
            if file.is_deleted && self.editor.home(file.id).await.map_err(EditError::from)?.is_some() {
                self.volumes.undelete(file.id)?;
            }
        }
        let (mut trash, before) = (self.volumes.trash()?, std::mem::take(released));
        if trash.is_empty() {
            return Ok(());
        }
        let (holds, revision) = self.holds().list().await.map_err(EditError::from)?;
        // Records that are younger than a file know nothing of its backups.
        trash.retain(|(file, _)| file.revision <= revision);
        let covering = |file: Trashed| holds.iter().filter(move |hold| hold.covers(file.id, file.revision));
        trash.sort_by_key(|(file, _)| covering(*file).next().is_some());
        let over_budget =
            trash.iter().map(|(_, bytes)| bytes).sum::<u64>().saturating_sub(size_bytes / TRASH_SHARE);
        let mut excess =
            over_budget.max((size_bytes / SHORT_SHARE).min(SHORT_BYTES_MAX).saturating_sub(free_bytes));
        for (file, bytes) in trash {
            let since = covering(file)
                .next()
                .is_none()
                .then(|| before.get(&file).copied().unwrap_or_else(Instant::now));
            if excess == 0 && since.is_none_or(|since| since.elapsed() < GRACE) {
                released.extend(since.map(|since| (file, since)));
                continue;
            }
            let losing: Vec<_> = covering(file).filter(|_| file.is_deleted).collect();
            for hold in losing {
                tracing::warn!(backup = hold.name, volume = %file.id, "a deleted volume was purged to free space; its backup is now incomplete");
                self.holds().mark_incomplete(&hold.name).await.map_err(EditError::from)?;
            }
            self.volumes.purge(file)?;
            excess = excess.saturating_sub(bytes);
        }
        Ok(())
    }
}
