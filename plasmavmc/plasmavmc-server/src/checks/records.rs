//! The records of all projects that the checks read, cached until a watch reports a change.

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::{Entity, StoreError};
use photon_records::{ChangedProjects, Stored, resources};
use photon_runtime::Context;
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::metadata::{
    ServiceStore, keys,
    records::{FirstBootRecord, Format, GroupRecord, ImageRecord, InstanceRecord, VolumeRecord},
};

const PREFIXES: &[&str] = &[keys::INSTANCES, keys::VOLUMES, keys::IMAGES, keys::GROUPS];

/// Each kind is read at its own revision, so a record may name one that is missing.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// Excludes the instances that are being deleted.
    pub(super) instances: BTreeMap<Uuid, Stored<InstanceRecord>>,
    pub(super) volumes: BTreeMap<Uuid, Stored<VolumeRecord>>,
    pub(super) images: BTreeMap<Uuid, Stored<ImageRecord>>,
    pub(super) groups: BTreeMap<Uuid, Stored<GroupRecord>>,
}

impl Records {
    pub(crate) async fn read(store: &ServiceStore) -> Result<Self, StoreError> {
        let mut instances = read_by_id::<InstanceRecord>(store, keys::INSTANCES).await?;
        instances.retain(|_, instance| !instance.record.is_going);
        for instance in instances.values_mut() {
            // User data can be large, and no check reads it.
            instance.record.first_boot = FirstBootRecord::default();
        }
        Ok(Self {
            instances,
            volumes: read_by_id(store, keys::VOLUMES).await?,
            images: read_by_id(store, keys::IMAGES).await?,
            groups: read_by_id(store, keys::GROUPS).await?,
        })
    }

    pub(super) fn disks(&self, record: &InstanceRecord) -> impl Iterator<Item = (Uuid, &VolumeRecord)> {
        let volumes = record.disks.iter().filter_map(|disk| self.volumes.get(&disk.volume));
        volumes.map(|volume| (volume.id, &volume.record))
    }

    /// Returns the images that a node needs to start an instance from its replicas, which have no backing image.
    pub(super) fn boot_images(&self, record: &InstanceRecord) -> Vec<Uuid> {
        let image = record.image.and_then(|id| self.images.get(&id));
        let kernel = image.filter(|image| image.record.format == Format::Kernel).map(|image| image.id);
        let new_disks = self.disks(record).filter(|(_, volume)| volume.machine.is_none());
        let bases = new_disks.filter_map(|(_, volume)| volume.image);
        bases.chain(kernel).chain(record.cd_images()).collect()
    }
}

pub(super) fn name_or_id(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

async fn read_by_id<E: Entity>(
    store: &ServiceStore,
    prefix: &str,
) -> Result<BTreeMap<Uuid, Stored<E>>, StoreError> {
    let all = resources::<E>(store, prefix).await?;
    Ok(all.into_iter().map(|stored| (stored.id, stored)).collect())
}

pub(super) struct RecordCache {
    store: ServiceStore,
    /// Its watches start at the first check, so a process that is never asked has none.
    changes: ChangedProjects,
    /// The cursor of `changes` from before the records were read, and the records.
    cached: Mutex<(String, Arc<Records>)>,
}

impl RecordCache {
    pub(super) fn start(store: &ServiceStore, context: &Context) -> Self {
        let changes = ChangedProjects::default();
        context.spawn_watcher("checked records", changes.clone().run(store.clone(), PREFIXES));
        Self { store: store.clone(), changes, cached: Mutex::default() }
    }

    /// A lost watch counts as a change, so this fails while the store is unavailable.
    pub(super) async fn get(&self) -> Result<Arc<Records>, StoreError> {
        let mut cached = self.cached.lock().await;
        let (cursor, _) = self.changes.since("");
        if cached.0 != cursor {
            *cached = (cursor, Arc::new(Records::read(&self.store).await?));
        }
        Ok(Arc::clone(&cached.1))
    }
}
