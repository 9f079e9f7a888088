//! Saves the deleted disks of a guest that is about to stop, whose data would end with its process.

use std::fs::File;

use super::Job;
use crate::{images::files::run_blocking, reconciler::backoff::Failure};

impl Job<'_> {
    /// Returns whether it has saved a disk. The guest is then off, because its later writes would be lost. After
    /// a failure it stays paused.
    pub(super) async fn rescue_deleted_disks(self) -> Result<bool, Failure> {
        let guest = self.guest()?;
        let Some(instance) = self.instance.filter(|instance| !instance.record().is_going) else {
            return Ok(false);
        };
        let process = guest.process();
        let deleted = run_blocking(move || Ok(process.deleted_disks())).await?;
        let mut disks = Vec::new();
        for (id, path) in deleted {
            let volume = instance.volumes.get(&id);
            let volume = volume.filter(|volume| volume.machine.as_ref() == Some(&self.services.node));
            let disk =
                guest.spec().disks.iter().find(|disk| disk.id == id).or_else(|| self.observed.disks.get(&id));
            if let (Some(volume), Some(disk)) = (volume, disk)
                && self.services.volumes.is_missing(id)
            {
                disks.push((disk, self.services.volumes.in_pool(&volume.pool), File::open(path)?));
            }
        }
        if disks.is_empty() {
            return Ok(false);
        }
        // Pausing flushes the disks. The open files outlive a guest that hangs.
        if guest.pause().await.is_err() {
            guest.power_off().await?;
        }
        for (disk, volumes, content) in disks {
            let not_saved = |error| Failure::transient(format!("its deleted disk cannot be saved: {error}"));
            volumes.rescue(disk, content).await.map_err(not_saved)?;
            tracing::warn!(instance = %self.id, volume = %disk.id, "saved a disk whose file was deleted");
        }
        guest.power_off().await?;
        Ok(true)
    }
}
