//! Files that a new replica would replace, but that still have value. They get another volume ID, which makes
//! them orphans.
//!
//! | file | kept until |
//! | --- | --- |
//! | it has snapshots that a failover has lost | an operator discards it |
//! | it was in sync, and is replaced only to add snapshots | its replacement is in sync |

use std::collections::BTreeSet;

use photon_records::resources;
use tonic::Status;
use uuid::Uuid;

use super::files::Files;
use crate::{
    backups::restored_volume_id,
    editor::EditError,
    metadata::{
        keys::{self, Kind},
        records::{SnapshotRecord, SnapshotState},
    },
    volumes::VolumeError,
};

/// The lowest bit of an ID's timestamp.
const PREVIOUS_BIT: u128 = 1 << 80;

/// Returns the ID under which a volume's previous replica is kept.
fn previous_id(id: Uuid) -> Uuid {
    Uuid::from_u128(id.as_u128() ^ PREVIOUS_BIT)
}

fn is_lost(snapshot: &SnapshotRecord) -> bool {
    snapshot.state == SnapshotState::Failed && !snapshot.is_temporary
}

impl Files {
    /// Turns a volume's file into an orphan if it may contain snapshots that its instance has lost.
    pub(super) async fn keep_lost_snapshots(&self, project: &str, id: Uuid) -> Result<(), Status> {
        if !self.volumes.exists(id)? {
            return Ok(());
        }
        let prefix = keys::collection_prefix(Kind::Snapshot, Some(project));
        let mut lost =
            resources::<SnapshotRecord>(self.editor.store(), &prefix).await.map_err(EditError::from)?;
        lost.retain(|snapshot| is_lost(&snapshot.record) && snapshot.record.volumes.contains(&id));
        if lost.is_empty() {
            return Ok(());
        }
        let may_contain_any = match self.volumes.snapshots(id).await {
            Ok(present) => lost.iter().any(|snapshot| present.contains(&snapshot.id)),
            Err(VolumeError::NotInPool(_)) => false,
            // Its drive may return.
            Err(_unreadable) => true,
        };
        if may_contain_any {
            let orphan = restored_volume_id(id);
            self.volumes.rename(id, orphan)?;
            tracing::warn!(volume = %id, %orphan, "kept a file with lost snapshots; see `photon vm orphan list`");
        }
        Ok(())
    }

    /// Returns the snapshots in an orphan that their instance has lost. Empty if the file cannot be read.
    pub(super) async fn lost_snapshots_in(&self, orphan: Uuid) -> Result<BTreeSet<Uuid>, EditError> {
        let mut lost = BTreeSet::new();
        for id in self.volumes.snapshots(orphan).await.unwrap_or_default() {
            match self.editor.find::<SnapshotRecord>(Kind::Snapshot, id).await {
                Err(EditError::Missing { .. }) => {}
                snapshot => lost.extend(is_lost(&snapshot?.record).then_some(id)),
            }
        }
        Ok(lost)
    }

    /// Keeps a complete replica until [`Self::delete_previous`].
    pub(super) async fn keep_as_previous(&self, id: Uuid) -> Result<(), Status> {
        if self.volumes.replica_state(id)?.is_some_and(|state| !state.is_incomplete) {
            self.delete_previous(id).await?;
            self.volumes.rename(id, previous_id(id))?;
        }
        Ok(())
    }

    /// Deletes a volume's previous replica, unless an operator has adopted it.
    pub(super) async fn delete_previous(&self, id: Uuid) -> Result<(), Status> {
        let previous = previous_id(id);
        if self.volumes.exists(previous)?
            && self.editor.owning_project(previous).await.map_err(EditError::from)?.is_none()
        {
            self.volumes.delete(previous).await?;
        }
        Ok(())
    }
}
