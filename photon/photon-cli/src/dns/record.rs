//! `photon dns record`: the record sets of a zone.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use flashdns_proto::v1::{self, record_set_change::Precondition};
use serde::Serialize;

use super::{absolute, display, owner_name, qualify_in_zone};
use crate::{
    connect::FlashDns,
    convention::duration,
    outcome::report,
    output::{Output, Row},
    question,
};

const PAGE_SIZE: u32 = 500;

/// Subcommands for record sets.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a record set, e.g. `photon dns record create example.org www A 192.0.2.1 192.0.2.2`.
    Create(RecordSetArgs),
    /// List the record sets of a zone.
    List {
        /// Zone name.
        zone: String,
    },
    /// Show one record set.
    Show(RecordSetRef),
    /// Replace the records of a record set.
    Update {
        #[command(flatten)]
        set: RecordSetArgs,
        /// Only if the record set is still at this version.
        #[arg(long, default_value_t = 0)]
        if_version: u64,
    },
    /// Delete a record set.
    Delete {
        #[command(flatten)]
        target: RecordSetRef,
        /// Only if the record set is still at this version.
        #[arg(long, default_value_t = 0)]
        if_version: u64,
        /// Comment for the change log.
        #[arg(long, default_value = "")]
        comment: String,
        /// Delete it even if it has an owner, which may write it again. Operators only.
        #[arg(long)]
        force: bool,
    },
}

/// Identifies one record set.
#[derive(Debug, Args)]
pub(crate) struct RecordSetRef {
    /// Zone name.
    zone: String,
    /// Owner name, relative to the zone; `@` is the apex.
    name: String,
    /// Record type: A, AAAA, CNAME, MX, TXT, NS, SRV, CAA, PTR, … or TYPE123.
    r#type: String,
}

/// Specification of a record set.
#[derive(Debug, Args)]
pub(crate) struct RecordSetArgs {
    #[command(flatten)]
    target: RecordSetRef,
    /// Record data, one argument per record, e.g. 192.0.2.1, "10 mail.example.org" or "v=spf1 mx -all".
    #[arg(required = true)]
    data: Vec<String>,
    /// TTL. Default: 5m, or the current TTL of an existing set.
    #[arg(long = "ttl", alias = "ttl-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    ttl_s: Option<u32>,
    /// Comment for the change log.
    #[arg(long, default_value = "")]
    comment: String,
}

#[derive(Serialize)]
struct RecordSetRow {
    name: String,
    r#type: String,
    ttl_s: u32,
    data: Vec<String>,
    version: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    owner: String,
}

impl From<v1::RecordSet> for RecordSetRow {
    fn from(set: v1::RecordSet) -> Self {
        Self {
            name: set.name,
            r#type: set.r#type,
            ttl_s: set.ttl_s,
            data: set.data,
            version: set.version,
            owner: set.owner,
        }
    }
}

impl Row for RecordSetRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "TYPE", "TTL (S)", "DATA", "VERSION"];

    fn cells(&self) -> Vec<String> {
        let owner = (!self.owner.is_empty()).then(|| format!("; managed by {}", self.owner));
        let lines: Vec<&str> = self.data.iter().chain(&owner).map(String::as_str).collect();
        vec![
            self.name.clone(),
            self.r#type.clone(),
            self.ttl_s.to_string(),
            lines.join("\n"),
            self.version.to_string(),
        ]
    }
}

/// Runs a `photon dns record` subcommand.
pub(super) async fn run(command: Command, client: FlashDns, output: Output) -> Result<()> {
    match command {
        Command::Create(set) => write(&client, set, Precondition::Absent, 0, output).await,
        Command::Update { set, if_version } => {
            write(&client, set, Precondition::Present, if_version, output).await
        }
        Command::List { zone } => list(&client, &zone, output).await,
        Command::Show(target) => show(&client, &target, output).await,
        Command::Delete { target, if_version, comment, force } => {
            delete(&client, &target, if_version, comment, force).await
        }
    }
}

fn new_change(target: &RecordSetRef, precondition: Precondition, version: u64) -> v1::RecordSetChange {
    v1::RecordSetChange {
        name: owner_name(&target.name, &target.zone),
        r#type: target.r#type.to_ascii_uppercase(),
        precondition: precondition.into(),
        version,
        ..Default::default()
    }
}

async fn commit(
    client: &FlashDns,
    zone: &str,
    change: v1::RecordSetChange,
    comment: String,
    force: bool,
) -> Result<v1::ChangeRecordSetsResponse> {
    let error_context = format!("{} {} was not changed", qualify_in_zone(&change.name, zone), change.r#type);
    let is_deletion = change.data.is_empty();
    let may_hide = ["NS", "DNAME"].iter().any(|name| change.r#type.eq_ignore_ascii_case(name));
    let request = v1::ChangeRecordSetsRequest {
        zone: absolute(zone),
        changes: vec![change],
        comment,
        force,
        ..Default::default()
    };
    if is_deletion || may_hide {
        question::announce_dns_call(&client.announcer, "RecordSets/ChangeRecordSets", &request).await;
    }
    question::ask_deferred()?;
    let response = client.record_sets().change_record_sets(client.request(request)).await;
    Ok(response.context(error_context)?.into_inner())
}

async fn write(
    client: &FlashDns,
    set: RecordSetArgs,
    precondition: Precondition,
    if_version: u64,
    output: Output,
) -> Result<()> {
    let mut update = new_change(&set.target, precondition, if_version);
    update.data = set.data;
    update.ttl_s = set.ttl_s.unwrap_or_default();
    update.exact_ttl_s = set.ttl_s;
    update.keep_ttl = set.ttl_s.is_none();
    let response = commit(client, &set.target.zone, update, set.comment, false).await?;
    display::print_notes(&response.notes);
    Ok(output.rows(&response.record_sets.into_iter().map(RecordSetRow::from).collect::<Vec<_>>())?)
}

async fn delete(
    client: &FlashDns,
    target: &RecordSetRef,
    if_version: u64,
    comment: String,
    force: bool,
) -> Result<()> {
    let deletion = new_change(target, Precondition::Present, if_version);
    let message = format!("deleted {} {}", qualify_in_zone(&deletion.name, &target.zone), deletion.r#type);
    commit(client, &target.zone, deletion, comment, force).await?;
    Ok(report(&message)?)
}

async fn show(client: &FlashDns, target: &RecordSetRef, output: Output) -> Result<()> {
    let request = v1::GetRecordSetRequest {
        zone: absolute(&target.zone),
        name: qualify_in_zone(&target.name, &target.zone),
        r#type: target.r#type.to_ascii_uppercase(),
    };
    let response = client.record_sets().get_record_set(client.request(request)).await;
    let record_set = response.context("could not get the record set")?.into_inner();
    Ok(output.row(&RecordSetRow::from(record_set))?)
}

async fn list(client: &FlashDns, zone: &str, output: Output) -> Result<()> {
    let mut sets = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = v1::ListRecordSetsRequest {
            zone: absolute(zone),
            page_size: PAGE_SIZE,
            page_token,
            name: String::new(),
        };
        let page = client.record_sets().list_record_sets(client.request(request)).await;
        let page = page.with_context(|| format!("could not list the records of {zone}"))?.into_inner();
        sets.extend(page.record_sets);
        if page.next_page_token.is_empty() {
            sets.sort_by_cached_key(display::sort_key);
            return Ok(output.rows(&sets.into_iter().map(RecordSetRow::from).collect::<Vec<_>>())?);
        }
        page_token = page.next_page_token;
    }
}
