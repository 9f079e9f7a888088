//! Writes the lost files of an instance or a detached volume whose records exist.
//!
//! The records change first, so that no replica counts as in sync with a restored file. Until its files are
//! published, the instance fails to start, as it did before.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use plasmavmc_proto::v1::{RestoreOutcome, RestoreSpec};
use tonic::Status;
use uuid::Uuid;

use super::{Api, Messages, NewDisk, parse_id, unknown_disk};
use crate::{
    editor::{Author, EditError, ReclaimDisks},
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, SnapshotRecord, SnapshotState, VolumeRecord},
    },
};

impl Api {
    pub(super) async fn restore_lost(
        &self,
        author: Author,
        spec: RestoreSpec,
        messages: Messages,
    ) -> Result<RestoreOutcome, Status> {
        let volumes = self.local_node()?.volumes().clone();
        let mut notes = Vec::new();
        let (project, mut change) = self.plan_reclaim(parse_id(&spec.id)?, &mut notes).await?;
        self.editor.dry_run(&project, &author, &change).await?;
        let mut disks = Vec::new();
        let mut unused = Vec::new();
        for source in spec.disks {
            let id = parse_id(&source.volume)?;
            let pool = change.pools.get(&id).ok_or_else(|| unknown_disk(&source.volume))?.clone();
            if source.size_bytes == 0 {
                unused.push(id);
            } else {
                disks.push(NewDisk { id, pool, source });
            }
        }
        let has_new_files = !disks.is_empty();
        let staged = self.stage_disks(disks, messages).await?;
        let editor = self.editor.clone();
        let completion = async move {
            if editor.edit(&project, &author, &change).await?.0 {
                notes.push(format!("it is off, because node {} lacks the memory or vCPUs", change.node));
            }
            unused.into_iter().try_for_each(|id| volumes.mark_creating(id))?;
            staged.publish(&volumes).await?;
            // A failed instance is started again only when its record changes.
            change.restarts = has_new_files;
            editor.edit(&project, &author, &change).await?;
            Ok(RestoreOutcome { node: change.node, notes, ..RestoreOutcome::default() })
        };
        self.detached.run("restore completion", completion.boxed()).await
    }

    /// Returns the project of an instance or volume, and the change that matches this node's files and pools.
    async fn plan_reclaim(
        &self,
        id: Uuid,
        notes: &mut Vec<String>,
    ) -> Result<(String, ReclaimDisks), Status> {
        let node = self.local_node()?;
        let volumes = node.volumes();
        let mut change = ReclaimDisks { node: node.node_name().to_owned(), ..ReclaimDisks::default() };
        let (project, ids) = match self.editor.find::<InstanceRecord>(Kind::Instance, id).await {
            Err(EditError::Missing { .. }) => {
                (self.editor.find::<VolumeRecord>(Kind::Volume, id).await?.project, BTreeSet::from([id]))
            }
            result => {
                let instance = result?;
                let attached = instance.record.disks.iter().map(|disk| disk.volume);
                change.instance = Some(id);
                (instance.project, attached.chain(instance.record.detaching).collect())
            }
        };
        for volume in &ids {
            let mut pool =
                self.editor.get::<VolumeRecord>(Kind::Volume, &project, *volume).await?.record.pool;
            volumes.undelete(*volume)?;
            if volumes.exists(*volume)? {
                pool = volumes.pool_of(*volume)?.unwrap_or_default();
            } else if !pool.is_empty()
                && let Err(error) = volumes.pools().check(&pool).await
            {
                notes.push(format!("volume {volume} is now in the default pool: {error}"));
                pool.clear();
            }
            change.pools.insert(*volume, pool);
        }
        let prefix = keys::collection_prefix(Kind::Snapshot, Some(&project));
        let snapshots = photon_records::resources::<SnapshotRecord>(self.editor.store(), &prefix).await;
        for snapshot in snapshots.map_err(EditError::from)? {
            if snapshot.record.instance != id || snapshot.record.state != SnapshotState::Ready {
                continue;
            }
            for volume in &snapshot.record.volumes & &ids {
                // A file that cannot be read now may still have the snapshot.
                if matches!(volumes.has_snapshot(volume, snapshot.id).await, Ok(false)) {
                    change.lost_snapshots.insert(snapshot.id);
                }
            }
        }
        if !change.lost_snapshots.is_empty() {
            notes.push("its snapshots are lost, because backups do not include them".to_owned());
        }
        Ok((project, change))
    }
}
