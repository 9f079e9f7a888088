//! User-requested migration of instances between nodes.
//!
//! Capacity is reserved at the destination and the disks are copied. Once the guest has stopped running on
//! the source, one commit switches the instance's node. Replicas that are in sync on a third node stay until the
//! source has read its own copies.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::MoveMode;
use uuid::Uuid;

use super::{Change, EditError, disks::node_mismatch, standby::with_replica_on, transaction::Transaction};
use crate::{
    hosts::{Standby, check_node, pool_fault},
    metadata::{
        keys::{self, Kind},
        records::{
            CordonRecord, DeletionRecord, GroupRecord, GuestRecord, HostRecord, InstanceRecord, LiveMove,
            ReservedRecord, SnapshotState, VolumeRecord,
        },
    },
    platform::Platform,
    quota::gib,
    spec,
};

/// Volume records with the versions at which they were read.
pub(super) type Volumes = Vec<(Uuid, Version, VolumeRecord)>;

/// Starts, redirects or cancels an instance's move.
#[derive(Debug)]
pub(crate) struct MoveInstance<'a> {
    pub(crate) id: Uuid,
    /// The destination, or `None` for any node with capacity. The current node cancels a move.
    pub(crate) node: Option<&'a str>,
    /// How long the guest may take to shut down.
    pub(crate) timeout_s: u32,
    pub(crate) mode: MoveMode,
}

impl Change for MoveInstance<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, node, timeout_s, mode } = *self;
        let timeout_s = spec::validate_shutdown_timeout(timeout_s)?;
        let (version, record) = transaction.instance(id).await?;
        super::attachments::ensure_not_rebuilding(&record)?;
        let current_destination = record.destination.as_deref();
        let is_same_destination = match node {
            Some(node) => current_destination.unwrap_or(&record.machine) == node,
            None => current_destination.is_some(),
        };
        let source = transaction.hosts.get(&record.machine).map(|host| host.record).unwrap_or_default();
        let report = transaction.records.peek::<GuestRecord>(&keys::guest(&record.machine, id)).await?;
        let running = report.and_then(|(_, guest)| guest.platform);
        let platform = running.unwrap_or_else(|| Platform::at_next_start(record.hardware.as_ref(), &source));
        if is_same_destination {
            let Some(destination) = current_destination.filter(|_| mode != MoveMode::Unspecified) else {
                return Ok(record);
            };
            let live_move = transaction.live_move(&platform, &source, destination, mode)?;
            if live_move == record.live_move {
                return Ok(record);
            }
            let record = InstanceRecord { live_move, patience_s: timeout_s, ..record };
            return transaction.bump_generation(id, version, record, "move");
        }
        let snapshots = transaction.snapshots_of(id).await?;
        if let Some(snapshot) = snapshots.first().filter(|_| source.capabilities.is_none()) {
            return Err(EditError::in_use(Kind::Instance, "snapshot", snapshot.id));
        }
        if snapshots
            .iter()
            .any(|snapshot| snapshot.record.is_temporary && snapshot.record.state != SnapshotState::Going)
        {
            return Err(EditError::Precondition(
                "a backup or an export of the instance is running; move it afterwards",
            ));
        }
        if !record.detaching.is_empty() {
            return Err(EditError::Precondition(
                "the guest has not released a volume that is being detached",
            ));
        }
        transaction.require_project_unchanged();
        let volumes = transaction.volumes(&record).await?;
        let mut destination = None;
        let mut live_move = None;
        if node != Some(&record.machine) {
            let can_start = |host: &HostRecord| match host.capabilities {
                None if !snapshots.is_empty() => {
                    Err("it runs an older release, which takes no snapshots".to_owned())
                }
                _ => check_node(&record, host),
            };
            let can_migrate_live =
                |host: &HostRecord| can_start(host).and_then(|()| platform.check_migration(&source, host));
            let mut preferences = vec![transaction.nodes_for_new_work(node, can_start).await?];
            if let Ok(Some(live_nodes)) = transaction.nodes_for_new_work(node, can_migrate_live).await {
                preferences.insert(0, Some(live_nodes));
            }
            let chosen = transaction.reserve_destination((id, &record), &volumes, node, &preferences).await?;
            live_move = transaction.live_move(&platform, &source, &chosen, mode)?;
            destination = Some(chosen);
        }
        transaction.change_destination((id, &record), volumes, destination.as_ref()).await?;
        let record = InstanceRecord { destination, live_move, patience_s: timeout_s, ..record };
        transaction.bump_generation(id, version, record, "move")
    }
}

/// Points the replicas of a moving instance at its destination. The source node commits this once it has read
/// the disks whose replicas are in sync.
#[derive(Debug)]
pub(crate) struct RedirectReplicas<'a> {
    pub(crate) id: Uuid,
    /// The source node.
    pub(crate) node: &'a str,
    pub(crate) destination: &'a str,
}

impl Change for RedirectReplicas<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, destination } = *self;
        let (version, record) = transaction.instance(id).await?;
        if record.machine != node || record.destination.as_deref() != Some(destination) {
            // The move was cancelled or superseded.
            return Ok(());
        }
        transaction.records.require_unchanged(keys::object(Kind::Instance, transaction.project, id), version);
        let volumes = transaction.volumes(&record).await?;
        let Some(host) = transaction.hosts.get(destination).filter(|host| !host.is_dead) else {
            return Err(EditError::ReplicaFault(format!("node {destination} is down")));
        };
        let mut pools = volumes.iter().map(|(_, _, volume)| volume.pool.as_str());
        if let Some(fault) = pools.find_map(|pool| pool_fault(destination, &host.record, pool)) {
            return Err(EditError::ReplicaFault(fault.reason));
        }
        transaction.relocate_replicas(volumes, destination).await
    }
}

/// Switches an instance to its destination, which has all of its data. The source node commits this after it
/// has stopped or permanently paused the guest.
#[derive(Debug)]
pub(crate) struct CompleteMove<'a> {
    pub(crate) id: Uuid,
    /// The source node.
    pub(crate) node: &'a str,
    /// Whether the source's files are still in sync with the destination's.
    pub(crate) is_clean: bool,
    /// The generation that the destination was prepared for.
    pub(crate) generation: u64,
    /// The live migration that transferred the guest's memory, if any.
    pub(crate) migration: Option<Uuid>,
}

impl Change for CompleteMove<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, node, is_clean, generation, migration } = *self;
        let (version, record) = transaction.instance(id).await?;
        let Some(destination) =
            record.destination.clone().filter(|_| record.machine == node && record.generation == generation)
        else {
            // The move has already completed, or was cancelled or superseded.
            return Ok(());
        };
        let mut released = Vec::new();
        for (volume, version, before) in transaction.volumes(&record).await? {
            if before.machine.is_none() {
                released.push(volume);
                continue;
            }
            if !before.copies.contains(&destination) {
                return Err(node_mismatch(volume, node, &destination));
            }
            // If the instance needs a replica, the source's file becomes that replica.
            let replica_node = record.recovers.then(|| node.to_owned());
            if replica_node.is_none() {
                released.push(volume);
                transaction.request_file_deletion(volume, node).await?;
            }
            let moved = VolumeRecord { machine: Some(destination.clone()), ..before };
            let updated = match replica_node {
                // The source's file has every snapshot that the destination has received.
                Some(node) if is_clean => {
                    VolumeRecord { twin: Some(node.clone()), copies: [node].into(), ..moved }
                }
                node => moved.with_empty_replica(node),
            };
            transaction.replace((Kind::Volume, volume), version, &updated)?;
        }
        transaction.release_reservations([(node.to_owned(), released)].into(), Some(id)).await?;
        transaction.ensure_lease_if(record.is_leased, &destination).await?;
        transaction.update_group_member((id, &record), &destination).await?;
        let epoch = record.epoch + 1;
        let record = InstanceRecord {
            machine: destination,
            destination: None,
            live_move: None,
            migration,
            epoch,
            ..record
        };
        transaction.replace((Kind::Instance, id), version, &record)
    }
}

impl Transaction<'_, '_> {
    /// Chooses the kind of live migration, or `None` for a move with a restart.
    fn live_move(
        &self,
        platform: &Platform,
        from: &HostRecord,
        to: &str,
        mode: MoveMode,
    ) -> Result<Option<LiveMove>, EditError> {
        let destination = self.hosts.get(to).map(|host| host.record).unwrap_or_default();
        match (mode, platform.check_migration(from, &destination)) {
            (MoveMode::Restart, _) | (MoveMode::Unspecified, Err(_)) => Ok(None),
            (_, Err(reason)) => Err(EditError::Unsupported {
                node: to.to_owned(),
                reason: format!("{reason}; move it with a restart"),
            }),
            (MoveMode::Paused, Ok(())) => Ok(Some(LiveMove::Paused)),
            (_, Ok(())) => Ok(Some(LiveMove::Running)),
        }
    }

    /// Releases the reservations at the current destination, and points the instance's volumes and group at
    /// the next one, if any.
    pub(super) async fn change_destination(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        volumes: Volumes,
        next: Option<&String>,
    ) -> Result<(), EditError> {
        let mut to_release = record.destination.iter().map(|before| (before.clone(), Vec::new())).collect();
        self.redirect_replicas(record, volumes, next, &mut to_release).await?;
        self.release_reservations(to_release, Some(id)).await?;
        self.update_group_member((id, record), next.unwrap_or(&record.machine)).await
    }

    /// Updates the instance's node in its group. A move records its destination, so that concurrent moves
    /// cannot choose the same one.
    pub(super) async fn update_group_member(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        node: &str,
    ) -> Result<(), EditError> {
        let Some(group) = record.group else { return Ok(()) };
        let (version, mut record): (_, GroupRecord) = self.object(Kind::Group, group).await?;
        record.members.insert(id, node.to_owned());
        self.replace((Kind::Group, group), version, &record)
    }

    /// Points the volumes' replicas at the new destination, if any, unless the instance's node must read its
    /// disks first. Adds obsolete reservations to `to_release`.
    async fn redirect_replicas(
        &mut self,
        record: &InstanceRecord,
        volumes: Volumes,
        destination: Option<&String>,
        to_release: &mut BTreeMap<String, Vec<Uuid>>,
    ) -> Result<(), EditError> {
        let is_in_sync_elsewhere =
            |volume: &VolumeRecord| volume.copies.iter().any(|node| Some(node) != destination);
        let is_deferred = record.recovers
            && self.hosts.replicates_snapshots(&record.machine)
            && volumes.iter().any(|(_, _, volume)| is_in_sync_elsewhere(volume));
        // A cancelled move keeps the replicas if the instance needs them for failover.
        let keeps_replicas = is_deferred || (destination.is_none() && record.recovers);
        for (volume, version, before) in volumes {
            if let Some(previous) =
                record.destination.as_ref().filter(|node| before.twin.as_ref() != Some(node))
            {
                // The volume has a reservation at the old destination, but no replica.
                to_release.entry(previous.clone()).or_default().push(volume);
            }
            if before.machine.is_none() || before.twin.as_ref() == destination || keeps_replicas {
                continue;
            }
            if let Some(replica_node) = &before.twin {
                to_release.entry(replica_node.clone()).or_default().push(volume);
            }
            let redirected = match destination.filter(|_| record.recovers) {
                Some(destination) => with_replica_on(destination, before),
                None => {
                    if let Some(replica_node) = &before.twin {
                        let copied_since = (!before.copies.contains(replica_node)).then_some(version.0);
                        self.put_deletion(volume, replica_node, &DeletionRecord { copied_since }).await?;
                    }
                    before.with_empty_replica(destination.cloned())
                }
            };
            self.replace((Kind::Volume, volume), version, &redirected)?;
        }
        Ok(())
    }

    /// Reads the records of an instance's volumes.
    pub(super) async fn volumes(&mut self, record: &InstanceRecord) -> Result<Volumes, EditError> {
        let mut volumes = Volumes::new();
        for disk in &record.disks {
            let (version, volume): (_, VolumeRecord) = self.object(Kind::Volume, disk.volume).await?;
            volumes.push((disk.volume, version, volume));
        }
        Ok(volumes)
    }

    /// Reserves capacity for an instance and its disks on another node. Within each preferred set, nodes that
    /// already hold replicas are tried first.
    async fn reserve_destination(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        volumes: &[(Uuid, Version, VolumeRecord)],
        node: Option<&str>,
        preferences: &[Option<BTreeSet<String>>],
    ) -> Result<String, EditError> {
        let is_drain = self.records.peek::<CordonRecord>(&keys::cordon(&record.machine)).await?.is_some();
        let hosts = self.hosts.all().await?;
        let replica_nodes: BTreeSet<String> =
            volumes.iter().filter_map(|(_, _, volume)| volume.twin.clone()).collect();
        let is_other = |name: &&String| **name != record.machine && !replica_nodes.contains(*name);
        let others: BTreeSet<String> = hosts.keys().filter(is_other).cloned().collect();
        let group = match record.group {
            Some(group) => Some(self.object::<GroupRecord>(Kind::Group, group).await?.1),
            None => None,
        };
        let mut members = group.as_ref().map(|group| group.members.clone()).unwrap_or_default();
        members.remove(&id);
        let compute = self.compute_resources(record);
        let mut last_refusals = None;
        let sizes_gib: BTreeMap<Uuid, u64> =
            volumes.iter().map(|(id, _, volume)| (*id, gib(volume.size_bytes))).collect();
        let within = |set: &Option<BTreeSet<String>>| {
            [&replica_nodes, &others].map(|nodes| nodes & set.as_ref().unwrap_or(nodes))
        };
        let choices: Vec<_> = preferences.iter().flat_map(within).collect();
        let choices = choices.iter().filter(|candidates| !candidates.is_empty());
        // A drain is a planned loss of the node, which is what standby capacity is kept for.
        let mut attempts: Vec<_> = choices.clone().map(|candidates| (Standby::Keep, candidates)).collect();
        attempts.extend(choices.filter(|_| is_drain).map(|candidates| (Standby::Use, candidates)));
        for (standby, candidates) in attempts {
            let is_replicated = |volume: &VolumeRecord| {
                volume.twin.as_ref().is_some_and(|replica_node| candidates.contains(replica_node))
            };
            let to_copy = volumes.iter().filter(|(_, _, volume)| !is_replicated(volume));
            let disk_gib = to_copy.map(|(_, _, volume)| gib(volume.size_bytes)).sum();
            let group = group.as_ref().map(|group| group.as_rule(&members));
            let resources = Resources { disk_gib, ..compute };
            let request =
                PlacementRequest { resources, machine: node, among: Some(candidates), zone: None, group };
            let add_reservation = |reserved: &mut ReservedRecord| {
                reserved.instances.insert(id, compute);
                reserved.volumes.extend(&sizes_gib);
            };
            match self.schedule_with(standby, &request, add_reservation).await {
                Err(EditError::Unschedulable(refusals)) => {
                    // A set without the requested node yields no reasons, and must not hide the real one.
                    if last_refusals.is_none() || !refusals.reasons().is_empty() {
                        last_refusals = Some(refusals);
                    }
                }
                result => return result,
            }
        }
        Err(last_refusals.map_or(EditError::NoOtherNode, EditError::Unschedulable))
    }
}
