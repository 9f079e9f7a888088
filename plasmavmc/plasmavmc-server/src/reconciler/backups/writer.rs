//! Writes one backup.
//!
//! A running guest's disks are read from a [`BackupView`], and only where they changed since the last backup.
//! A stopped instance is read in full from an internal snapshot. So is one whose view was interrupted,
//! because a snapshot survives a restart or a resize.

use std::io;

use lightningstor_sigv4::hex;
use photon_records::unix_ms;
use photon_runtime::errors::chain;
use tokio::{sync::mpsc, task::JoinSet};
use tonic::Status;
use uuid::Uuid;

use crate::{
    backups::{Chunk, DiskIndex, FORMAT, LOCAL, Manifest, ManifestDisk, Repository, Settings, Uploader},
    editor::EditError,
    hypervisor::{BackupSeries, BackupView, HypervisorError},
    metadata::{keys, records::DiskRecord},
    plan::Instance,
    progress::Progress,
    quota::Quota,
    reconciler::{Reconciler, archives::describe_records, transfers::TemporarySnapshot},
    volumes::NbdDisk,
};

/// The number of chunks between the reader and the uploader.
const CHUNKS_QUEUED: usize = 8;

pub(super) struct BackupWriter<'a> {
    pub(super) reconciler: &'a Reconciler,
    pub(super) repository: &'a Repository,
    pub(super) target: &'a str,
    pub(super) project: &'a str,
    pub(super) instance: Uuid,
    pub(super) is_scheduled: bool,
    pub(super) progress: Progress<'a>,
}

enum WriteError {
    /// The view was closed or has broken.
    Interrupted(HypervisorError),
    Failed(Status),
}

impl From<Status> for WriteError {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

enum Source<'a> {
    View(&'a BackupView),
    Snapshot(Box<NbdDisk>),
}

impl BackupWriter<'_> {
    /// Returns the new backup's ID.
    pub(super) async fn write(&self) -> Result<Uuid, Status> {
        let services = &self.reconciler.services;
        let id = Uuid::now_v7();
        let (sequence, latest) = self.repository.latest(&self.scope()).await?;
        let mut view = services.backup_views.add(id, self.series(latest).await?);
        let mut snapshot = self.reconciler.take_snapshot_as(id, self.project, self.instance).await?;
        let mut view = view.try_recv().ok();
        let quotas = services.editor.quota_usage(self.project).await.map_err(EditError::from)?;
        let (_, limit_mib) = quotas.usage_and_limit(Quota::BackupMib);
        loop {
            let result = Box::pin(self.upload(&snapshot, view.take(), limit_mib)).await;
            let released = self.reconciler.release_snapshot(&snapshot).await;
            match result {
                Ok(manifest) => {
                    released?;
                    let manifest = Manifest { sequence: sequence.saturating_add(1), ..manifest };
                    return self.repository.put_manifest(&manifest).await.map(|()| manifest.id);
                }
                Err(WriteError::Failed(status)) => return Err(status),
                Err(WriteError::Interrupted(error)) => {
                    released?;
                    tracing::warn!(instance = %self.instance, error = %chain(&error), "a backup starts over from a snapshot");
                }
            }
            // Free the transfer slot first. The next pass has no view, so it is the last.
            drop(snapshot);
            snapshot = self.reconciler.take_snapshot(self.project, self.instance).await?;
        }
    }

    async fn series(&self, latest: Uuid) -> Result<BackupSeries, Status> {
        let manifests = self.repository.manifest_keys(&self.scope()).await?;
        let target = if self.target.is_empty() { LOCAL } else { self.target };
        // A backup from a clock that was ahead must not stay the base of all later ones.
        let backups =
            manifests.iter().filter_map(|key| keys::id_of(key)).filter(|id| *id <= latest).collect();
        let is_cloud_upgraded = self.reconciler.services.editor.features().is_open();
        Ok(BackupSeries { target: target.to_ascii_lowercase(), backups, is_cloud_upgraded })
    }

    fn scope(&self) -> String {
        format!("{}/{}/", self.project, self.instance)
    }

    /// Uploads all disks, and returns the manifest that completes the backup.
    async fn upload(
        &self,
        snapshot: &TemporarySnapshot,
        view: Option<BackupView>,
        limit_mib: u64,
    ) -> Result<Manifest, WriteError> {
        let created_unix_ms = unix_ms();
        let record = snapshot.instance.record();
        let volumes = &self.reconciler.services.volumes;
        let mut sources = Vec::new();
        let mut total_bytes = 0;
        for disk in &record.disks {
            let (source, size_bytes) = self.open(disk.volume, snapshot.id, view.as_ref()).await?;
            let tpm = volumes.tpm_state(disk.volume).map_err(Status::from)?;
            sources.push((*disk, source, size_bytes, tpm));
            total_bytes += size_bytes;
        }
        let uploader = Uploader::new(self.repository, self.project, self.instance, limit_mib).await?;
        let mut disks = Vec::new();
        let mut done_bytes = 0;
        for (DiskRecord { volume, ends_with_instance }, source, size_bytes, tpm) in sources {
            let progress = |offset, _| (self.progress)(done_bytes + offset, total_bytes);
            let pages = self.upload_disk(&uploader, source, volume, size_bytes, &progress).await?;
            let tpm_state = if tpm.is_empty() { None } else { Some(hex(&uploader.put(tpm).await?)) };
            let volume_record = snapshot.instance.volumes.get(&volume);
            let pool = volume_record.map(|record| record.pool.clone()).unwrap_or_default();
            let name = volume_record.map(|record| record.name.clone()).unwrap_or_default();
            disks.push(ManifestDisk { volume, ends_with_instance, size_bytes, pages, tpm_state, pool, name });
            done_bytes += size_bytes;
        }
        let ports = self.reconciler.services.networks.save_ports(self.project, &record.nics).await;
        Ok(Manifest {
            format: FORMAT,
            id: snapshot.id,
            project: self.project.to_owned(),
            instance: self.instance,
            name: record.name.clone(),
            cpus: record.cpus,
            memory_mib: record.memory_mib,
            hardware: record.hardware.clone().unwrap_or_default(),
            io_limits: record.io_limits,
            disks,
            is_scheduled: self.is_scheduled,
            read_bytes: uploader.read_bytes(),
            transferred_bytes: uploader.transferred_bytes(),
            created_unix_ms,
            sequence: 0,
            ports,
            settings: Some(Box::new(self.settings(&snapshot.instance).await?)),
        })
    }

    async fn settings(&self, instance: &Instance) -> Result<Settings, Status> {
        let services = &self.reconciler.services;
        let mut description = describe_records(instance);
        description.declared = services.editor.marks(self.instance, &description).await?;
        Ok(Settings::seal(self.instance, description, services.backups.sealing_keys().ok().as_ref()))
    }

    /// Returns the source of a volume's data, and its size.
    async fn open<'v>(
        &self,
        volume: Uuid,
        snapshot: Uuid,
        view: Option<&'v BackupView>,
    ) -> Result<(Source<'v>, u64), Status> {
        let volumes = &self.reconciler.services.volumes;
        if let Some(view) = view {
            return Ok((Source::View(view), volumes.size_bytes(volume).await?));
        }
        let disk = volumes.read(volume, Some(snapshot)).await?;
        let size_bytes = disk.size_bytes;
        Ok((Source::Snapshot(Box::new(disk)), size_bytes))
    }

    /// Returns the digests of the disk's index pages.
    async fn upload_disk(
        &self,
        uploader: &Uploader<'_>,
        source: Source<'_>,
        volume: Uuid,
        size_bytes: u64,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, WriteError> {
        let (sender, receiver) = mpsc::channel(CHUNKS_QUEUED);
        let mut index = DiskIndex::default();
        // A client that stops reading the progress suspends this future, so a task holds the guest's locks.
        let mut reader = JoinSet::new();
        match source {
            Source::View(view) => {
                let (base, base_index) = self.base(uploader, view, volume, size_bytes).await.unzip();
                index = base_index.unwrap_or_default();
                let view = view.clone();
                reader.spawn(async move {
                    view.read(volume, size_bytes, base, sender).await.map_err(WriteError::Interrupted)
                });
            }
            Source::Snapshot(disk) => {
                reader.spawn(async move { Ok(read_all(disk, sender).await.map_err(Status::from)?) });
            }
        }
        uploader.put_chunks(receiver, &mut index, &|offset| progress(offset, size_bytes)).await?;
        while let Some(result) = reader.join_next().await {
            result.map_err(|_panic| Status::internal("internal error"))??;
        }
        Ok(uploader.put_index(index, size_bytes).await?)
    }

    /// Returns the backup on which a disk can build, and the disk's index in it.
    async fn base(
        &self,
        uploader: &Uploader<'_>,
        view: &BackupView,
        volume: Uuid,
        size_bytes: u64,
    ) -> Option<(Uuid, DiskIndex)> {
        let base = view.base(volume)?;
        let load = async {
            let manifest = self.repository.find(&self.scope(), &base.to_string()).await?;
            let disk = manifest.disks.into_iter().find(|disk| disk.volume == volume);
            let disk = disk.filter(|disk| disk.size_bytes <= size_bytes);
            uploader.load_index(&disk.ok_or_else(|| Status::not_found("it lacks the disk"))?).await
        };
        let index = load.await.inspect_err(|status| {
            tracing::warn!(%volume, %base, why = status.message(), "reading a disk in full, because its last backup is unusable");
        });
        Some((base, index.ok()?))
    }
}

async fn read_all(mut disk: Box<NbdDisk>, chunks: mpsc::Sender<Chunk>) -> io::Result<()> {
    for offset in disk.offsets() {
        let data = disk.read(offset).await?;
        chunks.send(Chunk { offset, data }).await.map_err(io::Error::other)?;
    }
    Ok(())
}
