//! Validates requests to create and update instances.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest};

use super::{
    InvalidField, in_range, interface::validate_interfaces, key_pair::normalize_public_key, merge_io_limits,
    quoted, validate_host_name, validate_len, validate_tags, validate_text,
};
use crate::{
    io_limits::IoLimits,
    lifecycle::{DEFAULT_SHUTDOWN_TIMEOUT_S, Lifecycle},
    metadata::records::{FirstBootRecord, ImageRecord, InstanceRecord, Power, Stamp},
};

/// The number of CPUs that the xAPIC, which all guests support, can address.
const CPUS_MAX: u32 = 255;
const MEMORY_MIB_MIN: u32 = 16;
pub(super) const MEMORY_MIB_MAX: u32 = 1 << 20;
const MEMORY_MIB_DEFAULT: u32 = 1_024;
/// Maximum number of disks, including the boot disk.
pub(crate) const DISKS_MAX: usize = 16;
/// The name of a public key that came with the request, and is no key pair.
pub(crate) const LAUNCH_KEY: &str = "(launch)";
pub(crate) const KEY_PAIRS_MAX: usize = 100;
const USER_DATA_BYTES_MAX: usize = 64 << 10;
const TOKEN_BYTES_MAX: usize = 64;
const TIMEOUT_S_MAX: u32 = 3_600;
const START_ORDER_MAX: u32 = 1_000_000;
const START_DELAY_S_MAX: u32 = 3_600;

/// Builds a new instance's record from the fields that need no lookup. `image` is its source image, if any.
/// The name may be empty.
pub(crate) fn new_instance(
    request: &CreateInstanceRequest,
    image: Option<&ImageRecord>,
) -> Result<InstanceRecord, InvalidField> {
    validate_len("volumes", &request.volumes, DISKS_MAX - 1)?;
    validate_len("key_pairs", &request.key_pairs, KEY_PAIRS_MAX)?;
    validate_interfaces(&request.interfaces, request.has_no_interface)?;
    let name = match request.name.as_str() {
        "" => String::new(),
        requested => validate_host_name(requested)?,
    };
    let default_mib = image.map(|image| image.memory_mib_min).filter(|mib| *mib > 0);
    Ok(InstanceRecord {
        description: validate_text("description", &request.description)?,
        cpus: validate_cpus(if request.cpus == 0 { 1 } else { request.cpus })?,
        memory_mib: match request.memory_mib {
            0 => default_mib.unwrap_or(MEMORY_MIB_DEFAULT),
            requested => validate_memory(requested, image)?,
        },
        first_boot: FirstBootRecord {
            host_name: name.clone(),
            keys: match request.public_key.as_str() {
                "" => BTreeMap::new(),
                key => [(LAUNCH_KEY.to_owned(), normalize_public_key(key)?)].into(),
            },
            user_data: encode_user_data(&request.user_data)?,
            ..FirstBootRecord::default()
        },
        name,
        power: if request.stays_off { Power::Off } else { Power::Running },
        tags: validate_tags(&request.tags)?,
        recovers: request.recovers,
        // A new instance can be leased at once, because no unleased guest of it can be running.
        is_leased: request.recovers,
        lifecycle: requested_lifecycle(request, Lifecycle::default())?,
        ..blank()
    })
}

pub(crate) fn requested_lifecycle(
    request: &CreateInstanceRequest,
    defaults: Lifecycle,
) -> Result<Lifecycle, InvalidField> {
    let times = [request.shutdown_timeout_s, request.start_order, request.start_delay_s];
    merge_lifecycle(times, request.deletion_protection, defaults)
}

/// Returns a record with empty or default values.
fn blank() -> InstanceRecord {
    InstanceRecord {
        name: String::new(),
        description: String::new(),
        cpus: 0,
        memory_mib: 0,
        image: None,
        template: None,
        disks: Vec::new(),
        nics: Vec::new(),
        first_boot: FirstBootRecord::default(),
        power: Power::Off,
        restarts: 0,
        patience_s: DEFAULT_SHUTDOWN_TIMEOUT_S,
        restore: None,
        machine: String::new(),
        destination: None,
        epoch: 1,
        group: None,
        recovers: false,
        is_leased: false,
        tags: BTreeMap::new(),
        generation: 0,
        change: String::new(),
        changed_unix_ms: 0,
        is_going: false,
        token: String::new(),
        hardware: None,
        cdrom: None,
        driver_cdrom: None,
        detaching_nics: Vec::new(),
        io_limits: IoLimits::default(),
        lifecycle: Lifecycle::default(),
        live_move: None,
        migration: None,
        detaching: BTreeSet::new(),
        devices: BTreeMap::new(),
        rollback: None,
        backup_schedule: None,
        stamp: Stamp::default(),
        handover: None,
        rebuild: None,
    }
}

/// Applies an update request to a record. `image` is the instance's source image, if it still exists.
pub(crate) fn update_instance(
    request: &UpdateInstanceRequest,
    current: InstanceRecord,
    image: Option<&ImageRecord>,
) -> Result<InstanceRecord, InvalidField> {
    Ok(InstanceRecord {
        name: request.name.as_deref().map_or(Ok(current.name), validate_host_name)?,
        description: request
            .description
            .as_deref()
            .map_or(Ok(current.description), |requested| validate_text("description", requested))?,
        cpus: request.cpus.map_or(Ok(current.cpus), validate_cpus)?,
        memory_mib: request
            .memory_mib
            .map_or(Ok(current.memory_mib), |requested| validate_memory(requested, image))?,
        recovers: request.recovers.unwrap_or(current.recovers),
        io_limits: merge_io_limits(request.disk_iops, request.disk_mibps, current.io_limits)?,
        tags: request.tags.as_ref().map_or(Ok(current.tags), |requested| validate_tags(&requested.tags))?,
        lifecycle: merge_lifecycle(
            [request.shutdown_timeout_s, request.start_order, request.start_delay_s],
            request.deletion_protection,
            current.lifecycle,
        )?,
        ..current
    })
}

fn merge_lifecycle(
    [timeout_s, order, delay_s]: [Option<u32>; 3],
    deletion_protection: Option<bool>,
    mut lifecycle: Lifecycle,
) -> Result<Lifecycle, InvalidField> {
    for (field, requested, value, max) in [
        ("shutdown_timeout_s", timeout_s, &mut lifecycle.shutdown_timeout_s, TIMEOUT_S_MAX),
        ("start_order", order, &mut lifecycle.start_order, START_ORDER_MAX),
        ("start_delay_s", delay_s, &mut lifecycle.start_delay_s, START_DELAY_S_MAX),
    ] {
        *value = in_range(field, requested.unwrap_or(*value), 0..=max)?;
    }
    lifecycle.deletion_protection = deletion_protection.unwrap_or(lifecycle.deletion_protection);
    Ok(lifecycle)
}

fn validate_cpus(requested: u32) -> Result<u32, InvalidField> {
    in_range("cpus", requested, 1..=CPUS_MAX)
}

fn validate_memory(requested: u32, image: Option<&ImageRecord>) -> Result<u32, InvalidField> {
    let min_mib = image.map_or(0, |image| image.memory_mib_min).max(MEMORY_MIB_MIN);
    in_range("memory_mib", requested, min_mib..=MEMORY_MIB_MAX)
}

/// Checks the size of user data and encodes it as Base64. Errors omit the content, which may contain secrets.
pub(crate) fn encode_user_data(requested: &[u8]) -> Result<String, InvalidField> {
    if requested.len() > USER_DATA_BYTES_MAX {
        let found = format!("{} bytes", requested.len());
        return Err(InvalidField::new("user_data", found, format!("at most {USER_DATA_BYTES_MAX} bytes")));
    }
    Ok(STANDARD.encode(requested))
}

/// Validates an idempotency token. Returns `None` if it is empty.
pub(crate) fn validate_client_token(requested: &str) -> Result<Option<&str>, InvalidField> {
    if requested.len() > TOKEN_BYTES_MAX {
        let accepted = format!("at most {TOKEN_BYTES_MAX} bytes");
        return Err(InvalidField::new("client_token", quoted(requested), accepted));
    }
    Ok(Some(requested).filter(|requested| !requested.is_empty()))
}

/// Validates the time that a guest may take to shut down.
pub(crate) fn validate_shutdown_timeout(timeout_s: u32) -> Result<u32, InvalidField> {
    in_range("patience_s", timeout_s, 0..=TIMEOUT_S_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::{error_message, image};

    fn named(name: &str) -> CreateInstanceRequest {
        CreateInstanceRequest { name: name.to_owned(), ..CreateInstanceRequest::default() }
    }

    #[test]
    fn memory_defaults_to_and_must_meet_image_minimum() {
        let image = ImageRecord { memory_mib_min: 2_048, ..image("debian") };
        let record = new_instance(&named("Web-1"), Some(&image)).unwrap();
        assert_eq!((record.name.as_str(), record.cpus, record.memory_mib), ("web-1", 1, 2_048));
        assert_eq!((record.power, record.first_boot.host_name), (Power::Running, "web-1".to_owned()));
        assert_eq!(new_instance(&named(""), None).unwrap().memory_mib, 1_024);
        let small = CreateInstanceRequest { memory_mib: 512, ..named("") };
        assert_eq!(
            error_message(new_instance(&small, Some(&image))),
            "memory_mib: 512 is not accepted; accepted: 2048 to 1048576"
        );
    }

    #[test]
    fn invalid_fields_are_rejected() {
        let long = "x".repeat(300);
        for (request, field) in [
            (named("web_1"), "name"),
            (named("-web"), "name"),
            (named(&"x".repeat(64)), "name"),
            (named("018f6f8e5c7d7e3a9b1c2d3e4f5a6b7c"), "name"),
            (CreateInstanceRequest { description: long.clone(), ..named("") }, "description"),
            (CreateInstanceRequest { shutdown_timeout_s: Some(3_601), ..named("") }, "shutdown_timeout_s"),
            (CreateInstanceRequest { start_order: Some(1_000_001), ..named("") }, "start_order"),
            (CreateInstanceRequest { start_delay_s: Some(3_601), ..named("") }, "start_delay_s"),
            (CreateInstanceRequest { cpus: 256, ..named("") }, "cpus"),
            (CreateInstanceRequest { memory_mib: 8, ..named("") }, "memory_mib"),
            (CreateInstanceRequest { volumes: vec![String::new(); 16], ..named("") }, "volumes"),
            (CreateInstanceRequest { public_key: "no key".to_owned(), ..named("") }, "public_key"),
            (CreateInstanceRequest { key_pairs: vec![String::new(); 101], ..named("") }, "key_pairs"),
            (CreateInstanceRequest { user_data: vec![7; 65_537], ..named("") }, "user_data"),
            (CreateInstanceRequest { tags: [(String::new(), long)].into(), ..named("") }, "tags"),
        ] {
            let message = error_message(new_instance(&request, None));
            assert!(message.starts_with(&format!("{field}: ")), "{message}");
        }
        assert!(error_message(validate_client_token(&"x".repeat(65))).starts_with("client_token: "));
        assert!(error_message(validate_shutdown_timeout(3_601)).starts_with("patience_s: 3601 "));
    }

    #[test]
    fn update_keeps_omitted_fields() {
        let record = new_instance(&named("web"), None).unwrap();
        assert_eq!(update_instance(&UpdateInstanceRequest::default(), record.clone(), None).unwrap(), record);
        let request = UpdateInstanceRequest { cpus: Some(4), ..UpdateInstanceRequest::default() };
        let updated = update_instance(&request, record.clone(), None).unwrap();
        assert_eq!(updated, InstanceRecord { cpus: 4, ..record.clone() });
        let request = UpdateInstanceRequest { name: Some(String::new()), ..UpdateInstanceRequest::default() };
        assert!(error_message(update_instance(&request, record, None)).starts_with("name: "));
    }
}
