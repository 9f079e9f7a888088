//! Failover of instances from lost nodes, and the leases that decide which node may run them.

use std::collections::BTreeMap;

use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, Stored, moves::Volumes, transaction::Transaction};
use crate::{
    hosts::Standby,
    metadata::{
        keys::{self, Kind},
        leases::LeaseRecord,
        records::{
            GroupRecord, InstanceRecord, ReservedRecord, RestoreProgress, SnapshotRecord, SnapshotState,
            VolumeRecord,
        },
    },
    standby::{FailoverTargets, can_fail_over, members_after_failure, survives_failover},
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

/// An instance's switch to its replicas.
#[derive(Debug)]
pub(super) struct Switch {
    pub(super) id: Uuid,
    pub(super) version: Version,
    pub(super) record: InstanceRecord,
    pub(super) volumes: Volumes,
    pub(super) targets: FailoverTargets,
    /// What happened, as a clause for messages.
    pub(super) cause: String,
    /// Whether the files on the instance's node remain replicas in sync.
    pub(super) is_source_intact: bool,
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
        let volumes = transaction.volumes(&record).await?;
        let hosts = transaction.hosts.all().await?;
        let targets =
            FailoverTargets::new(&hosts, lost_node, volumes.iter().map(|(id, _, volume)| (*id, volume)));
        if targets.nodes.is_empty() {
            // An error makes the caller try again, which succeeds if the replica's drive returns.
            return targets.fault.map_or(Ok(Recovery::NotMoved), |fault| Err(EditError::ReplicaFault(fault)));
        }
        let cause = format!("node {lost_node} was lost");
        let switch = Switch { id, version, record, volumes, targets, cause, is_source_intact: false };
        Ok(Recovery::MovedTo(transaction.switch_to_replicas(switch).await?))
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

    /// Reassigns an instance to a node that has its replicas, and returns that node. Its guest must have stopped.
    pub(super) async fn switch_to_replicas(&mut self, switch: Switch) -> Result<String, EditError> {
        let Switch { id, version, mut record, mut volumes, mut targets, cause, is_source_intact } = switch;
        let source = record.machine.clone();
        targets.nodes = self.capable_nodes(&record, &targets.nodes)?;
        let node = self.reschedule((id, &record), &targets, &source).await?;
        self.ensure_lease_if(record.is_leased, &node).await?;
        let is_lost = |snapshot, record: &SnapshotRecord| {
            !survives_failover(snapshot, record, volumes.iter().map(|(id, _, volume)| (*id, volume)))
        };
        let reason = format!(
            "it had no replica when {cause}; once its file is readable, an operator finds it in: photon vm orphan list"
        );
        let has_lost_snapshots = self.fail_snapshots(id, &reason, is_lost).await?;
        volumes.retain(|(_, _, volume)| volume.machine.is_some());
        for (volume, version, before) in volumes {
            let moved = VolumeRecord { machine: Some(node.clone()), ..before };
            // A file with lost snapshots is set aside. Any other can become a replica again.
            let moved = if is_source_intact && !has_lost_snapshots {
                VolumeRecord { twin: Some(source.clone()), copies: [source.clone()].into(), ..moved }
            } else {
                moved.with_empty_replica(Some(source.clone()))
            };
            self.replace((Kind::Volume, volume), version, &moved)?;
        }
        if let Some(restore) = &mut record.restore
            && restore.generation > self.applied_generation(id, &source).await?
        {
            match restore.progress {
                RestoreProgress::Requested => {
                    let reason = format!("the snapshot was not restored, because {cause}");
                    record.rollback = Some((record.generation + 1, reason));
                    restore.generation = 0;
                }
                RestoreProgress::Reverting => restore.progress = RestoreProgress::Interrupted,
                _ => {}
            }
        }
        let epoch = record.epoch + 1;
        let record =
            InstanceRecord { machine: node.clone(), destination: None, live_move: None, epoch, ..record };
        self.bump_generation(id, version, record, "recover")?;
        Ok(node)
    }

    /// Marks those snapshots of an instance as failed whose data is lost. Returns whether there were any.
    pub(super) async fn fail_snapshots(
        &mut self,
        instance: Uuid,
        reason: &str,
        is_lost: impl Fn(Uuid, &SnapshotRecord) -> bool + Send,
    ) -> Result<bool, EditError> {
        let snapshots = self.snapshots_of(instance).await?;
        let is_live = |state| matches!(state, SnapshotState::Wanted | SnapshotState::Ready);
        let mut has_failed_any = false;
        for Stored { id, version, record, .. } in snapshots {
            if is_live(record.state) && is_lost(id, &record) {
                let error = reason.to_owned();
                let record = SnapshotRecord { state: SnapshotState::Failed, error, ..record };
                self.replace((Kind::Snapshot, id), version, &record)?;
                has_failed_any = true;
            }
        }
        Ok(has_failed_any)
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
            let volumes = record.disks.iter().map(|disk| disk.volume).collect();
            self.release_reservations([(other.clone(), volumes)].into(), Some(id)).await?;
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
