//! The files of volumes that this machine has. They are deleted by order alone.
//!
//! A volume without a record may be one that somebody needs: records are lost, or the database is restored from an older backup. So whoever
//! deletes a volume, or has it leave a machine, orders that in the same commit, and all other files stay.

use std::{collections::BTreeSet, io, sync::Arc};

use metadata_store::{Commit, Compare, MetadataStore as _, StoreError, Version, Write};
use photon_records::read;
use tonic::Status;
use uuid::Uuid;

use crate::{
    editor::{EditError, Editor},
    metadata::{
        keys::{self, Kind},
        records::{DeletionRecord, OrphansRecord, VolumeRecord},
    },
    volumes::Volumes,
};

/// Orphans that are listed.
const ORPHANS_MAX: usize = 1_000;

/// What is here of volumes. Clones are of the same.
#[derive(Debug, Clone)]
pub(super) struct Files {
    pub(super) machine: Arc<str>,
    pub(super) editor: Editor,
    pub(super) volumes: Volumes,
}

impl Files {
    /// Deletes the files of a volume if that was ordered, and then the order. `close` ends whoever writes to them.
    pub(super) async fn discard(
        &self,
        volume: Uuid,
        close: impl Future<Output = io::Result<()>> + Send,
    ) -> Result<(), Status> {
        let Some((version, order)) = self.order(volume).await.map_err(EditError::from)? else {
            return Ok(());
        };
        let is_meant = order.copied_since.is_none_or(|since| self.volumes.is_copied_since(volume, since));
        // It may have come back since.
        if !self.is_wanted(volume).await? {
            close.await?;
            if is_meant {
                self.dispose(volume).await?;
                tracing::info!(%volume, "the files of a volume are deleted");
            }
        }
        let key = keys::deletion(&self.machine, volume);
        let (compares, writes) = (vec![Compare { key: key.clone(), version }], vec![Write::Delete { key }]);
        let commit = Commit { compares, writes, ..Commit::default() };
        self.editor.store().commit(commit).await.map_err(EditError::from)?;
        Ok(())
    }

    /// The volumes that have files here, though no record says so, and nobody has ordered to delete them. Of those that are `known`, one does.
    pub(super) async fn unknown(&self, known: &BTreeSet<Uuid>) -> Result<BTreeSet<Uuid>, Status> {
        let mut unknown = BTreeSet::new();
        for id in self.volumes.present().await?.difference(known) {
            // The order comes with the change of the record, so it is looked for afterwards.
            if !self.is_wanted(*id).await? && self.order(*id).await.map_err(EditError::from)?.is_none() {
                unknown.insert(*id);
            }
        }
        Ok(unknown)
    }

    /// The order to delete a volume here, if there is one.
    async fn order(&self, volume: Uuid) -> Result<Option<(Version, DeletionRecord)>, StoreError> {
        read(self.editor.store(), &keys::deletion(&self.machine, volume)).await
    }

    /// Tells operators which volumes are orphans here.
    pub(super) async fn publish(&self, unknown: &BTreeSet<Uuid>) -> Result<(), EditError> {
        let (key, store, mut orphans) =
            (keys::orphans(&self.machine), self.editor.store(), OrphansRecord::default());
        for id in unknown.iter().take(ORPHANS_MAX) {
            orphans.volumes.insert(*id, self.volumes.size_bytes(*id).await.unwrap_or(0));
        }
        let (version, before) = read::<OrphansRecord>(store, &key).await?.unwrap_or_default();
        if before != orphans {
            store.compare_and_set(&key, version, metadata_store::encode(&orphans)?).await?;
        }
        Ok(())
    }

    /// Whether the store says that a volume, or a copy of it, is here or is to be.
    async fn is_wanted(&self, volume: Uuid) -> Result<bool, Status> {
        let Some(project) = self.editor.home(volume).await.map_err(EditError::from)? else {
            return Ok(false);
        };
        let record = match self.editor.get::<VolumeRecord>(Kind::Volume, &project, volume).await {
            Err(EditError::Missing { .. }) => return Ok(false),
            found => found?.record,
        };
        let mut machines = record.machine.iter().chain(&record.twin).chain(&record.copies);
        Ok(machines.any(|machine| **machine == *self.machine))
    }
}

#[cfg(test)]
mod tests;
