//! Reads this node's disks for a backup of the whole cloud.
//!
//! The caller keeps a *version* of each disk. For a running guest, that is the name of a dirty bitmap. For
//! other disks, it is the file's fingerprint, so they are read either in full or not at all.

use std::{collections::BTreeMap, io, time::Duration};

use photon_runtime::errors::chain;
use plasmavmc_proto::v1::{ArchivedDisk, DiskChunk, ReadDisksRequest, read_disks_response::Part};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::Status;
use uuid::Uuid;

use super::{Reconciler, steps::kernel_image};
use crate::{
    backups::{Chunk, Description},
    editor::Stored,
    hypervisor::{BackupSeries, BackupView},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    plan::Instance,
    volumes::has_data,
};

const SEND_TIMEOUT: Duration = Duration::from_secs(600);
const CHUNKS_QUEUED: usize = 8;
/// A full read sends one chunk of zeros per this many bytes, as a sign of progress.
const HEARTBEAT_BYTES: u64 = 1 << 30;

struct DiskReader<'a> {
    reconciler: &'a Reconciler,
    request: &'a ReadDisksRequest,
    parts: &'a mpsc::Sender<Result<Part, Status>>,
}

impl Reconciler {
    /// Sends the disks and the description of an instance or a detached volume.
    pub(crate) async fn read_disks(
        &self,
        id: Uuid,
        request: &ReadDisksRequest,
        parts: &mpsc::Sender<Result<Part, Status>>,
    ) -> Result<(), Status> {
        let reader = DiskReader { reconciler: self, request, parts };
        let read = async {
            let description = match self.plan().instances.get(&id) {
                Some(instance) => Box::pin(reader.read_instance(instance)).await?,
                None => Box::pin(reader.read_volume(id)).await?,
            };
            let json = serde_json::to_string(&description).map_err(io::Error::from)?;
            reader.send(Part::Description(json)).await
        };
        // The reader holds the guest's monitor, which the next process needs.
        let result = self.services.shutdown.run_until_cancelled(read).await;
        result.unwrap_or_else(|| Err(Status::unavailable("plasmavmc is shutting down")))
    }
}

/// Describes an instance without its ports and its project file.
pub(super) fn describe_records(instance: &Instance) -> Description {
    Description {
        project: instance.project().to_owned(),
        // The disks are those from before a pending rebuild.
        instance: Some(InstanceRecord { rebuild: None, ..instance.record().clone() }),
        boots_kernel: kernel_image(instance).is_some(),
        volumes: attached_volumes(instance),
        ..Description::default()
    }
}

impl DiskReader<'_> {
    async fn read_instance(&self, instance: &Instance) -> Result<Description, Status> {
        let services = &self.reconciler.services;
        if !self.has_files(instance).await? {
            let description = self.describe(instance).await;
            for (volume, record) in &description.volumes {
                self.send(Part::Disk(self.header(*volume, record, 0)?)).await?;
            }
            return Ok(description);
        }
        let _guard = services.backup_views.lock_instance(instance.id).await;
        let id = Uuid::now_v7();
        let view = (!self.request.uses_snapshot).then(|| services.backup_views.add(id, self.series()));
        let before = self.fingerprints(instance).await?;
        let snapshot = self.reconciler.take_snapshot_as(id, instance.project(), instance.id).await?;
        let mut fingerprints = self.fingerprints(instance).await?;
        fingerprints.retain(|volume, fingerprint| before.get(volume) == Some(fingerprint));
        let view = view.and_then(|mut view| view.try_recv().ok());
        let description = self.describe(&snapshot.instance).await;
        // All headers come first, so that the TPM's state is as old as the disks.
        let mut headers = Vec::new();
        for (volume, record) in &description.volumes {
            let size_bytes = services.volumes.size_bytes(*volume).await?;
            headers.push((*volume, self.header(*volume, record, size_bytes)?));
        }
        for (volume, header) in headers {
            if let Some(view) = &view {
                self.send_view(view, volume, ArchivedDisk { version: id.to_string(), ..header }).await?;
            } else {
                let version = fingerprints.remove(&volume).unwrap_or_default();
                self.send_file(volume, Some(id), ArchivedDisk { version, ..header }).await?;
            }
        }
        self.reconciler.release_snapshot(&snapshot).await?;
        Ok(description)
    }

    async fn read_volume(&self, id: Uuid) -> Result<Description, Status> {
        let services = &self.reconciler.services;
        let Stored::<VolumeRecord> { project, record, .. } = services.editor.find(Kind::Volume, id).await?;
        if record.machine.as_ref() != Some(&services.node) {
            return Err(Status::aborted("the volume has moved to another node"));
        }
        let mut header = self.header(id, &record, 0)?;
        if self.has_file(id, &record).await? {
            header.size_bytes = services.volumes.size_bytes(id).await?;
            header.version = services.volumes.fingerprint(id).await?;
            self.send_file(id, None, header).await?;
        } else {
            self.send(Part::Disk(header)).await?;
        }
        Ok(Description { project, volumes: [(id, record)].into(), ..Description::default() })
    }

    /// Returns false if no disk has data yet. Fails at once where a snapshot would wait for a disk in vain.
    async fn has_files(&self, instance: &Instance) -> Result<bool, Status> {
        let volumes = attached_volumes(instance);
        let mut file_count = 0;
        for (id, record) in &volumes {
            file_count += usize::from(self.has_file(*id, record).await?);
        }
        match self.reconciler.services.reports.failure(instance.id) {
            Some(reason) if (1..volumes.len()).contains(&file_count) => {
                Err(Status::failed_precondition(reason))
            }
            _ => Ok(file_count > 0),
        }
    }

    async fn has_file(&self, id: Uuid, record: &VolumeRecord) -> Result<bool, Status> {
        let volumes = &self.reconciler.services.volumes;
        if record.machine.is_some() && volumes.is_lost(id)? {
            return Err(Status::data_loss(format!("the data of volume {id} is missing from its node")));
        }
        Ok(volumes.exists(id)? && volumes.size_bytes(id).await? > 0)
    }

    /// Returns the fingerprints of an instance's files, or none while a guest may write to them.
    async fn fingerprints(&self, instance: &Instance) -> Result<BTreeMap<Uuid, String>, Status> {
        let volumes = &self.reconciler.services.volumes;
        let is_stopped = self.reconciler.guest(instance.id).is_none_or(|guest| guest.has_exited());
        let mut fingerprints = BTreeMap::new();
        for disk in &instance.record().disks {
            if is_stopped && volumes.exists(disk.volume)? {
                fingerprints.insert(disk.volume, volumes.fingerprint(disk.volume).await?);
            }
        }
        Ok(fingerprints)
    }

    fn series(&self) -> BackupSeries {
        BackupSeries {
            // The names of the targets of `vm backup` have no slash.
            target: format!("cloud/{}", self.request.series),
            backups: self.request.versions.values().filter_map(|version| version.parse().ok()).collect(),
            is_cloud_upgraded: self.reconciler.services.editor.features().is_open(),
        }
    }

    async fn describe(&self, instance: &Instance) -> Description {
        let networks = &self.reconciler.services.networks;
        let ports = networks.save_ports(instance.project(), &instance.record().nics).await;
        Description { ports, ..describe_records(instance) }
    }

    fn header(&self, volume: Uuid, record: &VolumeRecord, size_bytes: u64) -> io::Result<ArchivedDisk> {
        Ok(ArchivedDisk {
            volume: volume.to_string(),
            name: record.name.clone(),
            size_bytes,
            tpm_state: self.reconciler.services.volumes.tpm_state(volume)?,
            ..ArchivedDisk::default()
        })
    }

    fn caller_has(&self, volume: &str, version: &str) -> bool {
        !version.is_empty() && self.request.versions.get(volume).is_some_and(|known| known == version)
    }

    async fn send_view(&self, view: &BackupView, volume: Uuid, header: ArchivedDisk) -> Result<(), Status> {
        let base = view.base(volume).filter(|base| self.caller_has(&header.volume, &base.to_string()));
        let size_bytes = header.size_bytes;
        self.send(Part::Disk(ArchivedDisk { is_incremental: base.is_some(), ..header })).await?;
        let (sender, mut chunks) = mpsc::channel(CHUNKS_QUEUED);
        let view = view.clone().in_order();
        let mut reader = JoinSet::new();
        reader.spawn(async move { view.read(volume, size_bytes, base, sender).await });
        while let Some(chunk) = chunks.recv().await {
            self.send_chunk(chunk, base.is_some()).await?;
        }
        while let Some(result) = reader.join_next().await {
            result.map_err(io::Error::from)?.map_err(|error| Status::aborted(chain(&error).to_string()))?;
        }
        Ok(())
    }

    async fn send_file(
        &self,
        volume: Uuid,
        snapshot: Option<Uuid>,
        header: ArchivedDisk,
    ) -> Result<(), Status> {
        if self.caller_has(&header.volume, &header.version) {
            return self.send(Part::Disk(ArchivedDisk { is_incremental: true, ..header })).await;
        }
        let mut disk = self.reconciler.services.volumes.read(volume, snapshot).await?;
        self.send(Part::Disk(ArchivedDisk { size_bytes: disk.size_bytes, ..header })).await?;
        for offset in disk.offsets() {
            let data = disk.read(offset).await?;
            self.send_chunk(Chunk { offset, data }, false).await?;
        }
        Ok(())
    }

    async fn send_chunk(&self, Chunk { offset, data }: Chunk, is_incremental: bool) -> Result<(), Status> {
        let data = data.filter(|data| has_data(data)).unwrap_or_default();
        if data.is_empty() && !is_incremental && !offset.is_multiple_of(HEARTBEAT_BYTES) {
            return Ok(());
        }
        self.send(Part::Chunk(DiskChunk { offset, data })).await
    }

    async fn send(&self, part: Part) -> Result<(), Status> {
        let result = self.parts.send_timeout(Ok(part), SEND_TIMEOUT).await;
        result.map_err(|_error| Status::aborted("the backup has stopped reading"))
    }
}

fn attached_volumes(instance: &Instance) -> BTreeMap<Uuid, VolumeRecord> {
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    ids.filter_map(|id| Some((id, VolumeRecord::clone(instance.volumes.get(&id)?)))).collect()
}
