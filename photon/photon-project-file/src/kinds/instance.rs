//! Instances: their keys, and what a change of each does.

mod calls;
pub(crate) mod interfaces;

use photon_projects::SYSTEM_PROJECT;
use photon_records::declarations::digest;
use serde_json::{Value, json};

use self::interfaces::{INTERFACE, as_requested, describe, interfaces};
use super::{
    DESCRIPTION, Kind, References,
    compute::{ROTATES, boots_volume},
    kind, storage,
};
use crate::{
    content::Data,
    field::{Content, Effect, Shape, extra, field},
    json::Json as _,
    plan::{Action, Change, Step},
    resource::{Id, ProjectFile, Resource},
    state::{Listing, Observed, State, is_outdated, note},
    syntax::{self, DISK, MEMORY, SECONDS},
    wire::Service::PlasmaVmc,
};

/// The name of the key of `photon vm ssh` among an instance's keys.
const LAUNCH_KEY: &str = "(launch)";
/// PlasmaVMC's smallest default boot disk for an image from the catalog.
const CATALOG_DISK_BYTES: u64 = 10 << 30;

pub(crate) static INSTANCE: Kind = Kind {
    spec: "",
    loses: "its own disks and snapshots",
    fields: &[
        extra("image", Shape::Text, "An image, a name from the catalog, volume:NAME or template:NAME.")
            .noted()
            .kept()
            .effect(Effect::Rebuild),
        field("cpus", "cpus").or("1").restarts(),
        field("memory", "memory_mib").syntax(&MEMORY).or("1G").restarts(),
        field("disk", "disk_bytes").syntax(&DISK).read("").kept(),
        field("network", "interfaces").syntax(&INTERFACE).or("default").ordered().noted().kept(),
        field("key", "key_pairs").names("ssh-key", "").effect(Effect::Authorize),
        extra("no-key", Shape::Flag, "Do not authorize the key of `photon vm ssh`.")
            .noted()
            .effect(Effect::Authorize),
        field("user-data", "user_data").content(Content::UserData).noted().effect(Effect::Rebuild),
        field("group", "group").names("placement-group", "group_id").fixed(),
        field("node", "machine").noted().kept().fixed(),
        field("zone", "zone").noted().kept().fixed(),
        field("pool", "pool").or("default").read("").fixed(),
        field("recovers", "recovers").restarts(),
        extra("off", Shape::Flag, "Keep the instance powered off."),
        field("os", "hardware.os").or("other").restarts(),
        field("firmware", "hardware.firmware").or("bios").restarts(),
        field("tpm", "hardware.has_tpm").fixed(),
        field("boot", "hardware.boot_device").or("disk").restarts(),
        field("disk-bus", "hardware.disk_bus").or("virtio").restarts(),
        field("nic", "hardware.nic_model").or("virtio").restarts(),
        field("cpu-model", "hardware.cpu_model").or("auto").restarts(),
        field("cdrom", "cdrom").names("image", "cdrom_image_id").kept(),
        field("driver-cdrom", "driver_cdrom").names("image", "driver_cdrom_image_id").kept(),
        field("disk-iops", "disk_iops"),
        field("disk-mibps", "disk_mibps"),
        field("shutdown-timeout", "shutdown_timeout_s").syntax(&SECONDS).or("1m"),
        field("start-order", "start_order"),
        field("start-delay", "start_delay_s").syntax(&SECONDS).or("0"),
        field("deletion-protection", "deletion_protection"),
        field("tag", "tags"),
        DESCRIPTION,
    ],
    // A template brings its own size, disk and hardware.
    default: |instance, key| {
        let is_hardware = instance.kind.field(key).is_some_and(|field| field.path.starts_with("hardware."));
        let is_inherited = (is_hardware || ["cpus", "memory", "pool"].contains(&key))
            && source(&instance.values["image"]).0 == "template";
        is_inherited.then_some(Value::Null)
    },
    references,
    rows: |rows, listing| {
        rows.iter_mut().for_each(|row| complete(row, listing));
        Ok(())
    },
    effect,
    calls: |job| match job.step.action {
        Action::Create => calls::create(job),
        Action::Update => calls::update(job),
        Action::Delete => Ok(vec![job.standard_call()?]),
    },
    ..kind("instance", PlasmaVmc, "Instance", "instance")
};

/// Splits the key `image` into the request's field and its value.
fn source(image: &Value) -> (&'static str, &str) {
    match image.text().split_once(':') {
        Some(("volume", name)) => ("volume", name),
        Some(("template", name)) => ("template", name),
        _ => ("image", image.text()),
    }
}

fn references(instance: &Resource) -> References {
    let mut references = Vec::new();
    if let (kind @ ("image" | "volume"), name) = source(&instance.values["image"]) {
        references.push(("image", Id::new(kind, name)));
    }
    for interface in interfaces(&instance.values["network"]) {
        references.push(("network", Id::new("network", interface["network"].text())));
        references.push(("network", Id::new("port", interface["port"].text())));
        for group in interface["security_groups"].texts() {
            references.push(("network", Id::new("security-group", group)));
        }
    }
    for key in storage::keys_in_user_data(instance) {
        references.push(("user-data", Id::new("access-key", &storage::instance_key(key, &instance.id.name))));
    }
    references
}

fn complete(row: &mut Value, listing: &Listing) {
    let image = listing.get(&row["image_id"]);
    let boot_disk = listing.get(&row["volumes"][0]["volume_id"]);
    let mut keys = row["key_pairs"].texts();
    keys.retain(|name| *name != LAUNCH_KEY);
    keys.sort_unstable();
    let mut extra = json!({ "off": row["power"] == "off", "key": keys });
    if row["volumes"][0]["ends_with_instance"] == true {
        extra["disk"] = boot_disk["size_bytes"].as_u64().map(syntax::size).into();
        extra["pool"] = boot_disk["pool"].clone();
    }
    if has_launch_key(row) {
        extra["no-key"] = false.into();
    }
    if note(row, "image").is_null() || is_outdated(row, "image") {
        let volume = format!("volume:{}", boot_disk["name"].text());
        extra["image"] = if boots_volume(row) { volume.into() } else { image["name"].clone() };
    }
    if note(row, "user-data").is_null() || is_outdated(row, "user_data") {
        let stored = &row["declared"]["digests"]["user_data"];
        extra["user-data"] = if *stored == digest(b"") { "".into() } else { stored.clone() };
    }
    let actual: Vec<Value> = row["interfaces"].items().iter().map(|nic| describe(nic, listing)).collect();
    extra["network"] = as_requested(&actual, &interfaces(&note(row, "network")));
    row["ports"] = actual.into();
    row["extra"] = extra;
    row["lacks_own_disk"] = (row["volumes"][0]["ends_with_instance"] != true).into();
    compare_keys(row, listing);

    let is_from_catalog = image["project_id"] == SYSTEM_PROJECT && source(&note(row, "image")).0 == "image";
    let disk_bytes_min = if is_from_catalog && image["format"] != "iso" { CATALOG_DISK_BYTES } else { 0 };
    let disk_bytes = image["disk_bytes"].as_u64().map(|bytes| bytes.max(disk_bytes_min));
    row["defaults"]["disk"] = disk_bytes.map(syntax::size).into();
    if image["format"] == "iso" {
        row["defaults"]["cdrom"] = image["name"].clone();
    }
    match image["memory_mib_min"].as_u64() {
        _ if source(&note(row, "image")).0 != "image" || boots_volume(row) => {}
        Some(0) => {}
        minimum => row["defaults"]["memory"] = minimum.map(|mib| syntax::size(mib << 20)).into(),
    }
    if row["state"] == "deleting" {
        row["unusable"] = "it is being deleted".into();
    }
}

/// Notes which of an instance's keys are no longer those of the key pairs with their names.
fn compare_keys(row: &mut Value, listing: &Listing) {
    let mut rotated = Vec::new();
    let mut outdated = Vec::new();
    for pair in listing.of_kind("ssh-key") {
        let held = row["declared"]["digests"].get(format!("key:{}", pair["name"].text()));
        if held.is_some_and(|held| *held != digest(pair["public_key"].text())) {
            let names = if note(pair, ROTATES) == true { &mut rotated } else { &mut outdated };
            names.push(pair["name"].clone());
        }
    }
    row.put("", json!({ "rotated_keys": rotated, "outdated_keys": outdated }));
}

fn has_launch_key(row: &Value) -> bool {
    row["key_pairs"].texts().contains(&LAUNCH_KEY)
}

fn effect(change: &Change, current: &Observed) -> Option<Effect> {
    match change.field.key {
        "network" => interfaces::effect(&change.new, &current.row),
        "recovers" if change.new == false => Some(Effect::Update),
        _ if change.effect == Effect::Restart && current.row["state"] == "off" => Some(Effect::Update),
        _ => Some(change.effect),
    }
}

/// Whether a step's new image or user data needs only a new boot disk, and no new instance.
pub(crate) fn can_rebuild(step: &Step<'_>, file: &ProjectFile, state: &State) -> bool {
    let Some(current) = step.current else { return false };
    let (source, name) =
        source(step.resource.values.get("image").unwrap_or_else(|| &current.resource.values["image"]));
    let id = Id::new("image", name);
    let is_no_disk = |image: &Resource| {
        let is_iso = matches!(image.data.get("file"), Some(Data::Location(path)) if path.extension() == Some("iso".as_ref()));
        is_iso || image.data.contains_key("initrd") || makes_no_disk(&image.values)
    };
    let shrinks = step.change("disk").is_some_and(|change| {
        let [old, new] =
            [&change.old, &change.new].map(|size| (DISK.parse)(size.text()).unwrap_or_default().number());
        new < old
    });
    source == "image"
        && current.row["lacks_own_disk"] != true
        && !shrinks
        && !file.resources.get(&id).is_some_and(is_no_disk)
        && !state.resources.get(&id).is_some_and(|image| makes_no_disk(&image.row))
}

fn makes_no_disk(image: &Value) -> bool {
    ["iso", "kernel"].contains(&image["format"].text())
}
