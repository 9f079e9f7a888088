//! The volume files on this node, which are deleted only on the basis of a deletion record.
//!
//! A file without a volume record may still be needed: records can be lost, or the database restored from an
//! older backup. A change that deletes a volume or moves it off a node therefore writes a deletion record in
//! the same commit, and all other files are kept.

use std::{collections::BTreeSet, io, sync::Arc};

use metadata_store::{Commit, Compare, MetadataStore as _, StoreError, Version, Write};
use photon_records::read;
use tonic::Status;
use uuid::Uuid;

use super::locks::VolumeLocks;
use crate::{
    editor::{EditError, Editor, Stored},
    metadata::{
        keys::{self, Kind},
        records::{DeletionRecord, OrphansRecord, VolumeRecord},
    },
    volumes::Volumes,
};

/// The maximum number of orphans that a node publishes.
const ORPHANS_MAX: usize = 1_000;

/// A handle to this node's volume files.
#[derive(Debug, Clone)]
pub(super) struct Files {
    pub(super) node: Arc<str>,
    pub(super) editor: Editor,
    pub(super) volumes: Volumes,
    pub(super) locks: VolumeLocks,
}

impl Files {
    /// Processes a volume's deletion record, if any, and then removes the record. `close` disconnects the
    /// files' writer.
    pub(super) async fn discard(
        &self,
        volume: Uuid,
        close: impl Future<Output = io::Result<()>> + Send,
    ) -> Result<(), Status> {
        let Some((version, deletion)) = self.deletion_record(volume).await.map_err(EditError::from)? else {
            return Ok(());
        };
        let applies_to_file =
            deletion.copied_since.is_none_or(|since| self.volumes.is_copied_since(volume, since));
        // The volume may since have moved back to this node.
        if !self.is_assigned_here(volume).await? {
            close.await?;
            if applies_to_file {
                self.dispose(volume).await?;
                self.delete_previous(volume).await?;
                tracing::info!(%volume, "deleted a volume's files");
            }
        }
        let key = keys::deletion(&self.node, volume);
        let compares = vec![Compare { key: key.clone(), version }];
        let writes = vec![Write::Delete { key }];
        let commit = Commit { compares, writes, ..Commit::default() };
        self.editor.store().commit(commit).await.map_err(EditError::from)?;
        Ok(())
    }

    /// Returns the volumes that have local files but are neither assigned to this node nor marked for
    /// deletion. Skips those in `known`.
    pub(super) async fn find_orphans(&self, known: &BTreeSet<Uuid>) -> Result<BTreeSet<Uuid>, Status> {
        let mut orphans = BTreeSet::new();
        for id in self.volumes.list().await?.difference(known) {
            self.review_returned_file(*id).await?;
            // Both records change in one commit, so read the deletion record second to avoid a false orphan.
            if self.volumes.exists(*id)?
                && !self.is_assigned_here(*id).await?
                && self.deletion_record(*id).await.map_err(EditError::from)?.is_none()
            {
                orphans.insert(*id);
            }
        }
        Ok(orphans)
    }

    /// Sets aside the file that this node had before a failover, if it has lost snapshots. Otherwise they would
    /// stay hidden until a new replica replaces the file.
    async fn review_returned_file(&self, id: Uuid) -> Result<(), Status> {
        if self.volumes.replica_state(id)?.is_some() {
            return Ok(());
        }
        let _guard = self.locks.lock(id).await;
        let Stored { project, record, .. } = match self.editor.find::<VolumeRecord>(Kind::Volume, id).await {
            Err(EditError::Missing { .. }) => return Ok(()),
            result => result?,
        };
        let is_outdated = record.twin.as_deref() == Some(&*self.node) && record.copies.is_empty();
        if is_outdated && self.volumes.replica_state(id)?.is_none() {
            self.keep_lost_snapshots(&project, id).await?;
        }
        Ok(())
    }

    async fn deletion_record(&self, volume: Uuid) -> Result<Option<(Version, DeletionRecord)>, StoreError> {
        read(self.editor.store(), &keys::deletion(&self.node, volume)).await
    }

    /// Publishes this node's orphans for operators.
    pub(super) async fn publish(&self, orphan_ids: &BTreeSet<Uuid>) -> Result<(), EditError> {
        let key = keys::orphans(&self.node);
        let store = self.editor.store();
        let (version, published) = read::<OrphansRecord>(store, &key).await?.unwrap_or_default();
        let mut orphans = OrphansRecord::default();
        for id in orphan_ids.iter().take(ORPHANS_MAX) {
            orphans.volumes.insert(*id, self.volumes.size_bytes(*id).await.unwrap_or(0));
            if let Ok(Some(pool)) = self.volumes.pool_of(*id) {
                orphans.pools.insert(*id, pool);
            }
            // A file that was readable for the last report has been examined.
            let snapshots = match published.volumes.get(id).filter(|size_bytes| **size_bytes > 0) {
                Some(_) => published.snapshots.get(id).cloned().unwrap_or_default(),
                None => self.lost_snapshots_in(*id).await?,
            };
            if !snapshots.is_empty() {
                orphans.snapshots.insert(*id, snapshots);
            }
        }
        if published != orphans {
            store.compare_and_set(&key, version, metadata_store::encode(&orphans)?).await?;
        }
        Ok(())
    }

    /// Whether the store assigns the volume, or a current or planned replica, to this node.
    async fn is_assigned_here(&self, volume: Uuid) -> Result<bool, Status> {
        let Some(project) = self.editor.owning_project(volume).await.map_err(EditError::from)? else {
            return Ok(false);
        };
        let record = match self.editor.get::<VolumeRecord>(Kind::Volume, &project, volume).await {
            Err(EditError::Missing { .. }) => return Ok(false),
            result => result?.record,
        };
        let mut nodes = record.machine.iter().chain(&record.twin).chain(&record.copies);
        Ok(nodes.any(|node| **node == *self.node))
    }
}

#[cfg(test)]
mod tests;
