//! A node's desired state: its instances and the volumes that it stores. Pure.
//!
//! A [`Plan`] does not change any more. Each [`Instance`] in it has all that decides what becomes of it, and is the same object as in the
//! plan before while none of that has changed: so whoever looks after one finds out by comparing pointers whether there is anything to do.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::{DesiredState, Owned},
    metadata::{
        keys,
        records::{ImageRecord, InstanceRecord, SnapshotRecord, TemplateRecord, VolumeRecord},
    },
};

/// All that a machine works by.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Of the last change that is in it; 0: nothing is known yet.
    pub(crate) version: Version,
    pub(crate) instances: BTreeMap<Uuid, Arc<Instance>>,
    /// The volumes whose data is here, attached or not.
    pub(crate) volumes: BTreeMap<Uuid, Arc<VolumeRecord>>,
    /// Those that the machine has or is to have, and those of its instances.
    pub(crate) templates: BTreeMap<Uuid, TemplateSource>,
    /// The volumes whose files the machine is to delete.
    pub(crate) deletions: BTreeSet<Uuid>,
    machine: String,
}

/// A template, and what it boots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TemplateSource {
    pub(crate) template: Arc<TemplateRecord>,
    pub(crate) image: Arc<ImageRecord>,
}

/// An instance that is wanted at this machine, with what it is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Instance {
    pub(crate) id: Uuid,
    owned: Arc<Owned>,
    /// Those that it has, and those that its snapshots are of.
    pub(crate) volumes: BTreeMap<Uuid, Arc<VolumeRecord>>,
    /// What it and its volumes are made of.
    pub(crate) images: BTreeMap<Uuid, Arc<ImageRecord>>,
    pub(crate) snapshots: BTreeMap<Uuid, Arc<SnapshotRecord>>,
}

impl Plan {
    /// The plan of a machine that knows nothing yet.
    pub(crate) fn new(machine: String) -> Self {
        Self { machine, ..Self::default() }
    }

    /// The instance here that has a port.
    pub(crate) fn instance_at(&self, port: Uuid) -> Option<&Instance> {
        let has_port = |instance: &&Arc<Instance>| instance.record().nics.iter().any(|nic| nic.port == port);
        self.instances.values().find(has_port).map(|instance| &**instance)
    }

    /// The same instance as before, if it is the same.
    fn instance(&self, id: Uuid, owned: &Arc<Owned>, wanted: &DesiredState) -> Arc<Instance> {
        let next = Instance::new(id, Arc::clone(owned), wanted);
        match self.instances.get(&id) {
            Some(before) if **before == next => Arc::clone(before),
            _ => Arc::new(next),
        }
    }
}

impl photon_records::Plan<DesiredState> for Plan {
    fn next(&self, wanted: &DesiredState) -> Self {
        let here = wanted.instances.of(&self.machine);
        let volumes = wanted.volumes.of(&self.machine);
        let instances: BTreeMap<Uuid, Arc<Instance>> =
            here.map(|(id, owned)| (id, self.instance(id, owned, wanted))).collect();
        let own = wanted.templates.of(&self.machine).map(|(id, _)| id);
        let needed = instances.values().filter_map(|instance| instance.record().template);
        let mold = |id: Uuid| {
            let template = Arc::clone(wanted.templates.get(id)?);
            let image = Arc::clone(wanted.images.get(template.image)?);
            Some((id, TemplateSource { template, image }))
        };
        let ordered = keys::deletions(&self.machine);
        let deletions = wanted.deletions.iter().filter(|key| key.starts_with(&ordered));
        Self {
            version: wanted.version,
            deletions: deletions.filter_map(|key| keys::id_of(key)).collect(),
            templates: own.chain(needed).filter_map(mold).collect(),
            instances,
            volumes: volumes.map(|(id, volume)| (id, Arc::clone(volume))).collect(),
            machine: self.machine.clone(),
        }
    }
}

impl Instance {
    pub(crate) fn new(id: Uuid, owned: Arc<Owned>, wanted: &DesiredState) -> Self {
        let of_snapshots = wanted.snapshots.of(&id).map(|(id, snapshot)| (id, Arc::clone(snapshot)));
        let snapshots: BTreeMap<Uuid, Arc<SnapshotRecord>> = of_snapshots.collect();
        let own = owned.record.disks.iter().map(|disk| disk.volume);
        let others = snapshots.values().flat_map(|snapshot| snapshot.volumes.iter().copied());
        let volume = |id: Uuid| Some((id, Arc::clone(wanted.volumes.get(id)?)));
        let volumes: BTreeMap<Uuid, Arc<VolumeRecord>> = own.chain(others).filter_map(volume).collect();
        let images = volumes
            .values()
            .filter_map(|volume| volume.image)
            .chain(owned.record.image)
            .chain(owned.record.cdrom);
        let image = |id: Uuid| Some((id, Arc::clone(wanted.images.get(id)?)));
        let images = images.filter_map(image).collect();
        Self { id, owned, volumes, images, snapshots }
    }

    /// The id of the project that it belongs to.
    pub(crate) fn project(&self) -> &str {
        &self.owned.project
    }

    pub(crate) fn record(&self) -> &InstanceRecord {
        &self.owned.record
    }
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
