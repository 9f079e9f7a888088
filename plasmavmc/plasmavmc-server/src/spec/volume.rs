//! Volumes, as people ask for them.

use plasmavmc_proto::v1::{CreateVolumeRequest, UpdateVolumeRequest};

use super::{Invalid, name, quoted, tags, text};
use crate::metadata::records::{Format, ImageRecord, VolumeRecord};

/// What guests take a disk's sectors for.
const SECTOR_BYTES: u64 = 512;
const SIZE_BYTES_MAX: u64 = 64 << 40;

/// A new volume. `image` is what it begins with, if it does not begin empty.
pub(crate) fn new_volume(
    request: &CreateVolumeRequest,
    image: Option<&ImageRecord>,
) -> Result<VolumeRecord, Invalid> {
    if let Some(image) = image.filter(|image| image.disk_bytes == 0) {
        return Err(Invalid::new("image", quoted(&image.name), "a disk image"));
    }
    Ok(VolumeRecord {
        name: name(&request.name)?,
        description: text("description", &request.description)?,
        size_bytes: size("size_bytes", request.size_bytes, image.map_or(0, |image| image.disk_bytes))?,
        tags: tags(&request.tags)?,
        zone: text("zone", &request.zone)?,
        volume_type: text("volume_type", &request.volume_type)?,
        ..VolumeRecord::default()
    })
}

/// A volume after a change.
pub(crate) fn volume(request: &UpdateVolumeRequest, before: VolumeRecord) -> Result<VolumeRecord, Invalid> {
    let size_bytes = match request.size_bytes {
        Some(wanted) if wanted < before.size_bytes => {
            let accepted = format!("{} and more, as it has that already", before.size_bytes);
            return Err(Invalid::new("size_bytes", wanted, accepted));
        }
        Some(wanted) => size("size_bytes", wanted, 0)?,
        None => before.size_bytes,
    };
    Ok(VolumeRecord {
        name: request.name.as_deref().map_or(Ok(before.name), name)?,
        description: request
            .description
            .as_deref()
            .map_or(Ok(before.description), |wanted| text("description", wanted))?,
        size_bytes,
        tags: request.tags.as_ref().map_or(Ok(before.tags), |wanted| tags(&wanted.tags))?,
        volume_type: request
            .volume_type
            .as_deref()
            .map_or(Ok(before.volume_type), |wanted| text("volume_type", wanted))?,
        ..before
    })
}

/// The size of the disk that is made for an instance, if one is.
pub(crate) fn disk(wanted: u64, image: Option<&ImageRecord>) -> Result<Option<u64>, Invalid> {
    let Some(image) = image else {
        let accepted = "0, as the instance boots from a volume, which has a size";
        return if wanted == 0 { Ok(None) } else { Err(Invalid::new("disk_bytes", wanted, accepted)) };
    };
    match (image.disk_bytes, wanted) {
        (0, 0) => Ok(None),
        _ if image.format == Format::Iso => (wanted > 0).then(|| size("disk_bytes", wanted, 0)).transpose(),
        (0, _) => {
            let accepted = "0, as the image has no disk; a volume can be attached instead";
            Err(Invalid::new("disk_bytes", wanted, accepted))
        }
        (least, wanted) => size("disk_bytes", wanted, least).map(Some),
    }
}

/// 0 stands for the least, if there is one.
fn size(field: &str, wanted: u64, least: u64) -> Result<u64, Invalid> {
    let wanted = if wanted == 0 { least } else { wanted };
    if wanted.is_multiple_of(SECTOR_BYTES) && (least.max(SECTOR_BYTES)..=SIZE_BYTES_MAX).contains(&wanted) {
        return Ok(wanted);
    }
    let accepted = match least {
        0 => format!("a multiple of {SECTOR_BYTES}, up to {SIZE_BYTES_MAX}"),
        _ => format!("a multiple of {SECTOR_BYTES} from {least}, which the image needs, to {SIZE_BYTES_MAX}"),
    };
    Err(Invalid::new(field, wanted, accepted))
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::Tags;

    use super::*;
    use crate::spec::examples::{image, refusal};

    const GIB: u64 = 1 << 30;

    fn of(size_bytes: u64) -> CreateVolumeRequest {
        CreateVolumeRequest { size_bytes, ..CreateVolumeRequest::default() }
    }

    #[test]
    fn disk_holds_its_image() {
        let debian = image("debian");
        assert_eq!(new_volume(&of(0), Some(&debian)).unwrap().size_bytes, 2 * GIB);
        assert_eq!(disk(3 * GIB, Some(&debian)).unwrap(), Some(3 * GIB));
        let refused = refusal(disk(GIB, Some(&debian)));
        assert!(refused.starts_with("disk_bytes: 1073741824 ") && refused.contains("from 2147483648, which"));
        for (wrong, image) in [(GIB, Some(&debian)), (0, None), (513, None), ((64 << 40) + 512, None)] {
            assert!(refusal(new_volume(&of(wrong), image)).starts_with("size_bytes: "), "{wrong}");
        }
    }

    #[test]
    fn image_without_a_disk_makes_none() {
        let kernel = ImageRecord { disk_bytes: 0, ..image("linux") };
        assert_eq!(disk(0, Some(&kernel)).unwrap(), None);
        for image in [Some(&kernel), None] {
            assert!(
                refusal(disk(GIB, image)).starts_with("disk_bytes: 1073741824 is not accepted; accepted: 0")
            );
        }
        assert!(refusal(new_volume(&of(GIB), Some(&kernel))).starts_with(r#"image: "linux" "#));
    }

    #[test]
    fn volume_grows_and_never_shrinks() {
        let made = new_volume(&of(GIB), None).unwrap();
        let to = |size_bytes| UpdateVolumeRequest { size_bytes, ..UpdateVolumeRequest::default() };
        assert_eq!(volume(&to(None), made.clone()).unwrap(), made);
        let named = Tags { tags: [("team".to_owned(), "shop".to_owned())].into() };
        let tagged = UpdateVolumeRequest { tags: Some(named), ..UpdateVolumeRequest::default() };
        assert_eq!(volume(&tagged, made.clone()).unwrap().tags["team"], "shop");
        assert_eq!(volume(&to(Some(2 * GIB)), made.clone()).unwrap().size_bytes, 2 * GIB);
        let refused = refusal(volume(&to(Some(GIB - 512)), made));
        assert!(refused.ends_with("1073741824 and more, as it has that already"), "{refused}");
    }
}
