//! `photon lb logs`: the access log of a load balancer.

use std::{
    collections::HashSet,
    io::{self, Write as _},
    time::Duration,
};

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1::{AccessLogEntry, GetAccessLogRequest, traffic_client::TrafficClient};
use photon_runtime::output::{Output, Row, remark};
use serde::Serialize;
use tokio::time::sleep;

use super::{Session, check_response, member_stats::format_as_ms};
use crate::terminal::Filter;

const ENTRIES_MAX: u16 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct Logs {
    /// Load balancer name or ID.
    balancer: String,
    /// Number of recent entries to show, at most 1000.
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=i64::from(ENTRIES_MAX)))]
    lines: u16,
    /// Keep printing new entries, up to 1000 per second.
    #[arg(long, short)]
    follow: bool,
}

#[derive(Debug, PartialEq, Eq, Hash, Serialize)]
struct EntryRow {
    time: String,
    node: String,
    listener_id: String,
    client: String,
    method: String,
    host: String,
    path: String,
    referer: String,
    user_agent: String,
    status: u32,
    member: String,
    bytes_in: u64,
    bytes_out: u64,
    duration_us: u64,
    error: String,
}

impl From<AccessLogEntry> for EntryRow {
    fn from(entry: AccessLogEntry) -> Self {
        Self {
            time: entry.time,
            node: entry.node,
            listener_id: entry.listener_id,
            client: entry.client,
            method: entry.method,
            host: entry.host,
            path: entry.path,
            referer: entry.referer,
            user_agent: entry.user_agent,
            status: entry.status,
            member: entry.member,
            bytes_in: entry.bytes_in,
            bytes_out: entry.bytes_out,
            duration_us: entry.duration_us,
            error: entry.error,
        }
    }
}

impl Row for EntryRow {
    const COLUMNS: &'static [&'static str] =
        &["TIME", "CLIENT", "STATUS", "DURATION", "BYTES OUT", "MEMBER", "ERROR", "REQUEST"];

    fn cells(&self) -> Vec<String> {
        let status = if self.status == 0 { String::new() } else { self.status.to_string() };
        let request = format!("{} {}{}", self.method, self.host, self.path);
        [
            &self.time,
            &self.client,
            &status,
            &format_as_ms(self.duration_us),
            &self.bytes_out.to_string(),
            &self.member,
            &self.error,
            &request,
        ]
        .map(|cell| if cell.trim().is_empty() { "-" } else { cell }.to_owned())
        .into()
    }
}

pub(super) async fn run(Logs { balancer, lines, follow }: Logs, session: &Session) -> Result<()> {
    let mut printed_warnings = HashSet::new();
    let mut fetch = async |limit: u16| -> Result<Vec<EntryRow>> {
        let request = GetAccessLogRequest {
            project: session.project(),
            load_balancer: balancer.clone(),
            limit: limit.into(),
        };
        let log =
            TrafficClient::new(session.client.channel.clone()).get_access_log(session.request(request)).await;
        let log = check_response(log, || format!("could not read the access log of {balancer}"))?;
        log.warnings
            .into_iter()
            .filter(|warning| printed_warnings.insert(warning.clone()))
            .for_each(|warning| remark(&warning));
        Ok(log.entries.into_iter().map(EntryRow::from).collect())
    };
    if !follow {
        return Ok(session.output.rows(&fetch(lines).await?)?);
    }
    // Nodes flush at different times, so new entries are not always the newest.
    let mut seen = HashSet::new();
    let mut count = lines;
    loop {
        let rows = fetch(ENTRIES_MAX).await?;
        let new: Vec<_> = rows.iter().filter(|row| !seen.contains(*row)).collect();
        if !seen.is_empty() && new.len() == usize::from(ENTRIES_MAX) {
            remark("some entries were skipped; the log files on the nodes have them");
        }
        for row in &new[new.len().saturating_sub(count.into())..] {
            let line = if session.output == Output::Json {
                serde_json::to_string(row)?
            } else {
                row.cells().join("  ")
            };
            let line = Filter::for_stdout().apply(format!("{line}\n").as_bytes());
            match io::stdout().write_all(&line) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                result => result?,
            }
        }
        seen = rows.into_iter().collect();
        count = ENTRIES_MAX;
        sleep(POLL_INTERVAL).await;
    }
}
