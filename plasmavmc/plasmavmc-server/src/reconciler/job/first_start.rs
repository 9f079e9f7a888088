//! An instance's first start, from its template if the node has it.

use uuid::Uuid;

use super::{Job, state_changed};
use crate::{
    hypervisor::{Disk, Guest, GuestSpec, HypervisorError},
    images::CachedImage,
    reconciler::backoff::Failure,
};

impl Job<'_> {
    /// Creates a disk from an image. A new instance's boot disk also gets the changes that its template made
    /// to the image.
    pub(super) async fn new_disk(
        self,
        id: Uuid,
        size_bytes: u64,
        base: &CachedImage,
    ) -> Result<Disk, Failure> {
        let instance = self.instance()?;
        let volume = instance.volumes.get(&id).ok_or_else(state_changed)?;
        let volumes = self.services.volumes.in_pool(&volume.pool);
        let templates = &self.services.templates;
        let record = instance.record();
        let image = record.image.and_then(|image| instance.images.get(&image));
        let is_new_boot_disk = record.disks.first().is_some_and(|disk| disk.volume == id)
            && image.is_some_and(|image| image.disk_bytes == size_bytes)
            && record.epoch == 1
            && !templates.has_booted(self.id)
            && !volumes.exists(id)?;
        if let Some(template) = record.template.filter(|_| is_new_boot_disk)
            && let Some(template) = templates.load(template).await
            && let Some(content) = template.disk()?
        {
            volumes.create_from_file(id, content, base).await?;
            templates.reserve(self.id, template);
        }
        Ok(volumes.ensure(id, size_bytes, Some(base)).await?)
    }

    /// Starts the guest. A new instance resumes from its template, or boots normally if this node has no copy
    /// of it.
    pub(super) async fn launch(self, spec: &GuestSpec) -> Result<Guest, Failure> {
        let hypervisor = &self.services.hypervisor;
        let templates = &self.services.templates;
        // The disks may have been prepared for an earlier run, and the hypervisor opens them without a deadline.
        for disk in &spec.disks {
            if !self.services.volumes.is_current(disk).unwrap_or(false) {
                return Err(Failure::transient("a disk's file has changed since it was prepared"));
            }
            if self.services.volumes.pool_of(disk.id)?.is_some() {
                self.services.volumes.size_bytes(disk.id).await?;
            }
        }
        let is_new = spec.epoch == 1 && hypervisor.is_new(self.id)?;
        let template_id = self.instance()?.record().template.filter(|_| is_new);
        if let Some(template_id) = template_id
            && let Some(template) = templates.take(self.id, template_id).await
        {
            let result = hypervisor.start_clone(spec, &template).await;
            if let Ok(Some(guest)) = result {
                return Ok(guest);
            }
            if matches!(result, Ok(None)) {
                templates.invalidate(template_id);
            }
            let is_off = !matches!(result, Err(HypervisorError::AlreadyRunning));
            if let Some(disk) = spec.disks.first().filter(|_disk| is_off && template.has_disk()) {
                // The disk holds the template's keys, which a normal boot would keep. It has not been used
                // yet, so recreate it.
                templates.set_booted(self.id, true);
                self.services.volumes.restart_creation(disk.id)?;
                result?;
                return Err(Failure::transient("it cannot resume from its template, and boots instead"));
            }
            result?;
        }
        templates.set_booted(self.id, template_id.is_some());
        Ok(hypervisor.start(spec).await?)
    }
}
