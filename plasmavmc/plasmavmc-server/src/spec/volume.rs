//! Validates requests to create and update volumes.

use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};

use super::{InvalidField, quoted, validate_name, validate_tags, validate_text};
use crate::metadata::records::{Format, ImageRecord, VolumeRecord};

/// The sector size that guests see.
const SECTOR_BYTES: u64 = 512;
const SIZE_BYTES_MAX: u64 = 64 << 40;

/// The name of a node's data directory as a pool. Records store it as an empty string.
const DEFAULT_POOL: &str = "default";
const POOL_NAME_BYTES_MAX: usize = 63;
pub(crate) const POOL_NAME_RULE: &str = "a name of at most 63 lowercase letters, digits and inner hyphens";

/// Validates a storage pool's name, and returns its stored form.
pub(crate) fn validate_pool(name: &str) -> Result<String, InvalidField> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if name.len() > POOL_NAME_BYTES_MAX || !name.bytes().all(is_allowed) || name.trim_matches('-') != name {
        return Err(InvalidField::new("pool", quoted(name), POOL_NAME_RULE));
    }
    Ok(if name == DEFAULT_POOL { String::new() } else { name.to_owned() })
}

/// Converts a pool's stored name to the one that users see.
pub(crate) fn pool_name(stored: &str) -> &str {
    if stored.is_empty() { DEFAULT_POOL } else { stored }
}

/// Builds a new volume's record. `image` provides the initial content, if any.
pub(crate) fn new_volume(
    request: &CreateVolumeRequest,
    image: Option<&ImageRecord>,
) -> Result<VolumeRecord, InvalidField> {
    if let Some(image) = image.filter(|image| image.disk_bytes == 0) {
        return Err(InvalidField::new("image", quoted(&image.name), "a disk image"));
    }
    Ok(VolumeRecord {
        name: validate_name(&request.name)?,
        description: validate_text("description", &request.description)?,
        size_bytes: validate_size(
            "size_bytes",
            request.size_bytes,
            image.map_or(0, |image| image.disk_bytes),
        )?,
        tags: validate_tags(&request.tags)?,
        zone: validate_text("zone", &request.zone)?,
        volume_type: validate_text("volume_type", &request.volume_type)?,
        pool: validate_pool(&request.pool)?,
        deletion_protection: request.deletion_protection,
        ..VolumeRecord::default()
    })
}

/// Applies an update request to a record. A volume cannot shrink.
pub(crate) fn update_volume(
    request: &UpdateVolumeRequest,
    current: VolumeRecord,
) -> Result<VolumeRecord, InvalidField> {
    let size_bytes = match request.size_bytes {
        Some(requested) if requested < current.size_bytes => {
            let accepted = format!("at least its current size, {}", current.size_bytes);
            return Err(InvalidField::new("size_bytes", requested, accepted));
        }
        Some(requested) => validate_size("size_bytes", requested, 0)?,
        None => current.size_bytes,
    };
    Ok(VolumeRecord {
        name: request.name.as_deref().map_or(Ok(current.name), validate_name)?,
        description: request
            .description
            .as_deref()
            .map_or(Ok(current.description), |requested| validate_text("description", requested))?,
        size_bytes,
        deletion_protection: request.deletion_protection.unwrap_or(current.deletion_protection),
        tags: request.tags.as_ref().map_or(Ok(current.tags), |requested| validate_tags(&requested.tags))?,
        volume_type: request
            .volume_type
            .as_deref()
            .map_or(Ok(current.volume_type), |requested| validate_text("volume_type", requested))?,
        ..current
    })
}

/// Returns the size of the boot disk to create for an instance, or `None` if no disk is created.
pub(crate) fn boot_disk_size(
    requested: u64,
    image: Option<&ImageRecord>,
) -> Result<Option<u64>, InvalidField> {
    let Some(image) = image else {
        let accepted = "0, as the instance boots from a volume, which has a size";
        return if requested == 0 {
            Ok(None)
        } else {
            Err(InvalidField::new("disk_bytes", requested, accepted))
        };
    };
    match (image.disk_bytes, requested) {
        (0, 0) => Ok(None),
        _ if image.format == Format::Iso => {
            (requested > 0).then(|| validate_size("disk_bytes", requested, 0)).transpose()
        }
        (0, _) => {
            let accepted = "0, as the image has no disk; a volume can be attached instead";
            Err(InvalidField::new("disk_bytes", requested, accepted))
        }
        (min_bytes, requested) => validate_size("disk_bytes", requested, min_bytes).map(Some),
    }
}

/// Validates a disk size. 0 selects the minimum, if there is one.
fn validate_size(field: &str, requested: u64, min_bytes: u64) -> Result<u64, InvalidField> {
    let requested = if requested == 0 { min_bytes } else { requested };
    if requested.is_multiple_of(SECTOR_BYTES)
        && (min_bytes.max(SECTOR_BYTES)..=SIZE_BYTES_MAX).contains(&requested)
    {
        return Ok(requested);
    }
    let accepted = match min_bytes {
        0 => format!("a multiple of {SECTOR_BYTES}, up to {SIZE_BYTES_MAX}"),
        _ => format!(
            "a multiple of {SECTOR_BYTES} from {min_bytes}, which the image needs, to {SIZE_BYTES_MAX}"
        ),
    };
    Err(InvalidField::new(field, requested, accepted))
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::Tags;

    use super::*;
    use crate::spec::examples::{error_message, image};

    const GIB: u64 = 1 << 30;

    fn request_with_size(size_bytes: u64) -> CreateVolumeRequest {
        CreateVolumeRequest { size_bytes, ..CreateVolumeRequest::default() }
    }

    #[test]
    fn size_must_be_aligned_and_fit_the_image() {
        let debian = image("debian");
        assert_eq!(new_volume(&request_with_size(0), Some(&debian)).unwrap().size_bytes, 2 * GIB);
        assert_eq!(boot_disk_size(3 * GIB, Some(&debian)).unwrap(), Some(3 * GIB));
        let message = error_message(boot_disk_size(GIB, Some(&debian)));
        assert!(message.starts_with("disk_bytes: 1073741824 ") && message.contains("from 2147483648, which"));
        for (invalid_size, image) in [(GIB, Some(&debian)), (0, None), (513, None), ((64 << 40) + 512, None)]
        {
            assert!(
                error_message(new_volume(&request_with_size(invalid_size), image))
                    .starts_with("size_bytes: "),
                "{invalid_size}"
            );
        }
    }

    #[test]
    fn diskless_image_creates_no_disk() {
        let kernel = ImageRecord { disk_bytes: 0, ..image("linux") };
        assert_eq!(boot_disk_size(0, Some(&kernel)).unwrap(), None);
        for image in [Some(&kernel), None] {
            assert!(
                error_message(boot_disk_size(GIB, image))
                    .starts_with("disk_bytes: 1073741824 is not accepted; accepted: 0")
            );
        }
        assert!(
            error_message(new_volume(&request_with_size(GIB), Some(&kernel)))
                .starts_with(r#"image: "linux" "#)
        );
    }

    #[test]
    fn volume_grows_and_never_shrinks() {
        let record = new_volume(&request_with_size(GIB), None).unwrap();
        let resize_to = |size_bytes| UpdateVolumeRequest { size_bytes, ..UpdateVolumeRequest::default() };
        assert_eq!(update_volume(&resize_to(None), record.clone()).unwrap(), record);
        let new_tags = Tags { tags: [("team".to_owned(), "shop".to_owned())].into() };
        let tagged = UpdateVolumeRequest { tags: Some(new_tags), ..UpdateVolumeRequest::default() };
        assert_eq!(update_volume(&tagged, record.clone()).unwrap().tags["team"], "shop");
        assert_eq!(update_volume(&resize_to(Some(2 * GIB)), record.clone()).unwrap().size_bytes, 2 * GIB);
        let message = error_message(update_volume(&resize_to(Some(GIB - 512)), record));
        assert!(message.ends_with("at least its current size, 1073741824"), "{message}");
    }
}
