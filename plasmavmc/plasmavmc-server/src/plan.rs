//! A node's desired state: its instances and the volumes that it stores. This module does no I/O.
//!
//! A [`Plan`] is immutable. Each [`Instance`] holds all the records needed to reconcile it, and keeps the
//! same `Arc` from one plan to the next while they are unchanged. A worker therefore detects changes by
//! comparing pointers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::{DesiredState, ProjectInstance},
    io_limits::IoLimits,
    metadata::{
        keys,
        records::{ImageRecord, InstanceRecord, SnapshotRecord, TemplateRecord, VolumeRecord},
    },
};

/// The desired state of one node.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The store version of the latest change included, or 0 before the records are loaded.
    pub(crate) version: Version,
    pub(crate) instances: BTreeMap<Uuid, Arc<Instance>>,
    /// The volumes stored on this node, attached or not.
    pub(crate) volumes: BTreeMap<Uuid, Arc<VolumeRecord>>,
    /// The volumes of other nodes that have a replica in sync on this one.
    pub(crate) replicas: BTreeMap<Uuid, Arc<VolumeRecord>>,
    /// The templates assigned to this node, and those that its instances use.
    pub(crate) templates: BTreeMap<Uuid, TemplateSource>,
    /// The volumes whose files this node must delete.
    pub(crate) deletions: BTreeSet<Uuid>,
    node: String,
}

/// A template and the image that it boots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TemplateSource {
    pub(crate) template: Arc<TemplateRecord>,
    pub(crate) image: Arc<ImageRecord>,
}

/// An instance assigned to this node, with the records that it depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Instance {
    pub(crate) id: Uuid,
    entry: Arc<ProjectInstance>,
    /// The attached volumes, and those included in the instance's snapshots.
    pub(crate) volumes: BTreeMap<Uuid, Arc<VolumeRecord>>,
    /// The images used by the instance and its volumes.
    pub(crate) images: BTreeMap<Uuid, Arc<ImageRecord>>,
    pub(crate) snapshots: BTreeMap<Uuid, Arc<SnapshotRecord>>,
    /// The instance's own limits, capped by those of its project.
    pub(crate) io_limits: IoLimits,
}

impl Plan {
    /// Creates an empty plan, for use until the records are loaded.
    pub(crate) fn new(node: String) -> Self {
        Self { node, ..Self::default() }
    }

    /// Returns the local instance that owns `port`.
    pub(crate) fn instance_by_port(&self, port: Uuid) -> Option<&Instance> {
        let has_port = |instance: &&Arc<Instance>| instance.record().nics.iter().any(|nic| nic.port == port);
        self.instances.values().find(has_port).map(|instance| &**instance)
    }

    /// Builds an instance, reusing this plan's `Arc` if the instance is unchanged.
    fn build_instance(
        &self,
        id: Uuid,
        entry: &Arc<ProjectInstance>,
        desired: &DesiredState,
    ) -> Arc<Instance> {
        let next = Instance::new(id, Arc::clone(entry), desired);
        match self.instances.get(&id) {
            Some(previous) if **previous == next => Arc::clone(previous),
            _ => Arc::new(next),
        }
    }
}

impl photon_records::Plan<DesiredState> for Plan {
    fn next(&self, desired: &DesiredState) -> Self {
        let local_instances = desired.instances.in_group(&self.node);
        let stored = desired.volumes.in_group(&self.node).map(|(id, volume)| (id, Arc::clone(volume)));
        let (volumes, replicas) = stored.partition(|(_, volume)| volume.machine.as_ref() == Some(&self.node));
        let instances: BTreeMap<Uuid, Arc<Instance>> =
            local_instances.map(|(id, entry)| (id, self.build_instance(id, entry, desired))).collect();
        let local_templates = desired.templates.in_group(&self.node).map(|(id, _)| id);
        let used_templates = instances.values().filter_map(|instance| instance.record().template);
        let template_source = |id: Uuid| {
            let template = Arc::clone(desired.templates.get(id)?);
            let image = Arc::clone(desired.images.get(template.image)?);
            Some((id, TemplateSource { template, image }))
        };
        let deletion_prefix = keys::deletions(&self.node);
        let deletions = desired.deletions.iter().filter(|key| key.starts_with(&deletion_prefix));
        Self {
            version: desired.version,
            deletions: deletions.filter_map(|key| keys::id_of(key)).collect(),
            templates: local_templates.chain(used_templates).filter_map(template_source).collect(),
            instances,
            volumes,
            replicas,
            node: self.node.clone(),
        }
    }
}

impl Instance {
    pub(crate) fn new(id: Uuid, entry: Arc<ProjectInstance>, desired: &DesiredState) -> Self {
        let instance_snapshots =
            desired.snapshots.in_group(&id).map(|(id, snapshot)| (id, Arc::clone(snapshot)));
        let snapshots: BTreeMap<Uuid, Arc<SnapshotRecord>> = instance_snapshots.collect();
        let attached_volumes = entry.record.disks.iter().map(|disk| disk.volume);
        let snapshot_volumes = snapshots.values().flat_map(|snapshot| snapshot.volumes.iter().copied());
        let volume = |id: Uuid| Some((id, Arc::clone(desired.volumes.get(id)?)));
        let volumes: BTreeMap<Uuid, Arc<VolumeRecord>> =
            attached_volumes.chain(snapshot_volumes).filter_map(volume).collect();
        let images = volumes
            .values()
            .filter_map(|volume| volume.image)
            .chain(entry.record.image)
            .chain(entry.record.rebuild.as_ref().map(|rebuild| rebuild.image))
            .chain(entry.record.cd_images());
        let image = |id: Uuid| Some((id, Arc::clone(desired.images.get(id)?)));
        let images = images.filter_map(image).collect();
        let io_caps = desired.io_caps.get(&entry.project).copied().unwrap_or_default();
        let io_limits = entry.record.io_limits.capped_by(io_caps);
        Self { id, entry, volumes, images, snapshots, io_limits }
    }

    /// Returns the ID of the instance's project.
    pub(crate) fn project(&self) -> &str {
        &self.entry.project
    }

    pub(crate) fn record(&self) -> &InstanceRecord {
        &self.entry.record
    }
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
