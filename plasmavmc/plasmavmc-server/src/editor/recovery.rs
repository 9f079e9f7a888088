//! Failover of instances from lost nodes, and the leases that decide which node may run them.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, Stored, transaction::Transaction};
use crate::{
    hosts::Standby,
    metadata::{
        keys::{self, Kind},
        leases::LeaseRecord,
        records::{
            GroupRecord, InstanceRecord, ReservedRecord, RestoreRecord, SnapshotRecord, SnapshotState,
            VolumeRecord,
        },
    },
    standby::{FailoverTargets, can_fail_over, members_after_failure},
};

/// Reassigns an instance from a lost node to one that has replicas of all its volumes.
#[derive(Debug)]
pub(crate) struct RecoverInstance<'a> {
    pub(crate) id: Uuid,
    pub(crate) lost_node: &'a str,
    /// The node that has taken over the lost node's lease.
    pub(crate) owner: &'a str,
}

/// The outcome of a failover attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// The instance now belongs to this node.
    MovedTo(String),
    /// The instance waits for its node: failover is disabled, or no other node has all of its data.
    NotMoved,
    /// The caller does not hold the lost node's lease.
    NotLeaseOwner,
}

impl Change for RecoverInstance<'_> {
    type Output = Recovery;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Recovery, EditError> {
        let Self { id, lost_node, owner } = *self;
        let lease_key = keys::lease(lost_node);
        match transaction.records.read::<LeaseRecord>(&lease_key).await? {
            Some((version, record)) if record.owner == owner => {
                transaction.records.require_unchanged(lease_key, version)
            }
            _ => return Ok(Recovery::NotLeaseOwner),
        }
        let key = keys::object(Kind::Instance, transaction.project, id);
        let entry = transaction.records.read::<InstanceRecord>(&key).await?;
        let entry = entry.filter(|(_, record)| record.machine == lost_node && can_fail_over(record));
        let Some((version, record)) = entry else { return Ok(Recovery::NotMoved) };
        let mut volumes = transaction.volumes(&record).await?;
        let hosts = transaction.hosts.all().await?;
        let mut targets =
            FailoverTargets::new(&hosts, lost_node, volumes.iter().map(|(id, _, volume)| (*id, volume)));
        if targets.nodes.is_empty() {
            return Ok(Recovery::NotMoved);
        }
        targets.nodes = transaction.capable_nodes(&record, &targets.nodes)?;
        let node = transaction.reschedule((id, &record), &targets, lost_node).await?;
        transaction.ensure_lease_if(true, &node).await?;
        volumes.retain(|(_, _, volume)| volume.machine.is_some());
        for (volume, version, before) in volumes {
            // The lost node's file can become a replica when that node returns.
            let node = Some(node.clone());
            let replica_node = Some(lost_node.to_owned());
            let record =
                VolumeRecord { machine: node, twin: replica_node, copies: BTreeSet::new(), ..before };
            transaction.replace((Kind::Volume, volume), version, &record)?;
        }
        let reason = format!("it was stored on node {lost_node}, which was lost");
        transaction.fail_snapshots(id, &reason, |_| true).await?;
        let epoch = record.epoch + 1;
        let destination = None;
        let mut record = InstanceRecord { machine: node.clone(), destination, epoch, ..record };
        if let Some(restore) = record.restore
            && restore.generation > transaction.applied_generation(id, lost_node).await?
        {
            let reason = format!("the snapshot was not restored, because it was lost with node {lost_node}");
            record.rollback = Some((record.generation + 1, reason));
            record.restore = Some(RestoreRecord { generation: 0, ..restore });
        }
        transaction.bump_generation(id, version, record, "recover")?;
        Ok(Recovery::MovedTo(node))
    }
}

/// Sets an instance's `is_leased` to match its `recovers` setting, and returns the new value.
///
/// The instance's node commits this only when it is safe: either no guest is running, or the guest will stop
/// when the lease expires.
#[derive(Debug)]
pub(crate) struct SyncLeaseMode<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
}

impl Change for SyncLeaseMode<'_> {
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let Self { id, node } = *self;
        let (version, before) = transaction.instance(id).await?;
        if before.machine != node {
            return Err(EditError::Missing { kind: Kind::Instance, id_or_name: id.to_string() });
        }
        let is_leased = before.recovers;
        if is_leased == before.is_leased {
            return Ok(is_leased);
        }
        if is_leased {
            let lease_key = keys::lease(node);
            let entry = transaction.records.read::<LeaseRecord>(&lease_key).await?;
            let (version, record) = entry.unwrap_or_else(|| (Version::ABSENT, LeaseRecord::new(node)));
            // Rewrite the lease, so that a concurrent release conflicts.
            transaction.records.replace(lease_key, version, &record)?;
        }
        transaction.replace((Kind::Instance, id), version, &InstanceRecord { is_leased, ..before })?;
        Ok(is_leased)
    }
}

/// Releases a node's lease, unless its reservations have changed since the caller read them. Returns whether
/// the lease is gone.
#[derive(Debug)]
pub(crate) struct EndLease<'a> {
    pub(crate) node: &'a str,
    pub(crate) owner: &'a str,
    /// The version of the node's reservations that the caller read.
    pub(crate) reserved: Version,
}

impl Change for EndLease<'_> {
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let lease_key = keys::lease(self.node);
        let reserved_key = keys::reserved(self.node);
        let Some((version, record)) = transaction.records.read::<LeaseRecord>(&lease_key).await? else {
            return Ok(true);
        };
        let entry = transaction.records.read::<ReservedRecord>(&reserved_key).await?;
        let reserved_version = entry.map_or(Version::ABSENT, |(version, _)| version);
        if record.owner != self.owner || reserved_version != self.reserved {
            return Ok(false);
        }
        transaction.records.require_unchanged(reserved_key, reserved_version);
        transaction.records.delete(lease_key, version);
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    /// For a leased instance, ensures that the node has a lease, so that other nodes detect its loss.
    pub(super) async fn ensure_lease_if(&mut self, is_leased: bool, node: &str) -> Result<(), EditError> {
        if !is_leased {
            return Ok(());
        }
        let lease_key = keys::lease(node);
        match self.records.read::<LeaseRecord>(&lease_key).await? {
            Some((version, _)) => self.records.require_unchanged(lease_key, version),
            None => self.records.create(lease_key, &LeaseRecord::new(node))?,
        }
        Ok(())
    }

    /// Marks those snapshots of an instance as failed whose data is lost.
    pub(super) async fn fail_snapshots(
        &mut self,
        instance: Uuid,
        reason: &str,
        is_lost: impl Fn(Uuid) -> bool + Send,
    ) -> Result<(), EditError> {
        let snapshots = self.snapshots_of(instance).await?;
        let is_live = |state| matches!(state, SnapshotState::Wanted | SnapshotState::Ready);
        for Stored { id, version, record, .. } in snapshots {
            if is_live(record.state) && is_lost(id) {
                let error = reason.to_owned();
                let record = SnapshotRecord { state: SnapshotState::Failed, error, ..record };
                self.replace((Kind::Snapshot, id), version, &record)?;
            }
        }
        Ok(())
    }

    /// Chooses another node for an instance, and moves its reservation and group membership there.
    async fn reschedule(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        targets: &FailoverTargets,
        lost_node: &str,
    ) -> Result<String, EditError> {
        let mut group = match record.group {
            Some(group) => Some((group, self.object::<GroupRecord>(Kind::Group, group).await?)),
            None => None,
        };
        // Members that are still on the lost node do not constrain the placement.
        let members = |group| members_after_failure(group, (id, lost_node), &BTreeMap::new());
        let others = group.as_ref().map(|(_, (_, group))| members(group)).unwrap_or_default();
        let (_, source): (_, ReservedRecord) =
            self.records.peek(&keys::reserved(lost_node)).await?.unwrap_or_default();
        let compute = source.instances.get(&id).copied().unwrap_or_else(|| self.compute_resources(record));
        let rule = group.as_ref().map(|(_, (_, group))| group.as_rule(&others));
        let (request, fallback) = targets.requests(compute, rule, source.standby.get(&id));
        let add_reservation = |reserved: &mut ReservedRecord| {
            reserved.instances.insert(id, compute);
            reserved.volumes.extend(&targets.new_gib);
        };
        let node = match targets.destination(record) {
            Some(destination) => destination.clone(),
            None => match (self.schedule_with(Standby::Use, &request, add_reservation).await, fallback) {
                (Err(EditError::Unschedulable(_)), Some(fallback)) => {
                    self.schedule_with(Standby::Use, &fallback, add_reservation).await?
                }
                (result, _) => result?,
            },
        };
        if let Some(other) = record.destination.as_ref().filter(|other| **other != node) {
            self.release_reservations(
                [(other.clone(), targets.new_gib.keys().copied().collect())].into(),
                Some(id),
            )
            .await?;
        }
        let release = |reserved: &mut ReservedRecord| {
            reserved.instances.remove(&id);
            reserved.volumes.retain(|volume, _| !targets.new_gib.contains_key(volume));
        };
        self.reserve(lost_node, release).await?;
        if let Some((group, (version, record))) = &mut group {
            record.members.insert(id, node.clone());
            self.replace((Kind::Group, *group), *version, record)?;
        }
        Ok(node)
    }
}
