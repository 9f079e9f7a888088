//! Validates the disks of an import. Their contents are checked during the upload.

use plasmavmc_proto::v1::{CreateInstanceRequest, CreateVolumeRequest, Firmware, ImportDisk, ImportSpec};
use uuid::Uuid;

use super::{DISKS_MAX, InvalidField, new_volume, quoted, validate_host_name};
use crate::{backups::restored_volume_id, hardware::UEFI_VARIABLES_BYTES, metadata::records::VolumeRecord};

/// Stands in for the size of an image until that is known.
const PLACEHOLDER_BYTES: u64 = 512;

/// A volume whose data is uploaded before its record exists.
#[derive(Debug, Clone)]
pub(crate) struct ImportedVolume {
    pub(crate) id: Uuid,
    pub(crate) record: VolumeRecord,
    pub(crate) is_uefi_variables: bool,
    /// Whether the data comes from another volume.
    pub(crate) is_copy: bool,
}

/// Returns the volumes that an import creates: at least one, and one for each disk.
pub(crate) fn imported_volumes(spec: &ImportSpec) -> Result<Vec<ImportedVolume>, InvalidField> {
    match (&spec.instance, &spec.volume, spec.disks.as_slice()) {
        (Some(instance), None, disks) => {
            validate_instance(instance, disks)?;
            let to_volume = |disk: &ImportDisk| {
                let description = if disk.is_uefi_variables { "UEFI variables" } else { &disk.description };
                let request = CreateVolumeRequest {
                    description: description.to_owned(),
                    pool: instance.pool.clone(),
                    ..CreateVolumeRequest::default()
                };
                imported_volume(request, disk)
            };
            disks.iter().map(to_volume).collect()
        }
        (None, Some(volume), [disk]) if volume.image.is_empty() && !disk.is_uefi_variables => {
            Ok(vec![imported_volume(volume.clone(), disk)?])
        }
        _ => Err(InvalidField::new(
            "spec",
            "this combination",
            "an instance, or a volume with one disk and no image",
        )),
    }
}

fn imported_volume(
    mut request: CreateVolumeRequest,
    disk: &ImportDisk,
) -> Result<ImportedVolume, InvalidField> {
    request.size_bytes =
        if disk.is_image && disk.size_bytes == 0 { PLACEHOLDER_BYTES } else { disk.size_bytes };
    let record = new_volume(&request, None)?;
    let invalid_source = |_error| InvalidField::new("volume_id", quoted(&disk.volume_id), "a volume's ID");
    let id = match disk.volume_id.as_str() {
        "" => Uuid::now_v7(),
        source => restored_volume_id(source.parse().map_err(invalid_source)?),
    };
    let is_copy = !disk.volume_id.is_empty();
    Ok(ImportedVolume { id, record, is_uefi_variables: disk.is_uefi_variables, is_copy })
}

fn validate_instance(instance: &CreateInstanceRequest, disks: &[ImportDisk]) -> Result<(), InvalidField> {
    validate_host_name(&instance.name)?;
    if instance.source.is_some() || !instance.backup.is_empty() || !instance.client_token.is_empty() {
        return Err(InvalidField::new("instance", "a source, backup or client token", "none of them"));
    }
    let count = disks.iter().take_while(|disk| !disk.is_uefi_variables).count();
    let total = count + instance.volumes.len();
    if count == 0 || total > DISKS_MAX {
        return Err(InvalidField::new(
            "disks",
            total,
            format!("a boot disk, and at most {DISKS_MAX} in all"),
        ));
    }
    let firmware = instance.hardware.as_ref().map(|hardware| hardware.firmware());
    let has_uefi = matches!(firmware, Some(Firmware::Uefi | Firmware::SecureBoot));
    match &disks[count..] {
        [] => Ok(()),
        [variables] if has_uefi && !variables.is_image && variables.size_bytes == UEFI_VARIABLES_BYTES => {
            Ok(())
        }
        _ => {
            let accepted = format!("{UEFI_VARIABLES_BYTES} bytes as the last disk of an instance with UEFI");
            Err(InvalidField::new("disks", "this UEFI variable store", accepted))
        }
    }
}
