//! Instances that go to another machine because somebody wants that.
//!
//! First there is room for them there, then their disks are copied, and when nothing runs any more where they were, they are there by one commit.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::MoveMode;
use uuid::Uuid;

use super::{
    Change, EditError, disks::apart, hardware::check_node, instances::size, transaction::Transaction,
};
use crate::{
    metadata::{
        keys::Kind,
        records::{
            DeletionRecord, GroupRecord, HostRecord, InstanceRecord, LiveMove, ReservedRecord, SnapshotState,
            VolumeRecord,
        },
    },
    quota::gib,
    spec,
};

/// Volumes, each as it was read.
type Volumes = Vec<(Uuid, Version, VolumeRecord)>;

/// Has an instance go to another machine.
#[derive(Debug)]
pub(crate) struct MoveInstance<'a> {
    pub(crate) id: Uuid,
    /// `None`: whichever has room. Its own: it stays after all.
    pub(crate) machine: Option<&'a str>,
    /// How long its guest may take to switch itself off.
    pub(crate) patience_s: u32,
    pub(crate) mode: MoveMode,
}

impl Change for MoveInstance<'_> {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, machine, patience_s, mode } = *self;
        let patience_s = spec::patience(patience_s)?;
        let (version, record) = transaction.instance(id).await?;
        let goes_to = record.destination.as_deref();
        let is_so = match machine {
            Some(machine) => goes_to.unwrap_or(&record.machine) == machine,
            None => goes_to.is_some(),
        };
        let source = transaction.hosts.get(&record.machine).map(|host| host.record).unwrap_or_default();
        if is_so {
            let Some(destination) = goes_to.filter(|_| mode != MoveMode::Unspecified) else {
                return Ok(record);
            };
            let live_move = transaction.live_move(&record, &source, destination, mode)?;
            if live_move == record.live_move {
                return Ok(record);
            }
            return transaction.order(
                id,
                version,
                InstanceRecord { live_move, patience_s, ..record },
                "move",
            );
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
        transaction.keep_project();
        let volumes = transaction.volumes(&record).await?;
        let (mut destination, mut live_move) = (None, None);
        if machine != Some(&record.machine) {
            let can_start = |host: &HostRecord| match host.capabilities {
                None if !snapshots.is_empty() => {
                    Err("it runs an older release, which takes no snapshots".to_owned())
                }
                _ => check_node(&record, host),
            };
            let can_continue =
                |host: &HostRecord| can_start(host).and_then(|()| check_live(&record, &source, host));
            let mut preferences = vec![transaction.suitable_nodes(machine, can_start).await?];
            if let Ok(Some(better)) = transaction.suitable_nodes(machine, can_continue).await {
                preferences.insert(0, Some(better));
            }
            let chosen = destination
                .insert(transaction.destination((id, &record), &volumes, machine, &preferences).await?);
            live_move = transaction.live_move(&record, &source, chosen, mode)?;
        }
        transaction.change_destination((id, &record), volumes, destination.as_ref()).await?;
        transaction.order(
            id,
            version,
            InstanceRecord { destination, live_move, patience_s, ..record },
            "move",
        )
    }
}

/// Says why a guest cannot continue on another node.
fn check_live(record: &InstanceRecord, from: &HostRecord, to: &HostRecord) -> Result<(), String> {
    match (&from.capabilities, &to.capabilities) {
        _ if from.accelerator != to.accelerator => {
            Err(format!("it uses {}, and not {}", to.accelerator, from.accelerator))
        }
        (Some(from), Some(to)) => record.hardware.clone().unwrap_or_default().check_migration(from, to),
        _ => Err("one of the nodes runs an older release".to_owned()),
    }
}

/// Notes that an instance is at its destination, which has all of its data. Its guest has ended or is paused for good where it was, and whoever has run it says this.
#[derive(Debug)]
pub(crate) struct ArriveInstance<'a> {
    pub(crate) id: Uuid,
    /// Where it was.
    pub(crate) machine: &'a str,
    /// What is left there is as good as what is at the destination.
    pub(crate) is_clean: bool,
    /// The order that the destination was prepared for.
    pub(crate) generation: u64,
    /// The migration that has copied its memory.
    pub(crate) migration: Option<Uuid>,
}

impl Change for ArriveInstance<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, machine, is_clean, generation, migration } = *self;
        let (version, record) = transaction.instance(id).await?;
        let Some(destination) = record
            .destination
            .clone()
            .filter(|_| record.machine == machine && record.generation == generation)
        else {
            // It is there already, or stays.
            return Ok(());
        };
        let mut left = Vec::new();
        for (volume, version, before) in transaction.volumes(&record).await? {
            if before.machine.is_none() {
                left.push(volume);
                continue;
            }
            if !before.copies.contains(&destination) {
                return Err(apart(volume, machine, &destination));
            }
            // What is left may be the next copy, if one is wanted.
            let twin = record.recovers.then(|| machine.to_owned());
            let copies = twin.iter().filter(|_| is_clean).cloned().collect();
            if twin.is_none() {
                left.push(volume);
                transaction.order_deletion(volume, machine).await?;
            }
            let now = VolumeRecord { machine: Some(destination.clone()), twin, copies, ..before };
            transaction.replace((Kind::Volume, volume), version, &now)?;
        }
        transaction.free([(machine.to_owned(), left)].into(), Some(id)).await?;
        transaction.watch_if(record.is_leased, &destination).await?;
        transaction.tell_group((id, &record), &destination).await?;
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
    /// How a guest gets to its destination.
    fn live_move(
        &self,
        record: &InstanceRecord,
        from: &HostRecord,
        to: &str,
        mode: MoveMode,
    ) -> Result<Option<LiveMove>, EditError> {
        match (
            mode,
            check_live(record, from, &self.hosts.get(to).map(|host| host.record).unwrap_or_default()),
        ) {
            (MoveMode::Restart, _) | (MoveMode::Unspecified, Err(_)) => Ok(None),
            (_, Err(why)) => Err(EditError::Unsupported {
                machine: to.to_owned(),
                why: format!("{why}; move it with a restart"),
            }),
            (MoveMode::Paused, Ok(())) => Ok(Some(LiveMove::Paused)),
            (_, Ok(())) => Ok(Some(LiveMove::Running)),
        }
    }

    /// Frees what an instance has at its present destination, and points its volumes and its group at the next one, if any.
    pub(super) async fn change_destination(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        volumes: Volumes,
        next: Option<&String>,
    ) -> Result<(), EditError> {
        let mut free = record.destination.iter().map(|before| (before.clone(), Vec::new())).collect();
        self.redirect(volumes, (next, record.recovers), &mut free).await?;
        self.free(free, Some(id)).await?;
        self.tell_group((id, record), next.unwrap_or(&record.machine)).await
    }

    /// Tells the group of an instance where that is from now on. The others go by where it will be, or two that move would come to one place.
    pub(super) async fn tell_group(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        machine: &str,
    ) -> Result<(), EditError> {
        let Some(group) = record.group else { return Ok(()) };
        let (version, mut record): (_, GroupRecord) = self.object(Kind::Group, group).await?;
        record.members.insert(id, machine.to_owned());
        self.replace((Kind::Group, group), version, &record)
    }

    /// Has the copies of an instance's volumes be at its destination, if it has one. Adds those that lose their room elsewhere to what is free there.
    async fn redirect(
        &mut self,
        volumes: Volumes,
        (destination, recovers): (Option<&String>, bool),
        free: &mut BTreeMap<String, Vec<Uuid>>,
    ) -> Result<(), EditError> {
        for (volume, version, before) in volumes {
            if before.machine.is_none() {
                // There was room for it, and is no copy.
                free.values_mut().for_each(|left| left.push(volume));
                continue;
            }
            // What stays after all keeps its copy, if it is to have one.
            if before.twin.as_ref() == destination || (destination.is_none() && recovers) {
                continue;
            }
            if let Some(twin) = &before.twin {
                free.entry(twin.clone()).or_default().push(volume);
                let copied_since = (!before.copies.contains(twin)).then_some(version.0);
                self.put_deletion(volume, twin, &DeletionRecord { copied_since }).await?;
            }
            let (twin, copies) = (destination.cloned(), BTreeSet::new());
            self.replace((Kind::Volume, volume), version, &VolumeRecord { twin, copies, ..before })?;
        }
        Ok(())
    }

    /// The disks of an instance.
    pub(super) async fn volumes(&mut self, record: &InstanceRecord) -> Result<Volumes, EditError> {
        let mut volumes = Volumes::new();
        for disk in &record.disks {
            let (version, volume): (_, VolumeRecord) = self.object(Kind::Volume, disk.volume).await?;
            volumes.push((disk.volume, version, volume));
        }
        Ok(volumes)
    }

    /// Takes room for an instance with all of its disks at another machine. Within each preferred set, the one that has their copies comes first.
    async fn destination(
        &mut self,
        (id, record): (Uuid, &InstanceRecord),
        volumes: &[(Uuid, Version, VolumeRecord)],
        machine: Option<&str>,
        preferences: &[Option<BTreeSet<String>>],
    ) -> Result<String, EditError> {
        let hosts = self.hosts.all().await?;
        let twins: BTreeSet<String> =
            volumes.iter().filter_map(|(_, _, volume)| volume.twin.clone()).collect();
        let is_other = |name: &&String| **name != record.machine && !twins.contains(*name);
        let others: BTreeSet<String> = hosts.keys().filter(is_other).cloned().collect();
        let group = match record.group {
            Some(group) => Some(self.object::<GroupRecord>(Kind::Group, group).await?.1),
            None => None,
        };
        let mut members = group.as_ref().map(|group| group.members.clone()).unwrap_or_default();
        members.remove(&id);
        let (own, mut refused) = (size(record), None);
        let all: BTreeMap<Uuid, u64> =
            volumes.iter().map(|(id, _, volume)| (*id, gib(volume.size_bytes))).collect();
        let within = |set: &Option<BTreeSet<String>>| {
            [&twins, &others].map(|nodes| nodes & set.as_ref().unwrap_or(nodes))
        };
        let choices: Vec<_> = preferences.iter().flat_map(within).collect();
        for among in choices.iter().filter(|among| !among.is_empty()) {
            let is_there =
                |volume: &VolumeRecord| volume.twin.as_ref().is_some_and(|twin| among.contains(twin));
            let new = volumes.iter().filter(|(_, _, volume)| !is_there(volume));
            let disk_gib = new.map(|(_, _, volume)| gib(volume.size_bytes)).sum();
            let group = group.as_ref().map(|group| group.as_rule(&members));
            let resources = Resources { disk_gib, ..own };
            let wish = PlacementRequest { resources, machine, among: Some(among), zone: None, group };
            let take = |reserved: &mut ReservedRecord| {
                reserved.instances.insert(id, own);
                reserved.volumes.extend(&all);
            };
            match self.settle(&wish, take).await {
                Err(EditError::NoRoom(why)) => refused = Some(why),
                settled => return settled,
            }
        }
        Err(refused.map_or(EditError::Alone, EditError::NoRoom))
    }
}
