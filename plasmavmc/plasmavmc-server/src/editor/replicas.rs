//! Placement of volume replicas, and tracking of which are in sync.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use plasmavmc_placement::{PlacementRequest, Resources};
use uuid::Uuid;

use super::{Change, EditError, disks::node_mismatch, standby::with_replica_on, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{InstanceRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
};

/// Chooses a node for a volume's replica, unless the current one is alive and suitable. This serves moves, and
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
        let is_suitable = |replica_node: &String| {
            is_alive(replica_node)
                && preferred_node
                    .is_none_or(|preferred_node| preferred_node == replica_node || !is_alive(preferred_node))
        };
        if record.twin.as_ref().is_some_and(is_suitable) {
            return Ok(record);
        }
        let zone = hosts.get(node).map_or("", |host| host.record.zone.as_str());
        let others = hosts.iter().filter(|(name, _)| *name != node);
        let others: BTreeSet<String> = others.map(|(name, _)| name.clone()).collect();
        // Prefer another zone, because nodes in one zone may fail together.
        let is_in_other_zone = |name: &&String| hosts.get(*name).is_some_and(|host| host.record.zone != zone);
        let other_zones: BTreeSet<String> = others.iter().filter(is_in_other_zone).cloned().collect();
        let preferred_node = preferred_node
            .filter(|preferred_node| is_alive(preferred_node))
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
        let replica_node = transaction.schedule_replica(id, gib(record.size_bytes), &preferences).await?;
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
        if let Some(replica) = replica {
            for former in mem::take(&mut record.former_replicas) {
                if former != replica && former != node {
                    transaction.request_file_deletion(id, &former).await?;
                }
            }
        } else {
            // The guest is paused until this is recorded, and cannot even shut down.
            transaction.use_disk_reserve();
        }
        transaction.replace((Kind::Volume, id), version, &record)
    }
}

pub(super) fn ensure_on_node(id: Uuid, record: &VolumeRecord, node: &str) -> Result<(), EditError> {
    match record.machine.as_deref() {
        Some(current) if current == node => Ok(()),
        other => Err(node_mismatch(id, other.unwrap_or_default(), node)),
    }
}

impl Transaction<'_, '_> {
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
