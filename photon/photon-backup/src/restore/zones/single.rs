//! Restores one zone into a running cloud. FlashDNS checks ownership and quotas, and switches in one commit.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use flashdns_proto::v1;
use flashdns_records::{
    layout,
    owners::NameOwner,
    zones::{RecordSetRecord, SoaRecord, ZoneRecord},
};
use metadata_store::Record;
use photon_projects::{Editor, NAMESPACE};
use photon_records::unix_ms;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use tonic::Code;

use super::{Zone, capture, marks, project, read_zones};
use crate::{
    backup::{scope::Gap, stores::Stores},
    connect::FlashDns,
    dns::{follow, with_timeout},
    failure::Misuse,
    restore::{Cloud, Selection, Source, Unsuitable},
};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn restore_one(
    source: &Source<'_>,
    cloud: &Cloud<'_>,
    selection: &Selection,
) -> Result<Vec<Gap>> {
    ensure!(selection.new_name.is_none(), Misuse("a zone cannot be restored under another name".to_owned()));
    let name = format!("{}.", selection.name.trim_end_matches('.').to_ascii_lowercase());
    let owner = selection.project.as_deref();
    let is_selected = |(key, zone): &(String, Zone)| {
        let decoded = zone.decode(key);
        decoded.is_ok_and(|(record, settings)| {
            record.name == name && (owner.is_none() || owner == project(&settings))
        })
    };
    let mut zones = read_zones(source.records).await?.into_iter();
    let (key, mut zone) = zones
        .find(is_selected)
        .with_context(|| format!("the backup has no zone {name}{}", owner.map_or("", |_| " in that project")))
        .map_err(Unsuitable::because)?;
    let current = capture(cloud.stores).await?;
    let live = current.zones.get(&key).map(|live| live.decode(&key)).transpose()?;
    let live = live.as_ref().map(|(_, settings)| settings);
    let (_, saved) = zone.decode(&key)?;
    ensure!(
        live.is_none_or(|live| project(live) == project(&saved)),
        "zone {name} has another owner now; delete it, or return it with: photon dns zone assign"
    );
    if let Some(id) = project(&saved) {
        let projects = Editor::new(cloud.stores.open(NAMESPACE.prefix).await?);
        projects.project(id).await.context("cannot find the backup's project in this cloud")?;
    }
    let mut warnings =
        zone.prepare(&key, Some(&current), source.archive.manifest.created_unix_ms, unix_ms())?;
    let (record, settings) = zone.decode(&key)?;
    if settings.dnssec.is_some() && live.is_some_and(|live| live.dnssec.is_none()) {
        warnings =
            vec![format!("Warning: zone {name} stays unsigned. To get its old keys back, delete it first.")];
    }
    let zone_file = zone_file(source.records, &record).await?;
    remark(&format!("zone {name} gets the backup's {} records", zone_file.lines().count()));
    warnings.iter().for_each(|warning| remark(warning));
    if selection.dry_run {
        return Ok(Vec::new());
    }
    if live.is_some() {
        let projects = Editor::new(cloud.stores.open(NAMESPACE.prefix).await?);
        let owner = match project(&saved) {
            Some(id) => format!("project {}", projects.project(id).await?.name),
            None => "no project".to_owned(),
        };
        confirm(
            &format!("[{owner}] This replaces all records of zone {name}"),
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
    let request = v1::RestoreZoneRequest { zone: Some(import), settings: zone.settings.to_bytes().into() };
    let mut client = FlashDns::from_context(&cloud.context()?, TIMEOUT.as_secs())?.restores();
    let result = match with_timeout(TIMEOUT, client.restore_zone(request)).await {
        Ok(response) => follow(response.into_inner(), TIMEOUT).await,
        Err(status) if status.code() == Code::Unimplemented => bail!("upgrade this node to restore one zone"),
        Err(status) => Err(status),
    };
    let response = result.with_context(|| format!("zone {name} was not restored"))?;
    response.notes.iter().for_each(|note| remark(note));
    let result = Box::pin(marks::restore(source.records, cloud.stores, &key, &zone.stored)).await;
    result.with_context(|| {
        format!("zone {name} is restored, but not its project file's claim; restore it again")
    })?;
    Ok(Vec::new())
}

async fn zone_file(backup: &Stores<'_>, zone: &ZoneRecord) -> Result<String> {
    let SoaRecord { primary, mailbox, refresh_s, retry_s, expire_s, minimum_s, ttl_s } = &zone.soa;
    let serial = zone.serial;
    let mut text = format!(
        "@ {ttl_s} IN SOA {primary} {mailbox} {serial} {refresh_s} {retry_s} {expire_s} {minimum_s}\n"
    );
    let as_owner = |row: &Record| {
        let owner: NameOwner = row.decode()?;
        Ok(Some((owner.name.clone(), owner)))
    };
    let owners = backup.scan(&layout::name_owners(zone.id), as_owner).await?;
    let owners: BTreeMap<String, NameOwner> = owners.into_values().collect();
    // As text, a large zone needs a fraction of the memory of its parsed records.
    let as_text = |row: &Record| {
        let set: RecordSetRecord = row.decode()?;
        // Their owners write these records, if they still exist.
        let owner = owners.get(&set.name.to_ascii_lowercase());
        let owned = owner.map(|owner| owner.owned_records(&set)).unwrap_or_default();
        let RecordSetRecord { name, rtype, ttl_s, data } = &set;
        let mut lines = String::new();
        for record in data.iter().filter(|record| !owned.contains(record)) {
            writeln!(lines, "{name} {ttl_s} IN {rtype} {record}")?;
        }
        Ok(Some(lines))
    };
    text.extend(backup.scan(&layout::rows(zone.root), as_text).await?.into_values());
    Ok(text)
}
