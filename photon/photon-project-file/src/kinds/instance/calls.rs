//! The calls that create and change instances.

use anyhow::Result;
use serde_json::{Value, json};

use super::{LAUNCH_KEY, has_launch_key, interfaces, source};
use crate::{
    calls::{Call, Job},
    field::Effect,
    json::Json as _,
    resource::{Id, of_kind},
    syntax::MEMORY,
    wire::Service::PrismNet,
};

pub(super) fn create(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.standard_call()?;
    let request = &mut call.request;
    let image = job.value("image");
    let (source_field, source_name) = source(&image);
    request[source_field] = job.sets("image").then_some(source_name).into();
    request["stays_off"] = job.value("off");
    request["volumes"] = volumes_in_order(job);
    let has_no_interface = job.value("network").items().is_empty();
    request["has_no_interface"] = has_no_interface.into();
    if needs_default_key(job) && source_field != "volume" {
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

fn needs_default_key(job: &Job<'_>) -> bool {
    job.value("no-key") != true
        && job.value("key").items().is_empty()
        && !job.value("network").items().is_empty()
}

/// A guest knows its disks by their positions, so a replacement keeps the order.
fn volumes_in_order(job: &Job<'_>) -> Value {
    let earlier = job.step.current.map_or(&[][..], |current| current.row["volumes"].items());
    let position = |name: &&str| {
        let volume = job.plan.state.resources.get(&Id::new("volume", name));
        let found =
            volume.and_then(|volume| earlier.iter().position(|disk| disk["volume_id"] == volume.row["id"]));
        found.unwrap_or(usize::MAX)
    };
    let names = job.part_names("attachment");
    let mut names = names.texts();
    names.sort_by_key(position);
    names.into()
}

/// A restart is a stop before the update and a start after it, so a later run sees an interrupted one.
pub(super) fn update(job: &Job<'_>) -> Result<Vec<Call>> {
    let is_off = job.value("off") == true;
    let rebuilds = job.step.has_effect(Effect::Rebuild);
    let stops = needs_stop(job) || (job.sets("off") && is_off);
    let mut calls = Vec::new();
    let mut keys = (job.step.has_effect(Effect::Authorize) && !rebuilds).then(|| {
        let mut request = job.selectors();
        request["keys"] = instance_keys(job);
        job.call("UpdateInstanceKeys", request)
    });
    // The agent needs a guest that has booted.
    calls.extend(keys.take_if(|_| stops));
    calls.extend(stops.then(|| job.call("StopInstance", job.selectors())));

    let mut update = job.standard_call()?;
    let [disk_bytes, interfaces, user_data, _] =
        ["disk_bytes", "interfaces", "user_data", "key_pairs"].map(|name| update.request[name].take());
    // PlasmaVMC refuses to change both in one request.
    if job.sets("firmware") && (job.sets("cpus") || job.sets("memory")) {
        let mut resize = job.selectors();
        for name in ["cpus", "memory_mib"] {
            resize[name] = update.request[name].take();
        }
        calls.push(job.call("UpdateInstance", resize));
    }
    calls.push(update);
    calls.extend(keys);
    if !disk_bytes.is_null() {
        let volume = &job.row()["volumes"][0]["volume_id"];
        calls.push(job.call("UpdateVolume", json!({ "volume": volume, "size_bytes": disk_bytes })));
    }
    if let Some(desired) = interfaces.as_array() {
        calls.extend(interfaces::calls(job, desired));
    }
    calls.extend(rebuilds.then(|| rebuild(job, user_data)));
    if !is_off && (stops || job.sets("off")) {
        calls.push(job.call("StartInstance", job.selectors()));
    }
    Ok(calls)
}

/// A rebuild restarts the guest itself, and only once the node has the image. Growth can wait for that.
fn needs_stop(job: &Job<'_>) -> bool {
    let mut restarts = job.step.changes.iter().filter(|change| change.effect == Effect::Restart);
    let amount = |value: &Value| value.as_u64().or_else(|| (MEMORY.parse)(value.text()).ok()?.as_u64());
    restarts.any(|change| {
        let grows =
            ["cpus", "memory"].contains(&change.field.key) && amount(&change.new) > amount(&change.old);
        !grows || !job.step.has_effect(Effect::Rebuild)
    })
}

fn rebuild(job: &Job<'_>, user_data: Value) -> Call {
    let mut request = job.selectors();
    request["image"] = job.step.resource.values["image"].clone();
    // The file may have dropped its user data.
    request["user_data"] = if user_data.is_null() && job.sets("user-data") { "".into() } else { user_data };
    request["keys"] = instance_keys(job);
    job.call("RebuildInstance", request)
}

/// The user who launched the instance keeps access, unless the file says `no-key`.
fn instance_keys(job: &Job<'_>) -> Value {
    let listed = job.value("key");
    let mut names = listed.texts();
    let keeps_launch_key = has_launch_key(job.row()) && job.value("no-key") != true;
    names.extend(keeps_launch_key.then_some(LAUNCH_KEY));
    let gets_default_key =
        !keeps_launch_key && needs_default_key(job) && job.step.has_effect(Effect::Authorize);
    json!({ "key_pairs": names, "public_key": gets_default_key.then_some("") })
}
