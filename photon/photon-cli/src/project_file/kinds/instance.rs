//! Instances and their network interfaces.

use anyhow::{Error, Result};
use photon_projects::SYSTEM_PROJECT;
use photon_records::declarations::digest;
use serde_json::{Value, json};

use super::{DESCRIPTION, Kind, References, compute::boots_volume, kind, storage};
use crate::{
    project_file::{
        calls::{Call, Job},
        field::{Content, Effect, Shape, extra, field},
        json::Json as _,
        plan::{Action, Change},
        resource::{Id, Resource, of_kind},
        state::{Listing, Observed, note},
        syntax::{self, DISK, MEMORY, SECONDS, Syntax},
        wire::Service::{PlasmaVmc, PrismNet},
    },
    vm,
};

/// PlasmaVMC's smallest default boot disk for an image from the catalog.
const CATALOG_DISK_BYTES: u64 = 10 << 30;

pub(in crate::project_file) static INSTANCE: Kind = Kind {
    spec: "",
    loses: "its own disks and snapshots",
    fields: &[
        extra("image", Shape::Text, "An image, a name from the catalog, volume:NAME or template:NAME.")
            .noted()
            .kept()
            .fixed(),
        field("cpus", "cpus").or("1").restarts(),
        field("memory", "memory_mib").syntax(&MEMORY).or("1G").restarts(),
        field("disk", "disk_bytes").syntax(&DISK).read("").kept(),
        field("network", "interfaces").syntax(&INTERFACE).or("default").ordered().noted().kept(),
        field("key", "key_pairs").names("ssh-key", "").fixed(),
        extra("no-key", Shape::Flag, "Do not authorize the key of `photon vm ssh`.").noted().fixed(),
        field("user-data", "user_data").content(Content::UserData).noted().fixed(),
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
        Action::Create => create(job),
        Action::Update => update(job),
        Action::Delete => Ok(vec![job.standard_call()?]),
    },
    ..kind("instance", PlasmaVmc, "Instance", "instance")
};

const INTERFACE: Syntax = Syntax {
    example: "shop,address=10.0.0.5,group=web",
    parse: |text| match text.strip_prefix("port:") {
        Some(port) => Ok(json!({ "port": port })),
        None => PlasmaVmc.json("InterfaceSpec", &vm::parse::interface(text).map_err(Error::msg)?),
    },
    format: |spec| {
        if !spec["port"].text().is_empty() {
            return format!("port:{}", spec["port"].text());
        }
        let mut options = vec![format!("address={}", syntax::address(spec["address"].text()))];
        options.push(format!("mac={}", spec["mac_address"].text().to_ascii_lowercase().replace('-', ":")));
        if groups(spec) != ["default"] {
            options.extend(groups(spec).iter().map(|group| format!("group={group}")));
        }
        options.retain(|option| !option.ends_with('='));
        options.insert(0, spec["network"].text().to_owned());
        options.join(",")
    },
};

fn groups(interface: &Value) -> Vec<&str> {
    let mut groups = interface["security_groups"].texts();
    groups.sort_unstable();
    groups.dedup();
    if groups.is_empty() { vec!["default"] } else { groups }
}

fn interfaces(value: &Value) -> Vec<Value> {
    value.texts().into_iter().filter_map(|text| (INTERFACE.parse)(text).ok()).collect()
}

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
    keys.retain(|name| *name != "(launch)");
    keys.sort_unstable();
    let mut extra = json!({ "off": row["power"] == "off", "key": keys });
    if row["volumes"][0]["ends_with_instance"] == true {
        extra["disk"] = boot_disk["size_bytes"].as_u64().map(syntax::size).into();
        extra["pool"] = boot_disk["pool"].clone();
    }
    if note(row, "image").is_null() {
        let volume = format!("volume:{}", boot_disk["name"].text());
        extra["image"] = if boots_volume(row) { volume.into() } else { image["name"].clone() };
        let stored = &row["declared"]["digests"]["user_data"];
        extra["user-data"] = if *stored == digest(b"") { "".into() } else { stored.clone() };
    }
    let actual: Vec<Value> = row["interfaces"].items().iter().map(|nic| describe(nic, listing)).collect();
    extra["network"] = as_requested(&actual, &interfaces(&note(row, "network")));
    row["ports"] = actual.into();
    row["extra"] = extra;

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

/// Describes an interface like an `InterfaceSpec`, with its port's `id` and `addresses`.
fn describe(nic: &Value, listing: &Listing) -> Value {
    let id = &nic["port_id"];
    if nic["ends_with_instance"] != true {
        return json!({ "id": id, "port": listing.name(id) });
    }
    let port = listing.get(id);
    let groups: Vec<_> = port["security_group_ids"].items().iter().map(|id| listing.name(id)).collect();
    json!({
        "id": id,
        "network": listing.name(&nic["network_id"]),
        "addresses": nic["addresses"],
        "mac_address": nic["mac_address"],
        "security_groups": groups,
    })
}

/// Formats interfaces, with only the addresses that a file has chosen.
fn as_requested(actual: &[Value], requested: &[Value]) -> Value {
    let mut texts = Vec::new();
    for (index, port) in actual.iter().enumerate() {
        let request = requested.get(index).filter(|request| fits(request, port)).unwrap_or(&Value::Null);
        let mut spec = port.clone();
        spec.put("", json!({ "address": request["address"], "mac_address": request["mac_address"] }));
        texts.push((INTERFACE.format)(&spec));
    }
    texts.into()
}

/// Whether an existing port can stay for an interface. Its groups may differ.
fn fits(interface: &Value, port: &Value) -> bool {
    ["network", "port"].iter().all(|key| interface[key].text() == port[key].text())
        && ["", port["mac_address"].text()].contains(&interface["mac_address"].text())
        && (interface["address"].text().is_empty()
            || port["addresses"].items().contains(&interface["address"]))
}

/// Returns how many leading ports stay. The order of interfaces matters to the guest.
fn staying(desired: &[Value], ports: &[Value]) -> usize {
    desired.iter().zip(ports).take_while(|(interface, port)| fits(interface, port)).count()
}

fn effect(change: &Change, current: &Observed) -> Option<Effect> {
    match change.field.key {
        "network" => {
            let desired = interfaces(&change.new);
            let ports = current.row["ports"].items();
            let same_groups =
                desired.iter().zip(ports).all(|(interface, port)| groups(interface) == groups(port));
            match staying(&desired, ports) {
                0 => Some(Effect::Reconnect),
                count if count == desired.len() && count == ports.len() && same_groups => None,
                _ => Some(Effect::Update),
            }
        }
        "recovers" if change.new == false => Some(Effect::Update),
        _ if change.effect == Effect::Restart && current.row["state"] == "off" => Some(Effect::Update),
        _ => Some(change.effect),
    }
}

fn create(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.standard_call()?;
    let request = &mut call.request;
    let image = job.value("image");
    let (source_field, source_name) = source(&image);
    request[source_field] = job.sets("image").then_some(source_name).into();
    request["stays_off"] = job.value("off");
    request["volumes"] = job.part_names("attachment");
    let has_no_interface = job.value("network").items().is_empty();
    request["has_no_interface"] = has_no_interface.into();
    let has_key = job.value("no-key") == true || !job.value("key").items().is_empty();
    if !has_key && !has_no_interface && source_field != "volume" {
        // The runner fills in the key of `photon vm ssh`.
        request["public_key"] = "".into();
    }

    let default = Id::new("network", "default");
    let has_default =
        job.plan.file.resources.contains_key(&default) || job.plan.state.resources.contains_key(&default);
    if let [only] = of_kind(&job.plan.file.resources, "network", "")[..]
        && !job.sets("network")
        && only.values["external"] != true
    {
        request["interfaces"] = json!([{ "network": only.id.name }]);
    }
    if !has_default && request["interfaces"].items().iter().any(|interface| interface["network"] == "default")
    {
        return Ok(vec![Call { service: PrismNet, ..job.call("EnsureDefaultNetwork", json!({})) }, call]);
    }
    Ok(vec![call])
}

/// A restart is a stop before the update and a start after it, so a later run sees an interrupted one.
fn update(job: &Job<'_>) -> Result<Vec<Call>> {
    let id = &job.row()["id"];
    let is_off = job.value("off") == true;
    let restarts = job.step.has_effect(Effect::Restart);
    let mut calls = Vec::new();
    if restarts || (job.sets("off") && is_off) {
        calls.push(job.call("StopInstance", job.selectors()));
    }
    let mut update = job.standard_call()?;
    let disk_bytes = update.request["disk_bytes"].take();
    let interfaces = update.request["interfaces"].take();
    // PlasmaVMC refuses to change both in one request.
    if job.sets("firmware") && (job.sets("cpus") || job.sets("memory")) {
        let mut resize = job.selectors();
        for name in ["cpus", "memory_mib"] {
            resize[name] = update.request[name].take();
        }
        calls.push(job.call("UpdateInstance", resize));
    }
    calls.push(update);
    if !disk_bytes.is_null() {
        let volume = &job.row()["volumes"][0]["volume_id"];
        calls.push(job.call("UpdateVolume", json!({ "volume": volume, "size_bytes": disk_bytes })));
    }
    if let Some(desired) = interfaces.as_array() {
        let ports = job.row()["ports"].items();
        let count = staying(desired, ports);
        for (interface, port) in desired.iter().zip(&ports[..count]) {
            if groups(interface) != groups(port) {
                let request = json!({ "port": port["id"], "spec": { "security_groups": groups(interface) } });
                calls.push(Call { service: PrismNet, ..job.call("UpdatePort", request) });
            }
        }
        for port in ports[count..].iter().rev() {
            calls.push(job.call("DetachInterface", json!({ "instance": id, "interface": port["id"] })));
        }
        for interface in &desired[count..] {
            calls.push(job.call("AttachInterface", json!({ "instance": id, "interface": interface })));
        }
    }
    if !is_off && (restarts || job.sets("off")) {
        calls.push(job.call("StartInstance", job.selectors()));
    }
    Ok(calls)
}
