//! The images in an instance's CD drives. An instance holds one reference to each image that it uses.

use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest};
use uuid::Uuid;

use super::{EditError, attachments::ensure_not_moving, transaction::Transaction};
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
        record.cdrom = self.reference_iso(id, "cdrom", &request.cdrom).await?;
        record.driver_cdrom = self.reference_iso(id, "driver_cdrom", &request.driver_cdrom).await?;
        let Some(installer) = installer else { return Ok(()) };
        self.add_image_reference(installer, id)?;
        let Some(displaced) = record.cdrom.replace(installer) else { return Ok(()) };
        if !record.is_windows() || record.driver_cdrom.is_some() {
            let accepted = "one ISO image, or two with --os windows";
            return Err(InvalidField::new("cdrom", "another ISO image", accepted).into());
        }
        record.driver_cdrom = Some(displaced);
        Ok(())
    }

    /// Changes the images in the drives that a request names.
    pub(super) async fn change_cdroms(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        request: &UpdateInstanceRequest,
    ) -> Result<(), EditError> {
        let previous_images: Vec<Uuid> = record.cd_images().collect();
        if let Some(id_or_name) = &request.cdrom {
            ensure_not_moving(record)?;
            record.cdrom = self.reference_iso(id, "cdrom", id_or_name).await?;
        }
        if let Some(id_or_name) = &request.driver_cdrom {
            ensure_not_moving(record)?;
            record.driver_cdrom = self.reference_iso(id, "driver_cdrom", id_or_name).await?;
        }
        for previous in previous_images {
            if !record.cd_images().chain(record.image).any(|image| image == previous) {
                self.release_image_reference(previous, id);
            }
        }
        Ok(())
    }

    /// Resolves an ISO image and records its use by an instance. An empty name means no image.
    async fn reference_iso(
        &mut self,
        instance: Uuid,
        field: &str,
        id_or_name: &str,
    ) -> Result<Option<Uuid>, EditError> {
        if id_or_name.is_empty() {
            return Ok(None);
        }
        let image = self.resolve_id(Kind::Image, id_or_name).await?;
        if self.image(image).await?.format != Format::Iso {
            return Err(InvalidField::new(field, quoted(id_or_name), "an ISO image").into());
        }
        self.add_image_reference(image, instance)?;
        Ok(Some(image))
    }
}
