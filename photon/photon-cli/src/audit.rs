//! `photon audit`: lists and exports the log of changes and refused changes.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use photon_cluster::cloud::{AuditEntry, ListAuditEntriesRequest, audit_client::AuditClient};
use serde::Serialize;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    connect::{AuthChannel, nodes, request},
    context,
    convention::json,
    output::{Output, Row, remark},
    selection,
    terminal::Filter,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon audit
  photon audit web --action delete
  photon audit --user ada --outcome denied --since 24h
  photon audit --project shop --since 2026-01-01 --csv > shop.csv";
const PAGE_SIZE: u32 = 2_000;
const LIMIT_DEFAULT: u32 = 50;

/// Arguments of `photon audit`.
#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// Words that an entry must contain, such as a resource's name or an address.
    words: Vec<String>,
    /// Name or ID of a user, or name of a token.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The service that handled the call, such as plasmavmc.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// A part of the action, such as `delete`.
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// The outcome of the call.
    #[arg(long, ignore_case = true, value_parser = ["ok", "denied", "refused", "failed", "unknown"])]
    outcome: Option<String>,
    /// The earliest time: an age such as 30m, 24h or 7d, a date in UTC, or an RFC 3339 time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// The end of the period, in the same forms.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// How many entries to show. Default: 50.
    #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Show all matching entries.
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Print all matching entries as CSV.
    #[arg(long, conflicts_with = "limit")]
    csv: bool,
}

#[derive(Debug, Serialize)]
struct EntryRow {
    id: String,
    time: String,
    user: String,
    user_id: String,
    is_operator: bool,
    address: String,
    #[serde(flatten, serialize_with = "json::project_name")]
    project: String,
    project_id: String,
    service: String,
    api: String,
    action: String,
    resource: String,
    outcome: String,
    code: String,
    node: String,
}

impl From<AuditEntry> for EntryRow {
    fn from(entry: AuditEntry) -> Self {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(entry.time_unix_ms) * 1_000_000);
        Self {
            id: entry.id,
            time: time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default(),
            user: entry.user,
            user_id: entry.user_id,
            is_operator: entry.is_operator,
            address: entry.address,
            project: if entry.project_name.is_empty() {
                entry.project_id.clone()
            } else {
                entry.project_name
            },
            project_id: entry.project_id,
            service: entry.service,
            api: entry.api,
            action: entry.action,
            resource: entry.resource,
            outcome: entry.outcome,
            code: entry.code,
            node: entry.node,
        }
    }
}

impl Row for EntryRow {
    const COLUMNS: &'static [&'static str] =
        &["TIME", "USER", "ADDRESS", "PROJECT", "SERVICE", "ACTION", "OUTCOME", "RESOURCE"];

    fn cells(&self) -> Vec<String> {
        let time =
            self.time.split_once('.').map_or_else(|| self.time.clone(), |(seconds, _)| format!("{seconds}Z"));
        let outcome = match (self.outcome.as_str(), self.code.as_str()) {
            ("ok", _) | (_, "") => self.outcome.clone(),
            (outcome, code) => format!("{outcome} ({code})"),
        };
        let cells = [
            &time,
            &self.user,
            &self.address,
            &self.project,
            &self.service,
            &self.action,
            &outcome,
            &self.resource,
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell.clone() }).into()
    }
}

pub(crate) async fn run(args: Audit, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let mut client = AuditClient::new(nodes::voter_channel(&context::load(context)?)?);
    let timeout = Duration::from_secs(timeout_s);
    let mut query = ListAuditEntriesRequest {
        project: selection::project().unwrap_or_default(),
        user: args.user.unwrap_or_default(),
        service: args.service.unwrap_or_default(),
        action: args.action.unwrap_or_default(),
        outcome: args.outcome.unwrap_or_default(),
        search: args.words.join(" "),
        since_unix_ms: args.since.unwrap_or_default(),
        // The API takes 0 for no limit.
        until_unix_ms: args.until.map_or(0, |until| until.max(1)),
        page_size: 1,
        page_token: String::new(),
    };
    let limit = if args.all { u32::MAX } else { args.limit.unwrap_or(LIMIT_DEFAULT) };
    let mut remaining = if args.csv { 1 } else { limit };
    let mut rows = Vec::new();
    let (has_more, unreachable_nodes) = loop {
        query.page_size = remaining.min(PAGE_SIZE);
        let page = client.list_audit_entries(request(query.clone(), timeout)).await?.into_inner();
        remaining -= query.page_size;
        rows.extend(page.entries.into_iter().map(EntryRow::from));
        if page.next_page_token.is_empty() || remaining == 0 {
            break (!page.next_page_token.is_empty(), page.unreachable_nodes);
        }
        query.page_token = page.next_page_token;
    };
    if args.csv {
        export(&mut client, query, timeout).await?;
    } else {
        output.rows(&rows)?;
        if has_more {
            remark(&format!("These are the latest {}. For more, use --limit or --all.", rows.len()));
        }
    }
    if !unreachable_nodes.is_empty() {
        remark(&format!("warning: the latest entries of {} may be missing", unreachable_nodes.join(", ")));
    }
    Ok(())
}

async fn export(
    client: &mut AuditClient<AuthChannel>,
    mut query: ListAuditEntriesRequest,
    timeout: Duration,
) -> Result<()> {
    query.page_size = PAGE_SIZE;
    loop {
        let page = client.export_audit_entries(request(query.clone(), timeout)).await?.into_inner();
        Filter::for_stdout().print(page.csv.as_bytes())?;
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        query.page_token = page.next_page_token;
    }
}

/// Returns milliseconds since the Unix epoch.
pub(crate) fn parse_time(text: &str) -> Result<u64, &'static str> {
    parse_time_at(text, OffsetDateTime::now_utc())
        .ok_or("expected an age such as 30m, 24h or 7d, a date such as 2026-01-31, or 2026-01-31T09:00:00Z")
}

fn parse_time_at(text: &str, now: OffsetDateTime) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let unix_ms =
        |time: OffsetDateTime| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or_default();
    for (unit, unit_ms) in [('S', 1_000), ('M', 60_000), ('H', 3_600_000), ('D', 86_400_000)] {
        if let Some(count) = text.strip_suffix(unit) {
            return Some(unix_ms(now).saturating_sub(count.parse::<u64>().ok()?.saturating_mul(unit_ms)));
        }
    }
    let suffixes = ["", "Z", ":00Z", "T00:00:00Z"];
    suffixes
        .iter()
        .find_map(|suffix| OffsetDateTime::parse(&format!("{text}{suffix}"), &Rfc3339).ok())
        .map(unix_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ages_dates_and_times() {
        let parse = |text| parse_time_at(text, OffsetDateTime::from_unix_timestamp(7_200).unwrap());
        assert_eq!(parse("30m"), Some(5_400_000));
        assert_eq!(parse("7d"), Some(0));
        assert_eq!(parse("1970-01-02"), Some(86_400_000));
        assert_eq!(parse("1970-01-01t00:01"), Some(60_000));
        assert_eq!(parse("1970-01-01T02:00:00+01:00"), Some(3_600_000));
        assert_eq!([parse("yesterday"), parse("1.5h"), parse("")], [None; 3]);
    }
}
