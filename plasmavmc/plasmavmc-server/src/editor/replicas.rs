//! Placement of volume replicas, and tracking of which are in sync.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use plasmavmc_placement::{PlacementRequest, Resources};
use uuid::Uuid;

use super::{Change, EditError, disks::node_mismatch, standby::with_replica_on, transaction::Transaction};
use crate::{
    hosts::pool_fault,
    metadata::{
        keys::{self, Kind},
        records::{DeletionRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
};

/// Chooses a node for a volume's replica, unless the current one is alive and suitable. This serves
/// instances without a standby node, whose data is still worth a copy.
#[derive(Debug)]
pub(crate) struct PlaceReplica<'a> {
    pub(crate) id: Uuid,
    /// The node that holds the primary copy.
    pub(crate) node: &'a str,
    /// The node with the replicas of the instance's other volumes. Failover requires all of them on one node.
    pub(crate) preferred_node: Option<&'a str>,
}

impl Change for PlaceReplica<'_> {
    type Output = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let Self { id, node, preferred_node } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_on_node(id, &record, node)?;
        let hosts = transaction.hosts.all().await?;
        let is_alive = |name: &str| hosts.get(name).is_some_and(|host| !host.is_dead);
        let fault_on = |name: &str| pool_fault(name, &hosts.get(name)?.record, &record.pool);
        let lasting_fault = record.twin.as_deref().and_then(fault_on).filter(|fault| fault.is_lasting);
        let is_suitable = |replica_node: &String| {
            is_alive(replica_node)
                && lasting_fault.is_none()
                && preferred_node
                    .is_none_or(|preferred_node| preferred_node == replica_node || !is_alive(preferred_node))
        };
        if record.twin.as_ref().is_some_and(is_suitable) {
            return Ok(record);
        }
        let zone = hosts.get(node).map_or("", |host| host.record.zone.as_str());
        // The scheduler checks only named pools.
        let has_drive = |name: &str| !record.pool.is_empty() || fault_on(name).is_none();
        let others: BTreeSet<String> =
            hosts.keys().filter(|name| *name != node && has_drive(name)).cloned().collect();
        // Prefer another zone, because nodes in one zone may fail together.
        let is_in_other_zone = |name: &&String| hosts.get(*name).is_some_and(|host| host.record.zone != zone);
        let other_zones: BTreeSet<String> = others.iter().filter(is_in_other_zone).cloned().collect();
        let preferred_node = preferred_node
            .filter(|preferred_node| is_alive(preferred_node) && has_drive(preferred_node))
            .map(str::to_owned)
            .into_iter()
            .collect();
        // Failover needs a node that can run the instance. A replica elsewhere still protects the data.
        let capable = match record.instance {
            Some(instance) => {
                let (_, instance): (_, InstanceRecord) = transaction.object(Kind::Instance, instance).await?;
                let candidates = transaction.nodes_with_pools(&instance, &others).await?;
                transaction.capable_nodes(&instance, &candidates).unwrap_or_default()
            }
            None => BTreeSet::new(),
        };
        let incapable = &others - &capable;
        let preferences: [BTreeSet<String>; 5] =
            [preferred_node, &capable & &other_zones, capable, &incapable & &other_zones, incapable];
        let choice = transaction.schedule_replica(id, gib(record.size_bytes), &preferences).await;
        let replica_node = match (choice, lasting_fault) {
            (Err(EditError::NoOtherNode), Some(fault)) => return Err(EditError::ReplicaFault(fault.reason)),
            (choice, _) => choice?,
        };
        if let Some(previous) = record.twin.as_ref().filter(|previous| **previous != replica_node) {
            transaction.release_reservations([(previous.clone(), vec![id])].into(), None).await?;
        }
        let record = with_replica_on(&replica_node, record);
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}

/// Records which replica, if any, has all acknowledged writes. Only the volume's primary node can determine
/// this.
#[derive(Debug)]
pub(crate) struct SetInSyncReplica<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
    pub(crate) replica: Option<&'a str>,
}

impl Change for SetInSyncReplica<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, replica } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_on_node(id, &record, node)?;
        if let Some(replica) = replica.filter(|replica| record.twin.as_deref() != Some(*replica)) {
            return Err(node_mismatch(id, record.twin.as_deref().unwrap_or(node), replica));
        }
        let copies: BTreeSet<String> = replica.map(str::to_owned).into_iter().collect();
        if copies == record.copies {
            return Ok(());
        }
        let mut record = VolumeRecord { copies, ..record };
        if replica.is_some() {
            transaction.release_former_replicas(id, &mut record).await?;
        } else {
            // The guest is paused until this is recorded, and cannot even shut down.
            transaction.use_disk_reserve();
        }
        transaction.replace((Kind::Volume, id), version, &record)
    }
}

/// Deletes a replica that neither a failover nor a move needs, and frees its reservation. The volume's node
/// commits this once it knows that its own copy is good, and while it is not moving the volume.
#[derive(Debug)]
pub(crate) struct DropReplica<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
}

impl Change for DropReplica<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node } = *self;
        let (version, mut record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_on_node(id, &record, node)?;
        if let Some(instance) = record.instance {
            let (version, owner): (_, InstanceRecord) = transaction.object(Kind::Instance, instance).await?;
            if owner.recovers || owner.destination.is_some() {
                return Ok(());
            }
            let key = keys::object(Kind::Instance, transaction.project, instance);
            transaction.records.require_unchanged(key, version);
        }
        let former_replicas = mem::take(&mut record.former_replicas);
        for other in former_replicas.iter().chain(&record.twin).filter(|other| *other != node) {
            // After a restore of the database, a file that is not in sync may be newer than this node's. It is
            // kept as an orphan if a guest has run on it.
            let copied_since = (!record.copies.contains(other)).then_some(0);
            transaction.put_deletion(id, other, &DeletionRecord { copied_since }).await?;
        }
        let released = record.twin.iter().map(|replica_node| (replica_node.clone(), vec![id])).collect();
        transaction.release_reservations(released, None).await?;
        transaction.replace((Kind::Volume, id), version, &record.with_empty_replica(None))
    }
}

pub(super) fn ensure_on_node(id: Uuid, record: &VolumeRecord, node: &str) -> Result<(), EditError> {
    match record.machine.as_deref() {
        Some(current) if current == node => Ok(()),
        other => Err(node_mismatch(id, other.unwrap_or_default(), node)),
    }
}

impl Transaction<'_, '_> {
    /// Deletes the files of former replicas, once `record` is the last disk of its instance to get in sync. An
    /// instance can adopt them only together.
    async fn release_former_replicas(
        &mut self,
        id: Uuid,
        record: &mut VolumeRecord,
    ) -> Result<(), EditError> {
        let mut others = Vec::new();
        if let Some(instance) = record.instance {
            let (_, owner): (_, InstanceRecord) = self.object(Kind::Instance, instance).await?;
            others = self.volumes(&owner).await?;
            others.retain(|(other, _, volume)| *other != id && volume.machine.is_some());
        }
        if others.iter().any(|(_, _, volume)| volume.copies.is_empty()) {
            return Ok(());
        }
        for (other, version, mut volume) in others {
            if !volume.former_replicas.is_empty() {
                self.delete_former_replicas(other, &mut volume).await?;
                self.replace((Kind::Volume, other), version, &volume)?;
            }
        }
        self.delete_former_replicas(id, record).await
    }

    async fn delete_former_replicas(&mut self, id: Uuid, record: &mut VolumeRecord) -> Result<(), EditError> {
        for former in mem::take(&mut record.former_replicas) {
            if !record.copies.contains(&former) && record.machine.as_ref() != Some(&former) {
                self.request_file_deletion(id, &former).await?;
            }
        }
        Ok(())
    }

    /// Reserves space for a replica, trying each set of nodes in order.
    pub(super) async fn schedule_replica(
        &mut self,
        id: Uuid,
        disk_gib: u64,
        preferences: &[BTreeSet<String>],
    ) -> Result<String, EditError> {
        let mut last_refusals = None;
        for candidates in preferences.iter().filter(|candidates| !candidates.is_empty()) {
            let resources = Resources { disk_gib, ..Resources::default() };
            let request =
                PlacementRequest { resources, among: Some(candidates), ..PlacementRequest::default() };
            let add_reservation = |reserved: &mut ReservedRecord| {
                reserved.volumes.insert(id, disk_gib);
            };
            match self.schedule(&request, add_reservation).await {
                Err(EditError::Unschedulable(refusals)) => last_refusals = Some(refusals),
                result => return result,
            }
        }
        Err(last_refusals.map_or(EditError::NoOtherNode, EditError::Unschedulable))
    }

    /// Releases the listed volumes' reservations on each node, and those of `instance` on the same nodes.
    pub(super) async fn release_reservations(
        &mut self,
        volumes: BTreeMap<String, Vec<Uuid>>,
        instance: Option<Uuid>,
    ) -> Result<(), EditError> {
        for (node, volumes) in volumes {
            let release = |reserved: &mut ReservedRecord| {
                reserved.volumes.retain(|volume, _| !volumes.contains(volume));
                reserved.instances.retain(|id, _| Some(*id) != instance);
            };
            self.reserve(&node, release).await?;
        }
        Ok(())
    }
}
