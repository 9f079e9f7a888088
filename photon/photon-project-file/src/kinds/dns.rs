//! Zones and record sets.

use anyhow::{Context as _, Result, bail, ensure};
use photon_client::syntax::names::qualify_in_zone;
use serde_json::{Value, json};

use super::{Kind, kind};
use crate::{
    calls::{Call, Job},
    field::{Shape, extra, field},
    json::Json as _,
    plan::Action,
    syntax::{self, HOST, SECONDS},
    wire::Service::FlashDns,
};

pub(crate) static ZONE: Kind = Kind {
    create: "CreateProjectZone",
    spec: "zone",
    declared_as: "zone",
    loses: "its records and keys",
    is_used_elsewhere: true,
    fields: &[
        field("name-server", "name_servers").syntax(&HOST).read("apex.data").kept().following(),
        field("primary", "soa.primary").syntax(&HOST).kept(),
        field("mailbox", "soa.mailbox").syntax(&HOST),
        field("refresh", "soa_times.refresh_s").read("soa.refresh_s").syntax(&SECONDS).or("1d"),
        field("retry", "soa_times.retry_s").read("soa.retry_s").syntax(&SECONDS).or("2h"),
        field("expire", "soa_times.expire_s").read("soa.expire_s").syntax(&SECONDS).or("1000h"),
        field("minimum", "soa_times.minimum_s").read("soa.minimum_s").syntax(&SECONDS).or("5m"),
        field("soa-ttl", "soa_times.ttl_s").read("soa.ttl_s").syntax(&SECONDS).or("1h"),
    ],
    names: |_, name| Ok(vec![syntax::host(name)]),
    default: |zone, key| match key {
        "name-server" => Some(json!([format!("ns1.{}", zone.id.name)])),
        "primary" => Some(
            zone.values["name-server"]
                .get(0)
                .cloned()
                .unwrap_or_else(|| format!("ns1.{}", zone.id.name).into()),
        ),
        "mailbox" => Some(format!("hostmaster.{}", zone.id.name).into()),
        _ => None,
    },
    rows: |rows, listing| {
        for row in rows {
            row["apex"] = listing.get(&format!("{0} {0} NS", row["id"].text()).into()).clone();
        }
        Ok(())
    },
    effect: |change, zone| {
        let qualify = |name: &str| {
            if name.contains('.') { name.to_owned() } else { format!("{name}.{}", zone.resource.id.name) }
        };
        let qualified = change.field.list(change.new.texts().into_iter().map(qualify).collect());
        (change.field.key != "name-server" || qualified != change.old).then_some(change.effect)
    },
    calls: zone_calls,
    ..kind("zone", FlashDns, "Zone", "name")
};

fn zone_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.standard_call()?;
    if job.step.action != Action::Update {
        return Ok(vec![call]);
    }
    call.request = call.request["zone"].take();
    call.request["name"] = job.name().into();
    let name_servers = call.request["name_servers"].take();
    let mut calls = Vec::new();
    if job.step.changes.iter().any(|change| change.field.key != "name-server") {
        calls.push(call);
    }
    if !name_servers.is_null() {
        let change = json!({
            "name": "@",
            "type": "NS",
            "data": name_servers,
            "keep_ttl": true,
            "precondition": "present",
            "version": job.row()["apex"]["version"],
        });
        calls.push(job.call("ChangeRecordSets", json!({ "zone": job.name(), "changes": [change] })));
    }
    Ok(calls)
}

pub(crate) static RECORD: Kind = Kind {
    parent: "zone",
    main_key: "data",
    is_exclusive: true,
    create: "ChangeRecordSets",
    fields: &[
        extra("data", Shape::List, "The records' data, as in `photon dns record create`.")
            .read("data")
            .kept(),
        extra("ttl", Shape::Text, "How long resolvers cache the records.")
            .read("ttl_s")
            .syntax(&SECONDS)
            .or("5m"),
    ],
    names: |zone, text| {
        let [owner, record_type] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("expected a name and a type, such as \"www A\" or \"@ MX\"");
        };
        let name = record_name(zone, owner, record_type);
        ensure!(!is_zone_setting(&name), "set this with the zone's keys, such as name-server");
        Ok(vec![name])
    },
    rows: |rows, _| {
        rows.retain(|row| row["owner"].text().is_empty() && !is_zone_setting(row["name"].text()));
        Ok(())
    },
    calls: record_calls,
    ..kind("record", FlashDns, "", "record_set")
};

fn is_zone_setting(name: &str) -> bool {
    ["@ NS", "@ SOA"].contains(&name)
}

pub(crate) fn record_name(zone: &str, owner: &str, record_type: &str) -> String {
    let absolute = qualify_in_zone(owner, zone).to_ascii_lowercase();
    let relative = match absolute.strip_suffix(&format!(".{zone}.")) {
        Some(relative) if qualify_in_zone(relative, zone) == absolute => relative,
        None if syntax::host(&absolute) == zone => "@",
        _ => &absolute,
    };
    format!("{relative} {}", record_type.to_ascii_uppercase())
}

fn record_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let (owner, record_type) = job.name().rsplit_once(' ').context("the record has no type")?;
    let mut change = json!({
        "name": qualify_in_zone(owner, job.parent()),
        "type": record_type,
        "precondition": if job.step.action == Action::Create { "absent" } else { "present" },
        "version": job.row()["version"],
    });
    if job.step.action != Action::Delete {
        let data: Value = job.value("data");
        // The API would delete the set.
        ensure!(!data.items().is_empty(), "data: expected at least one record");
        change["data"] = data;
        change["exact_ttl_s"] = (SECONDS.parse)(job.value("ttl").text())?;
    }
    let comment = format!("{}{}", super::FILE_MARK, job.plan.file.name);
    let request = json!({ "zone": job.parent(), "changes": [change], "comment": comment });
    Ok(vec![job.call("ChangeRecordSets", request)])
}
