//! Lists what a restore did not bring back as it was.
//!
//! The records are compared as JSON, so a field that a restore drops is listed even if no code knows it. Tests check
//! that the tables cover the records.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_records::restores::{Field, changed, derived, setting};
use serde::Serialize;
use uuid::Uuid;

use super::{Description, serial_number};
use crate::metadata::records::{InstanceRecord, VolumeRecord};

const ACCESS_KEY_PREFIX: &str = "PK";
const ACCESS_KEY_CHARS: usize = 20;

const INSTANCE_FIELDS: &[Field] = &[
    setting("description", "description"),
    setting("cpus", "number of vCPUs"),
    setting("memory_mib", "memory"),
    setting("image", "image"),
    setting("power", "power state"),
    setting("group", "placement group"),
    setting("recovers", "failover"),
    setting("tags", "tags"),
    setting("hardware", "hardware"),
    setting("cdrom", "CD"),
    setting("driver_cdrom", "driver CD"),
    setting("backup_schedule", "backup schedule"),
    setting("io_limits", "I/O limits"),
    setting("lifecycle", "deletion protection, start order or shutdown timeout"),
    // Restored, or listed by the code that knows the reason.
    derived("name"),
    derived("first_boot"),
    derived("disks"),
    derived("devices"),
    derived("nics"),
    // The instance's place, and the progress of changes.
    derived("template"),
    derived("restarts"),
    derived("patience_s"),
    derived("restore"),
    derived("machine"),
    derived("destination"),
    derived("epoch"),
    derived("is_leased"),
    derived("generation"),
    derived("change"),
    derived("changed_unix_ms"),
    derived("is_going"),
    derived("token"),
    derived("stamp"),
    derived("live_move"),
    derived("migration"),
    derived("detaching"),
    derived("rollback"),
    derived("detaching_nics"),
    derived("handover"),
    derived("rebuild"),
];

const VOLUME_FIELDS: &[Field] = &[
    setting("description", "description"),
    setting("tags", "tags"),
    setting("zone", "zone"),
    setting("volume_type", "type"),
    setting("pool", "storage pool"),
    setting("deletion_protection", "deletion protection"),
    // Listed with the reason.
    derived("name"),
    // The data, and its place.
    derived("size_bytes"),
    derived("image"),
    derived("backup"),
    derived("machine"),
    derived("twin"),
    derived("copies"),
    derived("former_replicas"),
    derived("replica_snapshots"),
    derived("instance"),
    derived("stamp"),
];

/// Compares a backup with the restored instance, if any, and its new volumes.
pub(crate) fn differences(
    saved: &Description,
    instance: Option<&InstanceRecord>,
    volumes: &BTreeMap<Uuid, VolumeRecord>,
) -> Vec<String> {
    let mut notes = Vec::new();
    if let (Some(saved), Some(restored)) = (&saved.instance, instance) {
        let labels = labels(INSTANCE_FIELDS, &comparable(saved), &comparable(restored));
        notes.extend(labels.iter().map(|label| format!("it differs in its {label}")));
    }
    let firmware = saved.instance.as_ref().and_then(InstanceRecord::firmware_volume);
    let mut unmatched: Vec<_> = volumes.iter().collect();
    for (id, before) in saved.volumes.iter().filter(|(id, _)| Some(**id) != firmware) {
        let is_restored = |(other, _): &(&Uuid, _)| serial_number(**other) == serial_number(*id);
        let Some(index) = unmatched.iter().position(is_restored) else { continue };
        let (new_id, after) = unmatched.remove(index);
        let name = if after.name.is_empty() { new_id.to_string() } else { after.name.clone() };
        if instance.is_some() && before.name != after.name {
            notes.push(format!(
                "volume {} still exists and is unchanged; the restored one is {name}",
                before.name
            ));
        }
        let labels = labels(VOLUME_FIELDS, before, after);
        notes.extend(labels.iter().map(|label| format!("volume {name} differs in its {label}")));
    }
    notes
}

/// Clears the parts of settings that are not the user's choice.
fn comparable(record: &InstanceRecord) -> InstanceRecord {
    let mut record = record.clone();
    let hardware = record.hardware.get_or_insert_default();
    hardware.firmware_volume = None;
    hardware.cpu_features.clear();
    if let Some(schedule) = &mut record.backup_schedule {
        schedule.last_attempt_unix_ms = 0;
        schedule.error.clear();
    }
    record
}

fn labels<T: Serialize>(fields: &[Field], saved: &T, restored: &T) -> Vec<String> {
    let json = |record| serde_json::to_value(record).unwrap_or_default();
    changed(fields, &json(saved), &json(restored)).into_iter().map(|(_, label)| label).collect()
}

/// Returns the IDs of the S3 access keys in an instance's user data.
pub(crate) fn access_keys(record: &InstanceRecord) -> Vec<String> {
    let user_data = STANDARD.decode(&record.first_boot.user_data).unwrap_or_default();
    let text = String::from_utf8_lossy(&user_data);
    let is_id = |word: &&str| {
        word.len() == ACCESS_KEY_CHARS
            && word.starts_with(ACCESS_KEY_PREFIX)
            && !word.contains(|letter: char| letter.is_ascii_lowercase())
    };
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.filter(is_id).map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use photon_records::restores::uncovered;
    use plasmavmc_proto::v1::CreateInstanceRequest;

    use super::*;
    use crate::{backups::restored_volume_id, spec};

    #[test]
    fn every_field_is_restored_or_listed() {
        assert_eq!(uncovered::<InstanceRecord>(INSTANCE_FIELDS), Some(Vec::new()));
        assert_eq!(uncovered::<VolumeRecord>(VOLUME_FIELDS), Some(Vec::new()));
    }

    #[test]
    fn lost_settings_and_taken_names_are_listed() {
        let request = CreateInstanceRequest { recovers: true, ..Default::default() };
        let record = spec::new_instance(&request, None).unwrap();
        let id = Uuid::now_v7();
        let volume = |name: &str| VolumeRecord { name: name.to_owned(), ..Default::default() };
        let volumes = [(id, VolumeRecord { deletion_protection: true, ..volume("data") })].into();
        let saved = Description { instance: Some(record.clone()), volumes, ..Default::default() };
        let restored = InstanceRecord { recovers: false, epoch: 7, ..record };

        let notes =
            differences(&saved, Some(&restored), &[(restored_volume_id(id), volume("data-web"))].into());

        assert_eq!(
            notes,
            [
                "it differs in its failover",
                "volume data still exists and is unchanged; the restored one is data-web",
                "volume data-web differs in its deletion protection",
            ]
        );
    }

    #[test]
    fn access_keys_are_found_in_user_data() {
        let user_data = b"key=PKABCDEFGHIJKLMNOP27:secret PKCS12 \xff PKabcdefghijklmnop27".into();
        let record = spec::new_instance(&CreateInstanceRequest { user_data, ..Default::default() }, None);
        assert_eq!(access_keys(&record.unwrap()), ["PKABCDEFGHIJKLMNOP27"]);
    }
}
