//! Restores one zone into a running cloud. FlashDNS checks ownership and quotas, and switches in one commit.

use std::{fmt::Write as _, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use flashdns_proto::v1;
use photon_records::unix_ms;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use serde::Deserialize;
use serde_json::Value;
use tonic::Code;

use super::{Zone, capture, read, read_zones};
use crate::{
    backup::{scope::Gap, stores::Stores},
    connect::FlashDns,
    dns::{follow, with_timeout},
    failure::Misuse,
    restore::{Cloud, Selection, Source},
};

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct RecordSet {
    name: String,
    #[serde(rename = "type")]
    rtype: String,
    ttl_s: u32,
    data: Vec<String>,
}

pub(crate) async fn restore_one(
    source: &Source<'_>,
    cloud: &Cloud<'_>,
    selection: &Selection,
) -> Result<Vec<Gap>> {
    ensure!(selection.new_name.is_none(), Misuse("a zone cannot be restored under another name".to_owned()));
    let name = format!("{}.", selection.name.trim_end_matches('.').to_ascii_lowercase());
    let project = selection.project.as_deref();
    let mut zones = read_zones(source.records).await?.into_iter();
    let (key, mut zone) = zones
        .find(|(_, zone)| zone.text("name") == name && (project.is_none() || project == zone.project()))
        .with_context(|| {
            format!("the backup has no zone {name}{}", project.map_or("", |_| " in that project"))
        })?;
    let current = capture(cloud.stores).await?;
    let live = current.zones.get(&key);
    ensure!(
        live.is_none_or(|live| live.project() == zone.project()),
        "zone {name} has another owner now; delete it, or return it with: photon dns zone assign"
    );
    let mut warnings = zone.prepare(&key, Some(&current), source.archive.manifest.created_unix_ms, unix_ms());
    if zone.is_signed() && live.is_some_and(|live| !live.is_signed()) {
        warnings =
            vec![format!("Warning: zone {name} stays unsigned. To get its old keys back, delete it first.")];
    }
    let zone_file = zone_file(source.records, &zone).await?;
    remark(&format!("zone {name} gets the backup's {} records", zone_file.lines().count()));
    warnings.iter().for_each(|warning| remark(warning));
    if selection.dry_run {
        return Ok(Vec::new());
    }
    if live.is_some() {
        confirm(
            &format!("This replaces all records of zone {name}"),
            selection.yes,
            NonInteractive::Refused,
        )?;
    }
    let import = v1::ImportZoneFileRequest {
        name: name.clone(),
        zone_file: zone_file.into(),
        comment: format!("restored from backup {}", source.archive.manifest.name),
        apex: v1::Apex::File.into(),
        included: Vec::new(),
    };
    let request = v1::RestoreZoneRequest { zone: Some(import), settings: zone.settings.to_string().into() };
    let mut client = FlashDns::from_context(&cloud.context()?, TIMEOUT.as_secs())?.restores();
    let result = match with_timeout(TIMEOUT, client.restore_zone(request)).await {
        Ok(response) => follow(response.into_inner(), TIMEOUT).await,
        Err(status) if status.code() == Code::Unimplemented => bail!("upgrade this node to restore one zone"),
        Err(status) => Err(status),
    };
    let response = result.with_context(|| format!("zone {name} was not restored"))?;
    response.notes.iter().for_each(|note| remark(note));
    Ok(Vec::new())
}

async fn zone_file(backup: &Stores<'_>, zone: &Zone) -> Result<String> {
    let soa = &zone.stored["record"]["soa"];
    let names = ["primary", "mailbox"].map(|field| soa[field].as_str().unwrap_or_default()).join(" ");
    let times =
        ["refresh_s", "retry_s", "expire_s", "minimum_s"].map(|field| soa[field].to_string()).join(" ");
    let mut text = format!("@ {} IN SOA {names} {} {times}\n", soa["ttl_s"], zone.serial());
    // As text, a large zone needs a fraction of the memory of its parsed records.
    let as_text = |row: Value| Some(row["record"].to_string().into());
    for (key, row) in read(backup, &format!("/flashdns/rr/{}/", zone.text("root")), as_text).await? {
        let set = serde_json::from_str(row.as_str().unwrap_or_default());
        let RecordSet { name, rtype, ttl_s, data } = set.with_context(|| format!("{key} is malformed"))?;
        for record in data {
            writeln!(text, "{name} {ttl_s} IN {rtype} {record}")?;
        }
    }
    Ok(text)
}
