//! Copies of volumes at other machines: where there is room for one, and whether it counts.

use std::collections::{BTreeMap, BTreeSet};

use plasmavmc_placement::{PlacementRequest, Resources};
use uuid::Uuid;

use super::{Change, EditError, disks::apart, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{ReservedRecord, VolumeRecord},
    },
    quota::gib,
};

/// Finds a machine for the copy of a volume, unless it has one that lives.
#[derive(Debug)]
pub(crate) struct PlaceCopy<'a> {
    pub(crate) id: Uuid,
    /// Where the data is.
    pub(crate) machine: &'a str,
    /// The machine that has the copies of the instance's other volumes: only where all are, it can be started.
    pub(crate) near: Option<&'a str>,
}

impl Change for PlaceCopy<'_> {
    type Made = VolumeRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<VolumeRecord, EditError> {
        let Self { id, machine, near } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_is_at(id, &record, machine)?;
        let hosts = transaction.hosts.all().await?;
        let lives = |name: &str| hosts.get(name).is_some_and(|host| !host.is_dead);
        let is_well = |twin: &String| lives(twin) && near.is_none_or(|near| near == twin || !lives(near));
        if record.twin.as_ref().is_some_and(is_well) {
            return Ok(record);
        }
        let zone = hosts.get(machine).map_or("", |host| host.record.zone.as_str());
        let others = hosts.iter().filter(|(name, _)| *name != machine);
        let others: BTreeSet<String> = others.map(|(name, _)| name.clone()).collect();
        // Machines of one zone may fail together.
        let is_away = |name: &&String| hosts.get(*name).is_some_and(|host| host.record.zone != zone);
        let away = others.iter().filter(is_away).cloned().collect();
        let near = near.filter(|near| lives(near)).map(str::to_owned).into_iter().collect();
        let wishes: [BTreeSet<String>; 3] = [near, away, others];
        let twin = transaction.room_for_copy(id, gib(record.size_bytes), &wishes).await?;
        if let Some(before) = record.twin.as_ref().filter(|before| **before != twin) {
            transaction.free([(before.clone(), vec![id])].into(), None).await?;
            transaction.order_deletion(id, before).await?;
        }
        let record = VolumeRecord { twin: Some(twin), copies: BTreeSet::new(), ..record };
        transaction.replace((Kind::Volume, id), version, &record)?;
        Ok(record)
    }
}

/// Says which machine has a copy of a volume with all that is acknowledged, if any has. Only the machine that has the data knows.
#[derive(Debug)]
pub(crate) struct CountCopy<'a> {
    pub(crate) id: Uuid,
    pub(crate) machine: &'a str,
    pub(crate) copy: Option<&'a str>,
}

impl Change for CountCopy<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, machine, copy } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        ensure_is_at(id, &record, machine)?;
        if let Some(copy) = copy.filter(|copy| record.twin.as_deref() != Some(*copy)) {
            return Err(apart(id, record.twin.as_deref().unwrap_or(machine), copy));
        }
        let copies: BTreeSet<String> = copy.map(str::to_owned).into_iter().collect();
        if copies == record.copies {
            return Ok(());
        }
        transaction.replace((Kind::Volume, id), version, &VolumeRecord { copies, ..record })
    }
}

pub(super) fn ensure_is_at(id: Uuid, record: &VolumeRecord, machine: &str) -> Result<(), EditError> {
    match record.machine.as_deref() {
        Some(known) if known == machine => Ok(()),
        other => Err(apart(id, other.unwrap_or_default(), machine)),
    }
}

impl Transaction<'_, '_> {
    /// Takes room at a machine of the first of these sets that has one.
    pub(super) async fn room_for_copy(
        &mut self,
        id: Uuid,
        disk_gib: u64,
        wishes: &[BTreeSet<String>],
    ) -> Result<String, EditError> {
        let mut refused = None;
        for among in wishes.iter().filter(|among| !among.is_empty()) {
            let resources = Resources { disk_gib, ..Resources::default() };
            let wish = PlacementRequest { resources, among: Some(among), ..PlacementRequest::default() };
            let take = |reserved: &mut ReservedRecord| {
                reserved.volumes.insert(id, disk_gib);
            };
            match self.settle(&wish, take).await {
                Err(EditError::NoRoom(why)) => refused = Some(why),
                settled => return settled,
            }
        }
        Err(refused.map_or(EditError::Alone, EditError::NoRoom))
    }

    /// Gives back the room of volumes, by the machines that have it, and with that what an instance has there.
    pub(super) async fn free(
        &mut self,
        volumes: BTreeMap<String, Vec<Uuid>>,
        instance: Option<Uuid>,
    ) -> Result<(), EditError> {
        for (machine, volumes) in volumes {
            let give_back = |reserved: &mut ReservedRecord| {
                reserved.volumes.retain(|volume, _| !volumes.contains(volume));
                reserved.instances.retain(|id, _| Some(*id) != instance);
            };
            self.reserve(&machine, give_back).await?;
        }
        Ok(())
    }
}
