//! `photon dns zone`: zones, zone files and the change log.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use flashdns_proto::v1;
use serde::Serialize;
use tonic::Code;

use super::{absolute, display, import, qualify_host};
use crate::{
    connect::FlashDns,
    convention::duration,
    failure::Misuse,
    outcome::report,
    output::{Output, Row},
    question,
    selection::{self, lookup::Project},
    terminal::Filter,
};

const PAGE_SIZE: u32 = 500;

/// Subcommands for zones.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a zone, e.g. `photon dns zone create example.org`.
    ///
    /// It belongs to the selected project. With none selected, an operator's zone belongs to no project.
    Create {
        /// Zone name.
        zone: String,
        /// Name server for the zone. Repeatable. Default: ns1 in the zone.
        #[arg(long = "name-server", value_name = "NAME")]
        name_servers: Vec<String>,
        #[command(flatten)]
        soa: SoaArgs,
        /// Comment for the change log.
        #[arg(long, default_value = "")]
        comment: String,
    },
    /// List zones.
    List,
    /// Give a zone to a project, whose editors then manage it. Revokes a former project's TSIG keys.
    Assign {
        /// Zone name.
        zone: String,
        /// Project name or ID.
        #[arg(id = "new_owner", value_name = "PROJECT", value_parser = NonEmptyStringValueParser::new())]
        project: String,
    },
    /// Take a zone from its project, and revoke the project's TSIG keys. The zone keeps serving.
    Unassign {
        /// Zone name.
        zone: String,
    },
    /// Show a zone and whether it is served.
    Show {
        /// Zone name.
        zone: String,
    },
    /// Change the SOA of a zone.
    Update {
        /// Zone name.
        zone: String,
        #[command(flatten)]
        soa: SoaArgs,
        /// Only if the zone is still at this version.
        #[arg(long, default_value_t = 0)]
        if_version: u64,
        /// Comment for the change log.
        #[arg(long, default_value = "")]
        comment: String,
    },
    /// Delete a zone with its records. Asks for confirmation on a terminal.
    Delete {
        /// Zone name.
        zone: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        /// Delete it even if a load balancer or floating IP has its name in it. Operators only.
        #[arg(long)]
        force: bool,
        /// Only if the zone is still at this version.
        #[arg(long, default_value_t = 0)]
        if_version: u64,
    },
    /// Replace a zone's records with those in a zone file or on another name server.
    Import(import::Import),
    /// Print a zone as a zone file.
    Export {
        /// Zone name.
        zone: String,
    },
    /// Show a zone's changes with time and author, newest first.
    History {
        /// Zone name.
        zone: String,
    },
}

/// Fields of an SOA record that can be set; those not given keep their value.
#[derive(Debug, Args)]
pub(crate) struct SoaArgs {
    /// Primary name server.
    #[arg(long, value_name = "NAME")]
    primary: Option<String>,
    /// Contact email address, e.g. admin@example.org.
    #[arg(long, value_name = "NAME")]
    mailbox: Option<String>,
    /// Refresh interval for secondaries.
    #[arg(long = "refresh", alias = "refresh-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    refresh_s: Option<u32>,
    /// Retry interval after a failed refresh.
    #[arg(long = "retry", alias = "retry-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    retry_s: Option<u32>,
    /// Time after which a secondary stops answering.
    #[arg(long = "expire", alias = "expire-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    expire_s: Option<u32>,
    /// Negative caching TTL.
    #[arg(long = "minimum", alias = "minimum-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    minimum_s: Option<u32>,
    /// TTL of the SOA record.
    #[arg(long = "soa-ttl", alias = "soa-ttl-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    soa_ttl_s: Option<u32>,
}

impl SoaArgs {
    /// Returns the timers from the command line, distinguishing an explicit 0 from an omitted option.
    fn times(&self) -> v1::SoaTimes {
        v1::SoaTimes {
            refresh_s: self.refresh_s,
            retry_s: self.retry_s,
            expire_s: self.expire_s,
            minimum_s: self.minimum_s,
            ttl_s: self.soa_ttl_s,
        }
    }

    /// Overrides the fields of `soa` that were given on the command line.
    fn apply_to(self, soa: v1::Soa) -> v1::Soa {
        v1::Soa {
            primary: self.primary.map_or(soa.primary, |name| qualify_host(&name)),
            mailbox: self.mailbox.map_or(soa.mailbox, |name| qualify_host(&name)),
            refresh_s: self.refresh_s.unwrap_or(soa.refresh_s),
            retry_s: self.retry_s.unwrap_or(soa.retry_s),
            expire_s: self.expire_s.unwrap_or(soa.expire_s),
            minimum_s: self.minimum_s.unwrap_or(soa.minimum_s),
            ttl_s: self.soa_ttl_s.unwrap_or(soa.ttl_s),
        }
    }
}

/// The type of the condition that is true while the data plane serves the zone.
const SERVED: &str = "Served";

#[derive(Serialize)]
struct ZoneRow {
    name: String,
    serial: u32,
    record_sets: u64,
    version: u64,
    served: bool,
    /// `None` for an operator-owned zone.
    project_id: Option<String>,
    project_name: Option<String>,
    /// The messages of all failed conditions. A zone that is served can still have problems.
    problems: Vec<String>,
}

impl From<v1::Zone> for ZoneRow {
    fn from(zone: v1::Zone) -> Self {
        let failed_conditions = || zone.conditions.iter().filter(|condition| !condition.ok);
        Self {
            served: !failed_conditions().any(|condition| condition.r#type == SERVED),
            problems: failed_conditions().map(|condition| condition.message.clone()).collect(),
            project_id: Some(zone.project_id).filter(|id| !id.is_empty()),
            project_name: Some(zone.project_name).filter(|name| !name.is_empty()),
            name: zone.name,
            serial: zone.serial,
            record_sets: zone.record_sets,
            version: zone.version,
        }
    }
}

impl Row for ZoneRow {
    const COLUMNS: &'static [&'static str] =
        &["ZONE", "SERIAL", "RECORD SETS", "VERSION", "SERVED", "PROJECT", "PROBLEMS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.serial.to_string(),
            self.record_sets.to_string(),
            self.version.to_string(),
            if self.served { "yes" } else { "no" }.to_owned(),
            self.project_name.clone().unwrap_or_default(),
            self.problems.join("; "),
        ]
    }
}

#[derive(Serialize)]
struct ChangeRow {
    serial: u32,
    at_unix_ms: i64,
    /// `at_unix_ms` formatted in UTC.
    at: String,
    actor: String,
    comment: String,
    removed: Vec<String>,
    added: Vec<String>,
}

impl From<v1::Change> for ChangeRow {
    fn from(change: v1::Change) -> Self {
        let format_sets = |sets: Vec<v1::RecordSet>| {
            sets.into_iter()
                .map(|set| format!("{} {} {}", set.name, set.r#type, set.data.join(" ")))
                .collect::<Vec<_>>()
        };
        let mut added = format_sets(change.added);
        if change.unlisted {
            added.push("(an import, too large to be listed)".to_owned());
        }
        Self {
            serial: change.serial,
            at_unix_ms: change.at_unix_ms,
            at: display::format_utc(change.at_unix_ms),
            actor: change.actor,
            comment: change.comment,
            removed: format_sets(change.removed),
            added,
        }
    }
}

impl Row for ChangeRow {
    const COLUMNS: &'static [&'static str] = &["SERIAL", "AT (UTC)", "ACTOR", "COMMENT", "REMOVED", "ADDED"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.serial.to_string(),
            self.at.clone(),
            self.actor.clone(),
            self.comment.clone(),
            self.removed.join("\n"),
            self.added.join("\n"),
        ]
    }
}

/// Runs a `photon dns zone` subcommand.
pub(super) async fn run(command: Command, client: FlashDns, output: Output, timeout: Duration) -> Result<()> {
    match command {
        Command::Create { zone, name_servers, soa, comment } => {
            let request = v1::CreateZoneRequest {
                name: absolute(&zone),
                soa_times: Some(soa.times()),
                soa: Some(soa.apply_to(v1::Soa::default())),
                name_servers: name_servers.iter().map(|name| qualify_host(name)).collect(),
                comment,
            };
            let response = match selection::project() {
                None => {
                    question::announce_dns_call(&client.announcer, "Zones/CreateZone", &request).await;
                    client.zones().create_zone(client.request(request)).await
                }
                Some(project) => {
                    let request = v1::CreateProjectZoneRequest { project, zone: Some(request) };
                    question::announce_dns_call(
                        &client.announcer,
                        "ProjectZones/CreateProjectZone",
                        &request,
                    )
                    .await;
                    client.project_zones().create_project_zone(client.request(request)).await
                }
            };
            print_zone(response.with_context(|| format!("zone {zone} was not created"))?, output)
        }
        Command::List => list(&client, output).await,
        Command::Assign { zone, project } => assign(&client, &zone, project, output).await,
        Command::Unassign { zone } => assign(&client, &zone, String::new(), output).await,
        Command::Show { zone } => show_zone(&client, &zone, output).await,
        Command::Update { zone, soa, if_version, comment } => {
            update(&client, &zone, soa, if_version, comment, output).await
        }
        Command::Delete { zone, yes, force, if_version } => {
            delete(&client, &zone, yes, force, if_version).await
        }
        Command::Import(import) => {
            let response = import::run(import, &client, timeout).await?;
            display::print_notes(&response.notes);
            let zone = response.zone.unwrap_or_default();
            // An import names no project, so a zone that it creates for an operator has no owner yet.
            match selection::project().filter(|_| zone.project_id.is_empty()) {
                Some(project) => assign(&client, &zone.name, project, output).await,
                None => Ok(output.row(&ZoneRow::from(zone))?),
            }
        }
        Command::Export { zone } => export(&client, &zone).await,
        Command::History { zone } => history(&client, &zone, output).await,
    }
}

fn print_zone(zone: tonic::Response<v1::Zone>, output: Output) -> Result<()> {
    let zone = zone.into_inner();
    display::print_notes(&zone.notes);
    Ok(output.row(&ZoneRow::from(zone))?)
}

async fn get(client: &FlashDns, zone: &str) -> Result<tonic::Response<v1::Zone>> {
    let request = v1::GetZoneRequest { name: absolute(zone) };
    client
        .zones()
        .get_zone(client.request(request))
        .await
        .with_context(|| format!("could not get zone {zone}"))
}

async fn show_zone(client: &FlashDns, zone: &str, output: Output) -> Result<()> {
    print_zone(get(client, zone).await?, output)
}

async fn assign(client: &FlashDns, zone: &str, project: String, output: Output) -> Result<()> {
    let request = v1::AssignZoneRequest { name: absolute(zone), project };
    question::announce_dns_call(&client.announcer, "ProjectZones/AssignZone", &request).await;
    let response = client.project_zones().assign_zone(client.request(request)).await;
    print_zone(response.with_context(|| format!("the owner of zone {zone} was not changed"))?, output)
}

async fn list(client: &FlashDns, output: Output) -> Result<()> {
    let is_selected = |zone: &v1::Zone| selection::includes(&zone.project_id, &zone.project_name);
    let mut rows = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = v1::ListZonesRequest { page_size: PAGE_SIZE, page_token };
        let page =
            client.zones().list_zones(client.request(request)).await.context("could not list zones")?;
        let page = page.into_inner();
        rows.extend(page.zones.into_iter().filter(is_selected).map(ZoneRow::from));
        if page.next_page_token.is_empty() {
            return Ok(output.rows(&rows)?);
        }
        page_token = page.next_page_token;
    }
}

async fn update(
    client: &FlashDns,
    zone: &str,
    soa: SoaArgs,
    if_version: u64,
    comment: String,
    output: Output,
) -> Result<()> {
    let current = get(client, zone).await?.into_inner();
    let request = v1::UpdateZoneRequest {
        name: absolute(zone),
        soa_times: Some(soa.times()),
        soa: Some(soa.apply_to(current.soa.unwrap_or_default())),
        // Omitted fields are copied from `current`, so the update must fail if the zone has changed since.
        expected_version: if if_version == 0 { current.version } else { if_version },
        comment,
    };
    let response = client.zones().update_zone(client.request(request)).await;
    print_zone(response.with_context(|| format!("zone {zone} was not updated"))?, output)
}

async fn delete(client: &FlashDns, zone: &str, yes: bool, force: bool, if_version: u64) -> Result<()> {
    let request = v1::DeleteZoneRequest { name: absolute(zone), expected_version: if_version, force };
    question::announce_dns_call(&client.announcer, "Zones/DeleteZone", &request).await;
    if !yes && question::is_interactive() {
        let v1::Zone { name, record_sets, .. } = get(client, zone).await?.into_inner();
        if !display::prompt_yes_no(&format!("{name} has {record_sets} record sets. Delete it?"))? {
            return Err(Misuse(format!("{name} was not deleted; answer y, or pass --yes")).into());
        }
    }
    let response = client.zones().delete_zone(client.request(request)).await;
    response.with_context(|| format!("zone {zone} was not deleted"))?;
    Ok(report(&format!("deleted {}", absolute(zone)))?)
}

async fn export(client: &FlashDns, zone: &str) -> Result<()> {
    let error_context = || format!("could not export zone {zone}");
    let request = v1::ExportZoneRequest { name: absolute(zone) };
    let mut chunks =
        client.zones().export_zone(client.request(request)).await.with_context(error_context)?.into_inner();
    while let Some(chunk) = chunks.message().await.with_context(error_context)? {
        Filter::for_stdout().print(chunk.text.as_bytes())?;
    }
    Ok(())
}

async fn history(client: &FlashDns, zone: &str, output: Output) -> Result<()> {
    let mut rows = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = v1::ListChangesRequest { zone: absolute(zone), page_size: PAGE_SIZE, page_token };
        let page = client.zones().list_changes(client.request(request)).await;
        let page = page.with_context(|| format!("could not get the history of {zone}"))?.into_inner();
        rows.extend(page.changes.into_iter().map(ChangeRow::from));
        if page.next_page_token.is_empty() {
            return Ok(output.rows(&rows)?);
        }
        page_token = page.next_page_token;
    }
}

pub(crate) async fn project_of_zone(client: &FlashDns, zone: &str) -> Result<Option<Project>> {
    let request = client.request(v1::GetZoneRequest { name: absolute(zone) });
    let found = match client.zones().get_zone(request).await {
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        response => response.with_context(|| format!("could not get zone {zone}"))?.into_inner(),
    };
    Ok(Some(Project { id: found.project_id, name: found.project_name }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_time_is_utc_in_table_and_millis_in_json() {
        let row = ChangeRow::from(v1::Change { at_unix_ms: 951_782_400_000, ..v1::Change::default() });
        assert_eq!(row.cells()[1], "2000-02-29 00:00:00");
        assert_eq!(serde_json::to_value(&row).unwrap()["at_unix_ms"], 951_782_400_000_i64);
    }
}
