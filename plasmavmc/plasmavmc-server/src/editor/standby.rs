//! Records the node that an instance would fail over to, and points its replicas there.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Change, EditError, moves::Volumes, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
    standby::{Failover, Relocation},
};

/// Keeps, replaces or drops an instance's standby node, and returns it. Without one, the replicas stay.
#[derive(Debug)]
pub(crate) struct AssignStandby<'a> {
    pub(crate) id: Uuid,
    /// The instance's node.
    pub(crate) node: &'a str,
    pub(crate) relocation: Relocation,
    /// Whether the disks have just been read in full. Otherwise, no good replica is given up.
    pub(crate) is_source_verified: bool,
}

impl Change for AssignStandby<'_> {
    type Output = Option<String>;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Option<String>, EditError> {
        let Self { id, node, relocation, is_source_verified } = *self;
        let (version, record): (_, InstanceRecord) = transaction.object(Kind::Instance, id).await?;
        if record.machine != node {
            return Err(EditError::Missing { kind: Kind::Instance, id_or_name: id.to_string() });
        }
        transaction.records.require_unchanged(keys::object(Kind::Instance, transaction.project, id), version);
        let key = keys::reserved(node);
        let (version, mut source): (_, ReservedRecord) =
            transaction.records.read(&key).await?.unwrap_or_default();
        let mut standby_node = None;
        if record.recovers && !record.is_going && record.destination.is_none() {
            let volumes = transaction.volumes(&record).await?;
            let group = match record.group {
                Some(group) => Some(transaction.object::<GroupRecord>(Kind::Group, group).await?.1),
                None => None,
            };
            let hosts = transaction.hosts.all().await?;
            let failover = Failover {
                id,
                record: &record,
                volumes: volumes.iter().map(|(id, _, volume)| (*id, volume)).collect(),
                group: group.as_ref(),
                source: &source,
                hosts: &hosts,
            };
            standby_node = failover.standby_node(relocation).ok();
            if let Some(standby_node) = &standby_node {
                if !is_source_verified && !failover.replicas_given_up_for(standby_node).is_empty() {
                    return Err(EditError::Precondition("the disks must be read before their replicas move"));
                }
                transaction.relocate_replicas(volumes, standby_node).await?;
            }
        }
        if source.standby.get(&id) != standby_node.as_ref() {
            source.standby.remove(&id);
            source.standby.extend(standby_node.clone().map(|standby_node| (id, standby_node)));
            transaction.records.replace(key, version, &source)?;
        }
        Ok(standby_node)
    }
}

impl Transaction<'_, '_> {
    /// Reserves space for the volumes' replicas on `node`. Their node then copies them.
    pub(super) async fn relocate_replicas(&mut self, volumes: Volumes, node: &str) -> Result<(), EditError> {
        let mut sizes_gib = BTreeMap::new();
        let mut released = BTreeMap::<String, Vec<Uuid>>::new();
        for (id, version, volume) in volumes {
            if volume.machine.is_none() || volume.twin.as_deref() == Some(node) {
                continue;
            }
            sizes_gib.insert(id, gib(volume.size_bytes));
            if let Some(previous) = &volume.twin {
                released.entry(previous.clone()).or_default().push(id);
            }
            self.replace((Kind::Volume, id), version, &with_replica_on(node, volume))?;
        }
        self.reserve(node, |reserved| reserved.volumes.extend(sizes_gib)).await?;
        self.release_reservations(released, None).await
    }
}

/// Points a volume's replica at another node. The previous file stays until the new one is in sync.
pub(super) fn with_replica_on(node: &str, mut volume: VolumeRecord) -> VolumeRecord {
    volume.former_replicas.extend(volume.twin.take());
    volume.former_replicas.remove(node);
    volume.with_empty_replica(Some(node.to_owned()))
}
