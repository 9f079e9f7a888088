//! The images in an instance's CD drives. An instance holds one reference to each image that it uses.

use std::collections::BTreeSet;

use photon_records::declarations::dry_run;
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest};
use uuid::Uuid;

use super::{EditError, attachments::ensure_disks_settled, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{Format, InstanceRecord},
    },
    spec::{InvalidField, quoted},
};

impl Transaction<'_, '_> {
    /// Fills the drives of a new instance. `installer` is the ISO image that it is launched from, if any.
    pub(super) async fn insert_cdroms(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        request: &CreateInstanceRequest,
        installer: Option<Uuid>,
    ) -> Result<(), EditError> {
        record.cdrom = self.resolve_iso("cdrom", &request.cdrom).await?;
        record.driver_cdrom = self.resolve_iso("driver_cdrom", &request.driver_cdrom).await?;
        if let Some(displaced) = installer.and_then(|installer| record.cdrom.replace(installer)) {
            if !record.is_windows() || record.driver_cdrom.is_some() {
                let accepted = "one ISO image, or two with `photon vm launch … --os windows`";
                return Err(InvalidField::new("cdrom", "another ISO image", accepted).into());
            }
            record.driver_cdrom = Some(displaced);
        }
        self.update_cd_references(id, &BTreeSet::new(), record)
    }

    /// Changes the images in the drives that a request names.
    pub(super) async fn change_cdroms(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        request: &UpdateInstanceRequest,
    ) -> Result<(), EditError> {
        let previous_images = record.cd_images().collect();
        if let Some(id_or_name) = &request.cdrom {
            ensure_disks_settled(record)?;
            record.cdrom = self.resolve_iso("cdrom", id_or_name).await?;
        }
        if let Some(id_or_name) = &request.driver_cdrom {
            ensure_disks_settled(record)?;
            record.driver_cdrom = self.resolve_iso("driver_cdrom", id_or_name).await?;
        }
        self.update_cd_references(id, &previous_images, record)
    }

    fn update_cd_references(
        &mut self,
        id: Uuid,
        previous_images: &BTreeSet<Uuid>,
        record: &InstanceRecord,
    ) -> Result<(), EditError> {
        let images: BTreeSet<Uuid> = record.cd_images().collect();
        for inserted in images.difference(previous_images) {
            self.add_image_reference(*inserted, id)?;
        }
        for ejected in previous_images.difference(&images).filter(|image| record.image != Some(**image)) {
            self.release_image_reference(*ejected, id);
        }
        Ok(())
    }

    /// Resolves an ISO image. An empty name means no image.
    async fn resolve_iso(&mut self, field: &str, id_or_name: &str) -> Result<Option<Uuid>, EditError> {
        if id_or_name.is_empty() {
            return Ok(None);
        }
        let image = self.resolve_id(Kind::Image, id_or_name).await?;
        let record = self.image(image).await?;
        let is_format_unknown = record.parts.is_empty() && dry_run::skips("whether the image is a CD");
        if record.format != Format::Iso && !is_format_unknown {
            return Err(InvalidField::new(field, quoted(id_or_name), "an ISO image").into());
        }
        Ok(Some(image))
    }
}
