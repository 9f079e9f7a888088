//! Instances that are started elsewhere when their machine is lost, and the leases that decide who may run them.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_placement::{PlacementRequest, Resources};
use uuid::Uuid;

use super::{Change, EditError, Stored, instances::size, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{
            GroupRecord, InstanceRecord, LeaseRecord, ReservedRecord, SnapshotRecord, SnapshotState,
            VolumeRecord,
        },
    },
    quota::gib,
};

/// Puts an instance of a lost machine at another one that has all of its data.
#[derive(Debug)]
pub(crate) struct RecoverInstance<'a> {
    pub(crate) id: Uuid,
    /// The machine that is lost.
    pub(crate) lost: &'a str,
    /// The machine that has taken its lease.
    pub(crate) owner: &'a str,
}

/// What has become of an instance of a lost machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// It is at this machine from now on.
    At(String),
    /// It waits for its own: it is not to be started elsewhere, or nobody else has all of its data.
    Stays,
    /// Another machine decides.
    NotOurs,
}

impl Change for RecoverInstance<'_> {
    type Made = Recovery;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Recovery, EditError> {
        let Self { id, lost, owner } = *self;
        let lease = keys::lease(lost);
        match transaction.records.read::<LeaseRecord>(&lease).await? {
            Some((version, record)) if record.owner == owner => transaction.records.keep(lease, version),
            _ => return Ok(Recovery::NotOurs),
        }
        let key = keys::object(Kind::Instance, transaction.project, id);
        let found = transaction.records.read::<InstanceRecord>(&key).await?;
        let may_run = |record: &InstanceRecord| record.recovers && record.is_leased && !record.is_going;
        let found = found.filter(|(_, record)| record.machine == lost && may_run(record));
        let Some((version, record)) = found else { return Ok(Recovery::Stays) };
        let data = transaction.data(&record, lost).await?;
        if data.machines.is_empty() {
            return Ok(Recovery::Stays);
        }
        let machine = transaction.rehouse((id, &record), &data, lost).await?;
        transaction.watch_if(true, &machine).await?;
        for (volume, version, before) in data.volumes {
            // What the lost machine has may be made a copy again when it is back.
            let (machine, twin) = (Some(machine.clone()), Some(lost.to_owned()));
            let record = VolumeRecord { machine, twin, copies: BTreeSet::new(), ..before };
            transaction.replace((Kind::Volume, volume), version, &record)?;
        }
        transaction.lose_snapshots(id, lost).await?;
        let (epoch, destination) = (record.epoch + 1, None);
        let record = InstanceRecord { machine: machine.clone(), destination, epoch, ..record };
        transaction.order(id, version, record, "recover")?;
        Ok(Recovery::At(machine))
    }
}

/// Has an instance be leased from now on if its owner wants it to recover, or not any more. Returns whether it is.
///
/// Its machine does this when that cannot be wrong: no guest runs, or one that ends with the lease.
#[derive(Debug)]
pub(crate) struct SettleLease<'a> {
    pub(crate) id: Uuid,
    pub(crate) machine: &'a str,
}

impl Change for SettleLease<'_> {
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let Self { id, machine } = *self;
        let (version, before) = transaction.instance(id).await?;
        if before.machine != machine {
            return Err(EditError::Missing { kind: Kind::Instance, named: id.to_string() });
        }
        let is_leased = before.recovers;
        if is_leased == before.is_leased {
            return Ok(is_leased);
        }
        if is_leased {
            let lease = keys::lease(machine);
            let found = transaction.records.read::<LeaseRecord>(&lease).await?;
            let (version, record) = found.unwrap_or_else(|| (Version::ABSENT, LeaseRecord::new(machine)));
            // Whoever is about to give it up sees that it has changed.
            transaction.records.replace(lease, version, &record)?;
        }
        transaction.replace((Kind::Instance, id), version, &InstanceRecord { is_leased, ..before })?;
        Ok(is_leased)
    }
}

/// Gives up the lease of a machine, unless somebody has put something there since that was looked at. Returns whether there is none any more.
#[derive(Debug)]
pub(crate) struct EndLease<'a> {
    pub(crate) machine: &'a str,
    pub(crate) owner: &'a str,
    /// What was reserved there.
    pub(crate) reserved: Version,
}

impl Change for EndLease<'_> {
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let (lease, reserved) = (keys::lease(self.machine), keys::reserved(self.machine));
        let Some((version, record)) = transaction.records.read::<LeaseRecord>(&lease).await? else {
            return Ok(true);
        };
        let found = transaction.records.read::<ReservedRecord>(&reserved).await?;
        let found = found.map_or(Version::ABSENT, |(version, _)| version);
        if record.owner != self.owner || found != self.reserved {
            return Ok(false);
        }
        transaction.records.keep(reserved, found);
        transaction.records.delete(lease, version);
        Ok(true)
    }
}

/// The disks of an instance, and where it could be.
struct Data {
    /// Those that have data somewhere.
    volumes: Vec<(Uuid, Version, VolumeRecord)>,
    /// The sizes of the others.
    new_gib: BTreeMap<Uuid, u64>,
    /// They have all of it.
    machines: BTreeSet<String>,
}

impl Transaction<'_, '_> {
    /// Makes sure that others notice when a machine is lost, if something there is leased.
    pub(super) async fn watch_if(&mut self, is_leased: bool, machine: &str) -> Result<(), EditError> {
        if !is_leased {
            return Ok(());
        }
        let lease = keys::lease(machine);
        match self.records.read::<LeaseRecord>(&lease).await? {
            Some((version, _)) => self.records.keep(lease, version),
            None => self.records.create(lease, &LeaseRecord::new(machine))?,
        }
        Ok(())
    }

    /// Snapshots are in the files of the lost machine alone.
    async fn lose_snapshots(&mut self, instance: Uuid, lost: &str) -> Result<(), EditError> {
        let snapshots = self.snapshots_of(instance).await?;
        let left = |state| matches!(state, SnapshotState::Wanted | SnapshotState::Ready);
        for Stored { id, version, record, .. } in snapshots {
            if left(record.state) {
                let error = format!("it was at node {lost}, which was lost");
                let record = SnapshotRecord { state: SnapshotState::Failed, error, ..record };
                self.replace((Kind::Snapshot, id), version, &record)?;
            }
        }
        Ok(())
    }

    /// Looks for all data of an instance whose machine is lost.
    async fn data(&mut self, record: &InstanceRecord, lost: &str) -> Result<Data, EditError> {
        let hosts = self.hosts.all().await?;
        let machines = hosts.keys().filter(|name| *name != lost).cloned().collect();
        let mut data = Data { volumes: Vec::new(), new_gib: BTreeMap::new(), machines };
        for disk in &record.disks {
            let (version, volume): (_, VolumeRecord) = self.object(Kind::Volume, disk.volume).await?;
            if volume.machine.is_some() {
                data.machines.retain(|machine| volume.copies.contains(machine));
                data.volumes.push((disk.volume, version, volume));
            } else {
                data.new_gib.insert(disk.volume, gib(volume.size_bytes));
            }
        }
        Ok(data)
    }

    /// Chooses another machine for an instance, and moves there what it takes and what it is to its group.
    async fn rehouse(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        data: &Data,
        lost: &str,
    ) -> Result<String, EditError> {
        let mut group = match record.group {
            Some(group) => Some((group, self.object::<GroupRecord>(Kind::Group, group).await?)),
            None => None,
        };
        // Those that are at the lost machine as well are nowhere.
        let members = group.as_ref().map(|(_, (_, group))| &group.members).into_iter().flatten();
        let others = members.filter(|(other, machine)| **other != id && *machine != lost);
        let others: BTreeMap<Uuid, String> =
            others.map(|(other, machine)| (*other, machine.clone())).collect();
        let own = size(record);
        let wish = PlacementRequest {
            resources: Resources { disk_gib: data.new_gib.values().sum(), ..own },
            machine: None,
            among: Some(&data.machines),
            zone: None,
            group: group.as_ref().map(|(_, (_, group))| group.as_rule(&others)),
        };
        let take = |reserved: &mut ReservedRecord| {
            reserved.instances.insert(id, own);
            reserved.volumes.extend(&data.new_gib);
        };
        let machine = match &record.destination {
            // It has room there already.
            Some(destination) if data.machines.contains(destination) => destination.clone(),
            _ => self.settle(&wish, take).await?,
        };
        if let Some(other) = record.destination.as_ref().filter(|other| **other != machine) {
            self.free([(other.clone(), data.new_gib.keys().copied().collect())].into(), Some(id)).await?;
        }
        let give_back = |reserved: &mut ReservedRecord| {
            reserved.instances.remove(&id);
            reserved.volumes.retain(|volume, _| !data.new_gib.contains_key(volume));
        };
        self.reserve(lost, give_back).await?;
        if let Some((group, (version, record))) = &mut group {
            record.members.insert(id, machine.clone());
            self.replace((Kind::Group, *group), *version, record)?;
        }
        Ok(machine)
    }
}
