//! Orphans: volumes whose files lie on a node where no record expects them, as after a restore. An operator adopts or discards them.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use plasmavmc_proto::v1::CreateVolumeRequest;
use uuid::Uuid;

use super::{Change, EditError, instances::size, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, OrphansRecord, ReservedRecord, VolumeRecord},
    },
    quota::gib,
    spec,
};

/// Makes an orphan a volume where it lies. If it has a record, that moves there, with its instance. No file is deleted or copied.
#[derive(Debug)]
pub(crate) struct AdoptVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) machine: &'a str,
    /// For one without a record.
    pub(crate) name: &'a str,
}

impl Change for AdoptVolume<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, machine, name } = *self;
        let key = keys::object(Kind::Volume, transaction.project, id);
        if let Some((_, known)) = transaction.records.read::<VolumeRecord>(&key).await? {
            return transaction.relocate(id, known.instance, machine).await;
        }
        let size_bytes = transaction.take_orphans(machine, &[id]).await?;
        let request =
            CreateVolumeRequest { name: name.to_owned(), size_bytes, ..CreateVolumeRequest::default() };
        let record = VolumeRecord { machine: Some(machine.to_owned()), ..spec::new_volume(&request, None)? };
        transaction.add_volume_as(id, record).await?;
        transaction.reserve(machine, |reserved| reserved.volumes.extend([(id, gib(size_bytes))])).await
    }
}

/// Orders the deletion of an orphan.
#[derive(Debug)]
pub(crate) struct DiscardVolume<'a> {
    pub(crate) id: Uuid,
    pub(crate) machine: &'a str,
}

impl Change for DiscardVolume<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        transaction.take_orphans(self.machine, &[self.id]).await?;
        transaction.order_deletion(self.id, self.machine).await
    }
}

impl Transaction<'_, '_> {
    /// Takes volumes off a node's list of orphans, and returns their size.
    async fn take_orphans(&mut self, machine: &str, ids: &[Uuid]) -> Result<u64, EditError> {
        let key = keys::orphans(machine);
        let (version, mut orphans): (_, OrphansRecord) = self.records.read(&key).await?.unwrap_or_default();
        let mut size_bytes = 0;
        for id in ids {
            size_bytes += orphans
                .volumes
                .remove(id)
                .ok_or_else(|| EditError::NoOrphan { volume: *id, machine: machine.to_owned() })?;
        }
        self.records.replace(key, version, &orphans)?;
        Ok(size_bytes)
    }

    /// Has the records say that a volume is on a node, and so are its instance and all other disks of that.
    async fn relocate(&mut self, id: Uuid, instance: Option<Uuid>, machine: &str) -> Result<(), EditError> {
        let (mut ids, mut taken, mut left) = (vec![id], ReservedRecord::default(), BTreeSet::new());
        if let Some(instance) = instance {
            let (version, record) = self.instance(instance).await?;
            ids = record.disks.iter().map(|disk| disk.volume).collect();
            taken.instances.insert(instance, size(&record));
            left.extend(record.destination.iter().chain([&record.machine]).cloned());
            self.watch_if(record.is_leased, machine).await?;
            self.tell_group((instance, &record), machine).await?;
            let moved = InstanceRecord {
                machine: machine.to_owned(),
                destination: None,
                epoch: record.epoch + 1,
                ..record
            };
            self.order(instance, version, moved, "move")?;
        }
        let mut orphans = Vec::new();
        for volume in ids.iter().copied() {
            let (version, before): (Version, VolumeRecord) = self.object(Kind::Volume, volume).await?;
            taken.volumes.insert(volume, gib(before.size_bytes));
            left.extend(before.machine.iter().chain(&before.twin).cloned());
            if before.machine.is_some() || volume == id {
                // A complete copy is as good as an orphan.
                orphans.extend((!before.copies.contains(machine)).then_some(volume));
                let moved = VolumeRecord {
                    machine: Some(machine.to_owned()),
                    twin: None,
                    copies: BTreeSet::new(),
                    ..before
                };
                self.replace((Kind::Volume, volume), version, &moved)?;
            }
        }
        self.take_orphans(machine, &orphans).await?;
        left.remove(machine);
        let freed: BTreeMap<_, _> = left.into_iter().map(|left| (left, ids.clone())).collect();
        self.free(freed, instance).await?;
        let take = |reserved: &mut ReservedRecord| {
            reserved.instances.extend(taken.instances);
            reserved.volumes.extend(taken.volumes);
        };
        self.reserve(machine, take).await
    }
}
