//! The desired state: all instance records at one revision. Pure.
//!
//! Instances are found by their machines and snapshots by their instances, so that a change of the cloud costs a machine no more than it
//! has itself. Of a record that only newer programs can read, the last form that this one can read stays.

mod records;

use std::{collections::BTreeSet, io, sync::Arc};

use metadata_store::{Entity, StoreError, Version, decode};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::records::{Grouped, Records};
use crate::metadata::{
    keys::{self, Place},
    records::{ImageRecord, InstanceRecord, SnapshotRecord, TemplateRecord, VolumeRecord},
};

/// What is wanted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DesiredState {
    /// Of the last revision that changed anything here.
    pub(crate) version: Version,
    /// By the machines that they are at.
    pub(crate) instances: Records<Owned>,
    /// By the machines that have their data.
    pub(crate) volumes: Records<VolumeRecord>,
    /// By their instances.
    pub(crate) snapshots: Records<SnapshotRecord>,
    pub(crate) images: Records<ImageRecord>,
    /// By the machines that have them, or are to.
    #[serde(default)]
    pub(crate) templates: Records<TemplateRecord>,
    /// The keys of what machines are to delete.
    #[serde(default)]
    pub(crate) deletions: BTreeSet<String>,
    /// The keys of records that are older in here than they are wanted, or missing.
    unread: BTreeSet<String>,
}

/// An instance, and whose it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owned {
    pub(crate) project: String,
    pub(crate) record: InstanceRecord,
}

impl Grouped for Owned {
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

    /// Several machines may have one.
    fn group(&self) -> Option<&String> {
        None
    }

    fn groups(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }
}

impl DesiredState {
    fn try_put(&mut self, place: Place, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match place {
            Place::Instance(id) => {
                let owned = Owned { project: keys::project_of(key).to_owned(), record: decode(key, value)? };
                self.instances.put(id, Arc::new(owned));
            }
            Place::Volume(id) => self.volumes.put(id, read(key, value)?),
            Place::Snapshot(id) => self.snapshots.put(id, read(key, value)?),
            Place::Image(id) => self.images.put(id, read(key, value)?),
            Place::Template(id) => self.templates.put(id, read(key, value)?),
        }
        Ok(())
    }

    /// Takes over the form of a record that was known `before`.
    fn keep(&mut self, place: Place, before: &Self) {
        match place {
            Place::Instance(id) => keep(&mut self.instances, &before.instances, id),
            Place::Volume(id) => keep(&mut self.volumes, &before.volumes, id),
            Place::Snapshot(id) => keep(&mut self.snapshots, &before.snapshots, id),
            Place::Image(id) => keep(&mut self.images, &before.images, id),
            Place::Template(id) => keep(&mut self.templates, &before.templates, id),
        }
    }
}

fn read<E: Entity>(key: &str, value: &[u8]) -> Result<Arc<E>, StoreError> {
    decode(key, value).map(Arc::new)
}

fn keep<T: Grouped>(records: &mut Records<T>, before: &Records<T>, id: Uuid) {
    if let Some(record) = before.get(id) {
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
        if key.starts_with(keys::DELETIONS) {
            return self.deletions.insert(key.to_owned());
        }
        let Some(place) = keys::place(key) else { return false };
        match self.try_put(place, key, value) {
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
        if self.deletions.remove(key) {
            return true;
        }
        let Some(place) = keys::place(key) else { return false };
        self.unread.remove(key);
        match place {
            Place::Instance(id) => self.instances.remove(id),
            Place::Volume(id) => self.volumes.remove(id),
            Place::Snapshot(id) => self.snapshots.remove(id),
            Place::Image(id) => self.images.remove(id),
            Place::Template(id) => self.templates.remove(id),
        }
        true
    }

    fn after(mut self, before: &Self) -> Self {
        let unread: Vec<Place> = self.unread.iter().filter_map(|key| keys::place(key)).collect();
        unread.into_iter().for_each(|place| self.keep(place, before));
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
