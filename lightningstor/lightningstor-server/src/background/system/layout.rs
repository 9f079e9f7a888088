//! Recognizes the object keys that PlasmaVMC wrote before the system project existed. Pure.

use uuid::Uuid;

/// Whether a key is a part of an image or of an instance backup.
pub(crate) fn is_system_object(key: &str) -> bool {
    let is_id = |text: &str| Uuid::try_parse(text).is_ok();
    match key.split('/').collect::<Vec<_>>()[..] {
        ["backups", "chunks", instance, digest] => {
            is_id(instance) && digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
        }
        ["backups", "manifests", _, instance, id] | ["backups", "locks", instance, _, id] => {
            is_id(instance) && is_id(id)
        }
        ["backups", "usage", _, instance, _] => is_id(instance),
        _ => image_created_unix_ms(key).is_some(),
    }
}

/// The ID of the image that a key belongs to.
pub(crate) fn image_id(key: &str) -> Option<&str> {
    let (id, "disk" | "kernel" | "initrd") = key.split_once('/')? else { return None };
    Some(id)
}

/// The time in the ID of the image that a key belongs to.
pub(super) fn image_created_unix_ms(key: &str) -> Option<u64> {
    let id = Uuid::try_parse(image_id(key)?).ok().filter(|id| id.get_version_num() == 7)?;
    let (seconds, nanoseconds) = id.get_timestamp()?.to_unix();
    Some(seconds * 1_000 + u64::from(nanoseconds / 1_000_000))
}
