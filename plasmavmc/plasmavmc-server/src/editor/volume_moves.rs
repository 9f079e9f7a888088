//! Moving detached volumes between nodes. The destination is recorded as the volume's replica node (`twin`)
//! until the copy completes.

use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, replicas::ensure_on_node, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{DeletionRecord, VolumeRecord},
    },
    quota::gib,
};

/// Reserves capacity at a destination and returns its name.
#[derive(Debug)]
pub(crate) struct BeginVolumeMove<'a> {
    pub(crate) id: Uuid,
    pub(crate) from: &'a str,
    /// Empty: any other node.
    pub(crate) to: &'a str,
}

impl Change for BeginVolumeMove<'_> {
    type Output = String;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<String, EditError> {
        let Self { id, from, to } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        if let Some(instance) = record.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", instance));
        }
        ensure_on_node(id, &record, from)?;
        let hosts = transaction.hosts.all().await?;
        if !to.is_empty() && !hosts.contains_key(to) {
            return Err(EditError::NodeNotFound { node: to.to_owned() });
        }
        let candidates =
            hosts.keys().filter(|name| *name != from && (to.is_empty() || *name == to)).cloned().collect();
        let destination = transaction.schedule_replica(id, gib(record.size_bytes), &[candidates]).await?;
        if let Some(previous) = record.twin.as_ref().filter(|previous| **previous != destination) {
            transaction.release_reservations([(previous.clone(), vec![id])].into(), None).await?;
            transaction.request_file_deletion(id, previous).await?;
        }
        let record = record.with_empty_replica(Some(destination.clone()));
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(destination)
    }
}

/// Completes or aborts a volume move. Fails if the volume has changed since the move began.
#[derive(Debug)]
pub(crate) struct EndVolumeMove {
    pub(crate) id: Uuid,
    pub(crate) start_version: Version,
    pub(crate) is_complete: bool,
}

impl Change for EndVolumeMove {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, start_version, is_complete } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        let endpoints = record.machine.clone().zip(record.twin.clone()).filter(|_| version == start_version);
        let (from, to) = endpoints
            .ok_or(EditError::Precondition("the volume was changed while it was copied; move it again"))?;
        let (final_node, vacated_node) = if is_complete { (to, from) } else { (from, to) };
        let deletion = DeletionRecord { copied_since: (!is_complete).then_some(start_version.0) };
        transaction.put_deletion(id, &vacated_node, &deletion).await?;
        transaction.release_reservations([(vacated_node, vec![id])].into(), None).await?;
        let record = VolumeRecord { machine: Some(final_node), twin: None, ..record };
        transaction.replace((Kind::Volume, id), version, &record)
    }
}
