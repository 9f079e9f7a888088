//! An instance's first start, from its template if the node has it.

use uuid::Uuid;

use super::Job;
use crate::{
    hypervisor::{Disk, Guest, GuestSpec, HypervisorError},
    images::Cached,
    reconciler::backoff::Failure,
};

impl Job<'_> {
    /// Makes a disk of an image. That of a new instance has what its template has changed of the image.
    pub(super) async fn new_disk(self, id: Uuid, size_bytes: u64, base: &Cached) -> Result<Disk, Failure> {
        let (instance, volumes, templates) = (self.instance()?, &self.tools.volumes, &self.tools.templates);
        let record = instance.record();
        let image = record.image.and_then(|image| instance.images.get(&image));
        let is_first = record.disks.first().is_some_and(|disk| disk.volume == id)
            && image.is_some_and(|image| image.disk_bytes == size_bytes)
            && record.epoch == 1
            && !templates.has_booted(self.id)
            && !volumes.has(id)?;
        if let Some(template) = record.template.filter(|_| is_first)
            && let Some(template) = templates.at_hand(template).await
            && let Some(content) = template.disk()?
        {
            volumes.fill(id, content, base).await?;
            templates.begin(self.id, template);
        }
        Ok(volumes.ready(id, size_bytes, Some(base)).await?)
    }

    /// Starts the guest. A new one goes on from its template, or boots if that is not here.
    pub(super) async fn launch(self, order: &GuestSpec) -> Result<Guest, Failure> {
        let (hypervisor, templates) = (&self.tools.hypervisor, &self.tools.templates);
        let is_new = order.epoch == 1 && hypervisor.is_new(self.id)?;
        let wanted = self.instance()?.record().template.filter(|_| is_new);
        if let Some(wanted) = wanted
            && let Some(template) = templates.take(self.id, wanted).await
        {
            let begun = hypervisor.start_from(order, &template).await;
            if let Ok(Some(guest)) = begun {
                return Ok(guest);
            }
            if matches!(begun, Ok(None)) {
                templates.doubt(wanted);
            }
            let is_off = !matches!(begun, Err(HypervisorError::Runs));
            if let Some(disk) = order.disks.first().filter(|_disk| is_off && template.has_disk()) {
                // It has the template's keys, which a guest that boots would keep. Nobody has had it yet.
                templates.note_boot(self.id, true);
                self.tools.volumes.begin_anew(disk.id)?;
                begun?;
                return Err(Failure::passing("it cannot resume from its template, and boots instead"));
            }
            begun?;
        }
        templates.note_boot(self.id, wanted.is_some());
        Ok(hypervisor.start(order).await?)
    }
}
