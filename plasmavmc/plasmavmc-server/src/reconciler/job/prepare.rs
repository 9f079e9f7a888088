//! Prepares a guest's disks, kernel, ports and seed data.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use tonic::Code;
use uuid::Uuid;

use super::{Job, NodeServices, state_changed, without_output};
use crate::{
    editor::SetVolumeNode,
    hypervisor::{Boot, Nic},
    images::CachedImage,
    metadata::records::VolumeRecord,
    progress::percent,
    reconciler::{backoff::Failure, messages::FETCHING, observed::StepOutput},
    seed::Seed,
    volumes::VolumeError,
};

impl Job<'_> {
    /// Prepares a volume's file. The store records that the volume is on this node before any data is
    /// written.
    pub(super) async fn prepare_disk(self, id: Uuid) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let node = &self.services.node;
        let not_found = || Failure::permanent(format!("volume {id} no longer exists"));
        let volume = instance.volumes.get(&id).ok_or_else(not_found)?;
        let volumes = self.services.volumes.in_pool(&volume.pool);
        match &volume.machine {
            Some(volume_node) if volume_node == node => {
                volumes.undelete(id)?;
                if volumes.is_lost(id)? {
                    let reason = "is missing; its file system may not be mounted. After a restore, see `photon vm orphan list`";
                    return Err(Failure::permanent(format!("the data of volume {id} {reason}")));
                }
            }
            Some(other) => {
                let reason =
                    format!("the data of volume {id} is on node {other}, but the instance is on {node}");
                return Err(Failure::permanent(reason));
            }
            None => {
                volumes.mark_creating(id)?;
                let change = SetVolumeNode { id, node: node.clone() };
                self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
            }
        }
        // The file may have been another node's replica. It is now the primary.
        self.services.copies.close(id).await?;
        if volumes.replica_state(id)?.is_some_and(|state| state.is_incomplete) {
            let marker = volumes.replica_marker(id);
            return Err(Failure::permanent(format!(
                "volume {id} on node {node} is a partly synchronized replica; see `photon vm orphan list` for the original. To use it anyway, delete {}",
                marker.display()
            )));
        }
        if !volumes.exists(id)? {
            Box::pin(self.write_initial_content(id, volume)).await?;
        }
        let size_bytes = volume.size_bytes;
        let exists = volumes.exists(id)?;
        // An existing volume needs its image fetched only if the local copy of the image was deleted.
        let disk = match volume.image {
            Some(_image) if !exists => Err(VolumeError::NoImage),
            _ => volumes.ensure(id, size_bytes, None).await,
        };
        let disk = match volume.image.filter(|_image| matches!(disk, Err(VolumeError::NoImage))) {
            Some(image) => {
                let base = self.fetch_image(image).await?;
                self.new_disk(id, size_bytes, &base).await?
            }
            None => disk?,
        };
        volumes.clear_markers(id)?;
        Ok(StepOutput::Disk(disk))
    }

    /// Writes a new volume's initial content from a backup or from UEFI's default variables, if either
    /// applies.
    async fn write_initial_content(self, id: Uuid, volume: &VolumeRecord) -> Result<(), Failure> {
        let NodeServices { volumes, backups, hypervisor, reports, .. } = self.services;
        let volumes = volumes.in_pool(&volume.pool);
        if let Some(source) = &volume.backup {
            let repository = backups.open(&source.target).await?;
            let manifest = repository.manifest(&source.manifest).await?;
            let disk = manifest
                .disks
                .get(source.index)
                .ok_or_else(|| Failure::permanent("the backup has no such disk"))?;
            let mut staged = volumes.stage(id, volume.size_bytes).await?;
            let progress =
                |done, total| reports.progress(self.id, "its disks are being restored", percent(done, total));
            repository.restore(manifest.instance, disk, &mut staged, &progress).await?;
            if let Some(digest) = &disk.tpm_state {
                volumes.put_tpm_state(id, &repository.chunk(manifest.instance, digest).await?)?;
            }
            volumes.commit(staged).await?;
        } else if let Some(hardware) = &self.instance()?.record().hardware
            && hardware.firmware_volume == Some(id)
        {
            let mut staged = volumes.stage(id, volume.size_bytes).await?;
            staged.write(0, &hypervisor.initial_uefi_variables(hardware.firmware)?).await?;
            volumes.commit(staged).await?;
        }
        Ok(())
    }

    /// Fetches an image to this node and reports progress.
    pub(super) async fn fetch_image(self, id: Uuid) -> Result<CachedImage, Failure> {
        let not_found = || Failure::permanent(format!("image {id} no longer exists"));
        let record = self.instance()?.images.get(&id).ok_or_else(not_found)?;
        let progress = |percent| self.services.reports.progress(self.id, FETCHING, percent);
        Ok(self.services.images.ensure_cached(id, record, &progress).await?)
    }

    pub(super) async fn prepare_kernel(self, image: Uuid) -> Result<StepOutput, Failure> {
        let CachedImage { kernel, initrd, .. } = self.fetch_image(image).await?;
        let kernel = kernel.ok_or_else(|| Failure::permanent(format!("image {image} has no kernel")))?;
        let record = self.instance()?.images.get(&image);
        let arguments = record.map(|record| record.kernel_arguments.clone()).unwrap_or_default();
        Ok(StepOutput::Kernel(Boot::Kernel { kernel, initrd, arguments }))
    }

    /// Binds a port to a TAP device owned by the guest's UID.
    pub(super) async fn plug_port(self, id: Uuid) -> Result<StepOutput, Failure> {
        let project = self.instance()?.project();
        let nic = self.nic(id)?;
        let user = self.services.hypervisor.user(self.id)?;
        let networks = &self.services.networks;
        let node = &self.services.node;
        let device = match networks.plug(project, nic, node, user).await {
            Err(status) if status.code() == Code::FailedPrecondition => {
                // The port is bound on another node. Take it over, unless the instance has moved there and
                // its guest needs the port.
                if self.services.read_assignment(self.id).await?.has_left(self.instance()?.record().epoch) {
                    return Err(state_changed());
                }
                networks.unplug(project, id).await?;
                networks.plug(project, nic, node, user).await?
            }
            result => result?,
        };
        Ok(StepOutput::Nic(Nic { port: id, mac: nic.mac.clone(), device, mtu: nic.mtu }))
    }

    /// Builds the seed disk with the guest's first-boot configuration.
    pub(super) async fn build_seed(self) -> Result<StepOutput, Failure> {
        let instance = Arc::clone(self.instance()?);
        let write = move || {
            let record = instance.record();
            Seed { instance: instance.id, first_boot: &record.first_boot, nics: &record.nics }.build_disk()
        };
        let seed = spawn_blocking(write).await.map_err(|error| Failure::transient(error.to_string()))?;
        Ok(StepOutput::Seed(seed?))
    }

    pub(super) async fn delete_ports(self) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        without_output(
            self.services.networks.remove_all_ports(instance.project(), self.id, instance.record()).await,
        )
    }
}
