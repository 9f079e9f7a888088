//! Deletes the replicas that neither a failover nor a move needs, once this node's own copies have proved good.

use uuid::Uuid;

use super::{backoff::Failure, job::NodeServices};
use crate::{
    editor::{DropReplica, Stored},
    metadata::{keys::Kind, records::VolumeRecord},
    plan::Plan,
};

fn has_unneeded_replica(volume: &VolumeRecord, plan: &Plan) -> bool {
    let is_needed_by = |id: Uuid| {
        plan.instances.get(&id).is_none_or(|instance| {
            let record = instance.record();
            record.recovers || record.destination.is_some() || record.is_going
        })
    };
    (volume.twin.is_some() || !volume.former_replicas.is_empty())
        && !volume.instance.is_some_and(is_needed_by)
}

impl NodeServices {
    /// Handles every volume, and returns the last failure.
    pub(super) async fn drop_unneeded_replicas(&self, plan: &Plan) -> Result<(), Failure> {
        self.source_checks.drop_outdated();
        let mut result = Ok(());
        for (id, _) in plan.volumes.iter().filter(|(_, volume)| has_unneeded_replica(volume, plan)) {
            result = Box::pin(self.drop_replica(*id)).await.and(result);
        }
        result
    }

    async fn drop_replica(&self, id: Uuid) -> Result<(), Failure> {
        // The destination of a detached volume is recorded as its replica.
        let Some(_claim) = self.claims.try_claim(id) else { return Ok(()) };
        let Some(check) = self.source_checks.poll(&self.volumes, &[id]) else { return Ok(()) };
        check.map_err(Failure::transient)?;
        let Stored { project, .. } = self.editor.find::<VolumeRecord>(Kind::Volume, id).await?;
        let change = DropReplica { id, node: &self.node };
        self.editor.edit(&project, &self.author, &change).await?;
        tracing::info!(volume = %id, "a replica is no longer needed, and is being deleted");
        Ok(())
    }
}
