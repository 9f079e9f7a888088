//! Instances, as people ask for them.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::{CreateInstanceRequest, UpdateInstanceRequest};

use super::{
    Invalid, at_most, host_name, in_range, interface::interfaces, key_pair::public_key, quoted, tags, text,
};
use crate::metadata::records::{FirstBootRecord, ImageRecord, InstanceRecord, Power, Stamp};

/// As many as have a number of their own in the interrupt controller that all guests know.
const CPUS_MAX: u32 = 255;
const MEMORY_MIB_MIN: u32 = 16;
pub(super) const MEMORY_MIB_MAX: u32 = 1 << 20;
const MEMORY_MIB_USUAL: u32 = 1_024;
/// With the one that it boots from.
pub(crate) const DISKS_MAX: usize = 16;
const KEY_PAIRS_MAX: usize = 100;
const USER_DATA_BYTES_MAX: usize = 64 << 10;
const TOKEN_BYTES_MAX: usize = 64;
const TIMEOUT_S_USUAL: u32 = 60;
const TIMEOUT_S_MAX: u32 = 3_600;

/// A new instance, as far as the request says it by itself. `image` is what it is made of, if it is made of one. The name may be empty.
pub(crate) fn new_instance(
    request: &CreateInstanceRequest,
    image: Option<&ImageRecord>,
) -> Result<InstanceRecord, Invalid> {
    at_most("volumes", &request.volumes, DISKS_MAX - 1)?;
    at_most("key_pairs", &request.key_pairs, KEY_PAIRS_MAX)?;
    interfaces(&request.interfaces, request.has_no_interface)?;
    let name = match request.name.as_str() {
        "" => String::new(),
        wanted => host_name(wanted)?,
    };
    let usual_mib = image.map(|image| image.memory_mib_min).filter(|mib| *mib > 0);
    Ok(InstanceRecord {
        description: text("description", &request.description)?,
        cpus: cpus(if request.cpus == 0 { 1 } else { request.cpus })?,
        memory_mib: match request.memory_mib {
            0 => usual_mib.unwrap_or(MEMORY_MIB_USUAL),
            wanted => memory(wanted, image)?,
        },
        first_boot: FirstBootRecord {
            host_name: name.clone(),
            keys: match request.public_key.as_str() {
                "" => BTreeMap::new(),
                key => [("(launch)".to_owned(), public_key(key)?)].into(),
            },
            user_data: user_data(&request.user_data)?,
        },
        name,
        power: if request.stays_off { Power::Off } else { Power::Running },
        tags: tags(&request.tags)?,
        recovers: request.recovers,
        // No guest of it has been started without.
        is_leased: request.recovers,
        ..blank()
    })
}

/// What is wanted of no instance.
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
        patience_s: TIMEOUT_S_USUAL,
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
        live_move: None,
        migration: None,
        detaching: BTreeSet::new(),
        devices: BTreeMap::new(),
        rollback: None,
        backup_schedule: None,
        stamp: Stamp::default(),
    }
}

/// An instance after a change. `image` is what it was made of, if that is still there.
pub(crate) fn instance(
    request: &UpdateInstanceRequest,
    before: InstanceRecord,
    image: Option<&ImageRecord>,
) -> Result<InstanceRecord, Invalid> {
    Ok(InstanceRecord {
        name: request.name.as_deref().map_or(Ok(before.name), host_name)?,
        description: request
            .description
            .as_deref()
            .map_or(Ok(before.description), |wanted| text("description", wanted))?,
        cpus: request.cpus.map_or(Ok(before.cpus), cpus)?,
        memory_mib: request.memory_mib.map_or(Ok(before.memory_mib), |wanted| memory(wanted, image))?,
        recovers: request.recovers.unwrap_or(before.recovers),
        tags: request.tags.as_ref().map_or(Ok(before.tags), |wanted| tags(&wanted.tags))?,
        ..before
    })
}

fn cpus(wanted: u32) -> Result<u32, Invalid> {
    in_range("cpus", wanted, 1..=CPUS_MAX)
}

fn memory(wanted: u32, image: Option<&ImageRecord>) -> Result<u32, Invalid> {
    let least = image.map_or(0, |image| image.memory_mib_min).max(MEMORY_MIB_MIN);
    in_range("memory_mib", wanted, least..=MEMORY_MIB_MAX)
}

/// In Base64. What is in it stays out of errors: it may have secrets.
fn user_data(wanted: &[u8]) -> Result<String, Invalid> {
    if wanted.len() > USER_DATA_BYTES_MAX {
        let found = format!("{} bytes", wanted.len());
        return Err(Invalid::new("user_data", found, format!("at most {USER_DATA_BYTES_MAX} bytes")));
    }
    Ok(STANDARD.encode(wanted))
}

/// By what a client knows its request again, if it says so.
pub(crate) fn client_token(wanted: &str) -> Result<Option<&str>, Invalid> {
    if wanted.len() > TOKEN_BYTES_MAX {
        let accepted = format!("at most {TOKEN_BYTES_MAX} bytes");
        return Err(Invalid::new("client_token", quoted(wanted), accepted));
    }
    Ok(Some(wanted).filter(|wanted| !wanted.is_empty()))
}

/// How long a guest may take to switch itself off.
pub(crate) fn patience(wanted_s: u32) -> Result<u32, Invalid> {
    in_range("patience_s", wanted_s, 0..=TIMEOUT_S_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::{image, refusal};

    fn named(name: &str) -> CreateInstanceRequest {
        CreateInstanceRequest { name: name.to_owned(), ..CreateInstanceRequest::default() }
    }

    #[test]
    fn instance_has_what_its_image_needs() {
        let image = ImageRecord { memory_mib_min: 2_048, ..image("debian") };
        let made = new_instance(&named("Web-1"), Some(&image)).unwrap();
        assert_eq!((made.name.as_str(), made.cpus, made.memory_mib), ("web-1", 1, 2_048));
        assert_eq!((made.power, made.first_boot.host_name), (Power::Running, "web-1".to_owned()));
        assert_eq!(new_instance(&named(""), None).unwrap().memory_mib, 1_024);
        let small = CreateInstanceRequest { memory_mib: 512, ..named("") };
        assert_eq!(
            refusal(new_instance(&small, Some(&image))),
            "memory_mib: 512 is not accepted; accepted: 2048 to 1048576"
        );
    }

    #[test]
    fn what_no_machine_could_run_is_refused() {
        let long = "x".repeat(300);
        for (request, field) in [
            (named("web_1"), "name"),
            (named("-web"), "name"),
            (named(&"x".repeat(64)), "name"),
            (named("018f6f8e5c7d7e3a9b1c2d3e4f5a6b7c"), "name"),
            (CreateInstanceRequest { description: long.clone(), ..named("") }, "description"),
            (CreateInstanceRequest { cpus: 256, ..named("") }, "cpus"),
            (CreateInstanceRequest { memory_mib: 8, ..named("") }, "memory_mib"),
            (CreateInstanceRequest { volumes: vec![String::new(); 16], ..named("") }, "volumes"),
            (CreateInstanceRequest { public_key: "no key".to_owned(), ..named("") }, "public_key"),
            (CreateInstanceRequest { key_pairs: vec![String::new(); 101], ..named("") }, "key_pairs"),
            (CreateInstanceRequest { user_data: vec![7; 65_537], ..named("") }, "user_data"),
            (CreateInstanceRequest { tags: [(String::new(), long)].into(), ..named("") }, "tags"),
        ] {
            let refused = refusal(new_instance(&request, None));
            assert!(refused.starts_with(&format!("{field}: ")), "{refused}");
        }
        assert!(refusal(client_token(&"x".repeat(65))).starts_with("client_token: "));
        assert!(refusal(patience(3_601)).starts_with("patience_s: 3601 "));
    }

    #[test]
    fn update_leaves_what_it_does_not_name() {
        let made = new_instance(&named("web"), None).unwrap();
        assert_eq!(instance(&UpdateInstanceRequest::default(), made.clone(), None).unwrap(), made);
        let request = UpdateInstanceRequest { cpus: Some(4), ..UpdateInstanceRequest::default() };
        let changed = instance(&request, made.clone(), None).unwrap();
        assert_eq!(changed, InstanceRecord { cpus: 4, ..made.clone() });
        let request = UpdateInstanceRequest { name: Some(String::new()), ..UpdateInstanceRequest::default() };
        assert!(refusal(instance(&request, made, None)).starts_with("name: "));
    }
}
