//! Prepares a guest's disks, kernel, ports and seed data.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use tonic::Code;
use uuid::Uuid;

use super::{Job, Tools, changed, done};
use crate::{
    editor::PutVolume,
    hypervisor::{Boot, Nic},
    images::Cached,
    metadata::records::VolumeRecord,
    progress::percent,
    reconciler::{backoff::Failure, messages::FETCHING, observed::Made},
    seed::Seed,
    volumes::VolumeError,
};

impl Job<'_> {
    /// Gets the file of a volume ready. Everybody knows first that its data is here.
    pub(super) async fn disk(self, id: Uuid) -> Result<Made, Failure> {
        let (instance, machine, volumes) = (self.instance()?, &self.tools.machine, &self.tools.volumes);
        let gone = || Failure::lasting(format!("volume {id} no longer exists"));
        let volume = instance.volumes.get(&id).ok_or_else(gone)?;
        match &volume.machine {
            Some(known) if known == machine => {
                volumes.undelete(id)?;
                if volumes.has_lost(id)? {
                    let why = "should be here, and is not; the file system that has it may not be mounted. After a restore, see `photon vm orphan list`";
                    return Err(Failure::lasting(format!("the data of volume {id} {why}")));
                }
            }
            Some(other) => {
                let why =
                    format!("the data of volume {id} is at node {other}, and the instance at {machine}");
                return Err(Failure::lasting(why));
            }
            None => {
                volumes.begin(id)?;
                let change = PutVolume { id, machine: machine.clone() };
                self.tools.editor.edit(instance.project(), &self.tools.author, &change).await?;
            }
        }
        // What was the copy of another machine is this one's own now.
        self.tools.copies.close(id).await?;
        if !volumes.has(id)? {
            Box::pin(self.first_content(id, volume)).await?;
        }
        let (size_bytes, is_here) = (volume.size_bytes, volumes.has(id)?);
        // A volume that is there needs its image only if somebody has deleted that here.
        let disk = match volume.image {
            Some(_image) if !is_here => Err(VolumeError::NoImage),
            _ => volumes.ready(id, size_bytes, None).await,
        };
        let disk = match volume.image.filter(|_image| matches!(disk, Err(VolumeError::NoImage))) {
            Some(image) => {
                let base = self.image(image).await?;
                self.new_disk(id, size_bytes, &base).await?
            }
            None => disk?,
        };
        volumes.end(id)?;
        Ok(Made::Disk(disk))
    }

    /// Writes a volume that begins with a backup, or with UEFI's default variables.
    async fn first_content(self, id: Uuid, volume: &VolumeRecord) -> Result<(), Failure> {
        let Tools { volumes, backups, hypervisor, reports, .. } = self.tools;
        if let Some(source) = &volume.backup {
            let repository = backups.open(&source.target).await?;
            let manifest = repository.manifest(&source.manifest).await?;
            let disk = manifest
                .disks
                .get(source.index)
                .ok_or_else(|| Failure::lasting("the backup has no such disk"))?;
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
            staged.write(0, &hypervisor.first_variables(hardware.firmware)?).await?;
            volumes.commit(staged).await?;
        }
        Ok(())
    }

    /// Gets an image to this machine.
    pub(super) async fn image(self, id: Uuid) -> Result<Cached, Failure> {
        let gone = || Failure::lasting(format!("image {id} no longer exists"));
        let record = self.instance()?.images.get(&id).ok_or_else(gone)?;
        let progress = |percent| self.tools.reports.progress(self.id, FETCHING, percent);
        Ok(self.tools.images.ready(id, record, &progress).await?)
    }

    pub(super) async fn kernel(self, image: Uuid) -> Result<Made, Failure> {
        let Cached { kernel, initrd, .. } = self.image(image).await?;
        let kernel = kernel.ok_or_else(|| Failure::lasting(format!("image {image} has no kernel")))?;
        let record = self.instance()?.images.get(&image);
        let arguments = record.map(|record| record.kernel_arguments.clone()).unwrap_or_default();
        Ok(Made::Kernel(Boot::Kernel { kernel, initrd, arguments }))
    }

    /// Plugs a port in, for the guest's own user.
    pub(super) async fn port(self, id: Uuid) -> Result<Made, Failure> {
        let (project, nic) = (self.instance()?.project(), self.nic(id)?);
        let user = self.tools.hypervisor.user(self.id)?;
        let (networks, machine) = (&self.tools.networks, &self.tools.machine);
        let device = match networks.plug(project, nic, machine, user).await {
            Err(status) if status.code() == Code::FailedPrecondition => {
                // It is where the instance was before, or where that is by now, and its guest needs it there.
                if self.tools.ask(self.id).await?.has_left(self.instance()?.record().epoch) {
                    return Err(changed());
                }
                networks.unplug(project, id).await?;
                networks.plug(project, nic, machine, user).await?
            }
            plugged => plugged?,
        };
        Ok(Made::Nic(Nic { port: id, mac: nic.mac.clone(), device, mtu: nic.mtu }))
    }

    /// Writes down what the guest is told when it boots for the first time.
    pub(super) async fn seed(self) -> Result<Made, Failure> {
        let instance = Arc::clone(self.instance()?);
        let write = move || {
            let record = instance.record();
            Seed { instance: instance.id, first_boot: &record.first_boot, nics: &record.nics }.disk()
        };
        let seed = spawn_blocking(write).await.map_err(|error| Failure::passing(error.to_string()))?;
        Ok(Made::Seed(seed?))
    }

    pub(super) async fn delete_ports(self) -> Result<Made, Failure> {
        let instance = self.instance()?;
        done(self.tools.networks.delete_ports(instance.project(), &instance.record().nics).await)
    }
}
