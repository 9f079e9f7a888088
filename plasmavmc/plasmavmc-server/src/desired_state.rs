//! The desired state: all instance records at one revision. Pure.
//!
//! Instances are indexed by node and snapshots by instance, so a node's work per change depends only on its
//! own instances. If a record is written in a newer format, its last readable version is kept.

mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use metadata_store::{Entity, StoreError, Version, decode};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::records::{Grouped, Records};
use crate::{
    io_limits::IoLimits,
    metadata::{
        keys::{self, ResourceId},
        records::{ImageRecord, InstanceRecord, SnapshotRecord, TemplateRecord, VolumeRecord},
    },
    quota::QuotaUsage,
};

/// An in-memory copy of the records that nodes reconcile against.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DesiredState {
    /// The last revision that changed any of these records.
    pub(crate) version: Version,
    /// Indexed by node.
    pub(crate) instances: Records<ProjectInstance>,
    /// Indexed by the node that holds the data.
    pub(crate) volumes: Records<VolumeRecord>,
    /// Indexed by instance.
    pub(crate) snapshots: Records<SnapshotRecord>,
    pub(crate) images: Records<ImageRecord>,
    /// Indexed by the nodes that hold or should build a copy.
    #[serde(default)]
    pub(crate) templates: Records<TemplateRecord>,
    /// The keys of pending volume deletion records.
    #[serde(default)]
    pub(crate) deletions: BTreeSet<String>,
    /// The caps on disk I/O of the projects that have any.
    #[serde(default)]
    pub(crate) io_caps: BTreeMap<String, IoLimits>,
    /// The keys of undecodable records, whose entries here are stale or missing.
    unread: BTreeSet<String>,
}

/// An instance record and its project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProjectInstance {
    pub(crate) project: String,
    pub(crate) record: InstanceRecord,
}

impl Grouped for ProjectInstance {
    type Group = String;

    fn group(&self) -> Option<&String> {
        Some(&self.record.machine)
    }
}

impl Grouped for VolumeRecord {
    type Group = String;

    fn group(&self) -> Option<&String> {
        self.machine.as_ref()
    }

    fn groups(&self) -> impl Iterator<Item = &String> {
        self.machine.iter().chain(&self.copies)
    }
}

impl Grouped for SnapshotRecord {
    type Group = Uuid;

    fn group(&self) -> Option<&Uuid> {
        Some(&self.instance)
    }
}

impl Grouped for ImageRecord {
    type Group = Uuid;

    fn group(&self) -> Option<&Uuid> {
        None
    }
}

impl Grouped for TemplateRecord {
    type Group = String;

    /// A template can be on several nodes; see `groups`.
    fn group(&self) -> Option<&String> {
        None
    }

    fn groups(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }
}

impl DesiredState {
    fn try_put(&mut self, record_id: ResourceId, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match record_id {
            ResourceId::Instance(id) => {
                let instance = ProjectInstance {
                    project: keys::project_of(key).to_owned(),
                    record: decode(key, value)?,
                };
                self.instances.put(id, Arc::new(instance));
            }
            ResourceId::Volume(id) => self.volumes.put(id, decode_shared(key, value)?),
            ResourceId::Snapshot(id) => self.snapshots.put(id, decode_shared(key, value)?),
            ResourceId::Image(id) => self.images.put(id, decode_shared(key, value)?),
            ResourceId::Template(id) => self.templates.put(id, decode_shared(key, value)?),
        }
        Ok(())
    }

    /// Reads the caps on disk I/O from a project's record, and returns whether they have changed.
    fn put_io_caps(&mut self, project: &str, key: &str, value: &[u8]) -> bool {
        match decode::<QuotaUsage>(key, value).map(|usage| crate::quota::io_caps(&usage)) {
            Ok(caps) if caps.is_unlimited() => self.io_caps.remove(project).is_some(),
            Ok(caps) => self.io_caps.insert(project.to_owned(), caps) != Some(caps),
            Err(error) => {
                tracing::error!(error = %chain(&error), "cannot read a project's limits on disk I/O");
                false
            }
        }
    }

    /// Copies a record from the previous state.
    fn carry_over(&mut self, record_id: ResourceId, previous: &Self) {
        match record_id {
            ResourceId::Instance(id) => copy_record(&mut self.instances, &previous.instances, id),
            ResourceId::Volume(id) => copy_record(&mut self.volumes, &previous.volumes, id),
            ResourceId::Snapshot(id) => copy_record(&mut self.snapshots, &previous.snapshots, id),
            ResourceId::Image(id) => copy_record(&mut self.images, &previous.images, id),
            ResourceId::Template(id) => copy_record(&mut self.templates, &previous.templates, id),
        }
    }
}

fn decode_shared<E: Entity>(key: &str, value: &[u8]) -> Result<Arc<E>, StoreError> {
    decode(key, value).map(Arc::new)
}

fn copy_record<T: Grouped>(records: &mut Records<T>, previous: &Records<T>, id: Uuid) {
    if let Some(record) = previous.get(id) {
        records.put(id, Arc::clone(record));
    }
}

impl photon_records::DesiredState for DesiredState {
    const FILE: &'static str = "instances.checkpoint";
    const WORK: &'static str = "instances run";
    const RECORDS: &'static str = "instances";

    fn version(&self) -> Version {
        self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn put(&mut self, key: &str, value: &[u8]) -> bool {
        if let Some(project) = key.strip_prefix(keys::PROJECTS) {
            return self.put_io_caps(project, key, value);
        }
        if key.starts_with(keys::DELETIONS) {
            return self.deletions.insert(key.to_owned());
        }
        let Some(record_id) = keys::parse_resource_id(key) else { return false };
        match self.try_put(record_id, key, value) {
            Ok(()) => {
                self.unread.remove(key);
            }
            Err(error) => {
                let error = chain(&error);
                tracing::error!(%error, "this version cannot read a record, and keeps using its previous revision");
                self.unread.insert(key.to_owned());
            }
        }
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        if let Some(project) = key.strip_prefix(keys::PROJECTS) {
            return self.io_caps.remove(project).is_some();
        }
        if self.deletions.remove(key) {
            return true;
        }
        let Some(record_id) = keys::parse_resource_id(key) else { return false };
        self.unread.remove(key);
        match record_id {
            ResourceId::Instance(id) => self.instances.remove(id),
            ResourceId::Volume(id) => self.volumes.remove(id),
            ResourceId::Snapshot(id) => self.snapshots.remove(id),
            ResourceId::Image(id) => self.images.remove(id),
            ResourceId::Template(id) => self.templates.remove(id),
        }
        true
    }

    fn after(mut self, previous: &Self) -> Self {
        let unread: Vec<ResourceId> =
            self.unread.iter().filter_map(|key| keys::parse_resource_id(key)).collect();
        unread.into_iter().for_each(|record_id| self.carry_over(record_id, previous));
        self
    }

    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

#[cfg(test)]
mod tests;
