//! `photon net flows`: flow logs of allowed and denied traffic.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use clap::Args;
use photon_runtime::output::{Row, remark};
use prismnet_proto::v1::{FlowRecord, ListFlowsRequest, ListFlowsResponse};
use serde::Serialize;
use tokio::time::sleep;

use super::{Session, check_response, names::Names, parse_duration, port};
use crate::{
    convention::json,
    dns::display::format_utc,
    selection::list::{ProjectRow, RowStream},
};

/// The polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `photon net flows`.
#[derive(Debug, Args)]
pub(super) struct Flows {
    /// Filter by port name or ID.
    port: Option<String>,
    /// How far back to look, e.g. 30s, 10m, 2h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10m")]
    since: Duration,
    /// Show only denied traffic.
    #[arg(long)]
    refused: bool,
    /// Stream new flows until interrupted.
    #[arg(long)]
    follow: bool,
}

/// A flow record, with the API's field names.
#[derive(Debug, Serialize)]
struct FlowRow {
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    unix_ms: i64,
    event: &'static str,
    flow_id: String,
    began_unix_ms: i64,
    project_id: String,
    network_id: String,
    port_id: String,
    /// The port's display name, for the table only.
    #[serde(skip)]
    port: String,
    is_sent: bool,
    protocol: Option<u32>,
    local_address: String,
    local_port: u32,
    remote_address: String,
    remote_port: u32,
    rule_id: String,
    reason: String,
    sent_packets: u64,
    sent_bytes: u64,
    received_packets: u64,
    received_bytes: u64,
}

impl FlowRow {
    fn new(record: FlowRecord, ports: &Names) -> Self {
        Self {
            event: record.event().as_str_name().trim_start_matches("FLOW_EVENT_"),
            port: ports.name_or_id(&record.port_id),
            machine: record.machine,
            unix_ms: record.unix_ms,
            flow_id: record.flow_id,
            began_unix_ms: record.began_unix_ms,
            project_id: record.project_id,
            network_id: record.network_id,
            port_id: record.port_id,
            is_sent: record.is_sent,
            protocol: record.protocol,
            local_address: record.local_address,
            local_port: record.local_port,
            remote_address: record.remote_address,
            remote_port: record.remote_port,
            rule_id: record.rule_id,
            reason: record.reason,
            sent_packets: record.sent_packets,
            sent_bytes: record.sent_bytes,
            received_packets: record.received_packets,
            received_bytes: record.received_bytes,
        }
    }

    /// Formats the protocol, direction and remote address, e.g. `tcp:443 from 10.0.0.6`.
    fn summary(&self) -> String {
        let Some(protocol) = self.protocol else { return "several".to_owned() };
        let service = if self.is_sent { self.remote_port } else { self.local_port };
        let traffic = match protocol {
            6 => format!("tcp:{service}"),
            17 => format!("udp:{service}"),
            1 => "icmp".to_owned(),
            58 => "icmpv6".to_owned(),
            other => other.to_string(),
        };
        let direction = if self.is_sent { "to" } else { "from" };
        format!("{traffic} {direction} {}", self.remote_address)
    }

    fn state(&self) -> String {
        if self.reason.is_empty() { self.event.to_lowercase() } else { self.reason.clone() }
    }
}

impl ProjectRow for FlowRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for FlowRow {
    const COLUMNS: &'static [&'static str] =
        &["BEGAN (UTC)", "PORT", "ADDRESS", "FLOW", "STATE", "PACKETS", "BYTES", "RULE"];

    fn cells(&self) -> Vec<String> {
        vec![
            format_utc(self.began_unix_ms),
            self.port.clone(),
            self.local_address.clone(),
            self.summary(),
            self.state(),
            (self.sent_packets + self.received_packets).to_string(),
            (self.sent_bytes + self.received_bytes).to_string(),
            self.rule_id.clone(),
        ]
    }
}

/// The gaps in the flow log that were already reported, so that `--follow` does not repeat its warnings.
#[derive(Default)]
struct ReportedGaps {
    lost_records: u64,
    unanswered: Vec<String>,
}

impl ReportedGaps {
    /// Returns a warning for each new gap. `lost_records` is the total since the nodes started.
    fn new_warnings(&mut self, lost_records: u64, unanswered: Vec<String>) -> Vec<String> {
        let mut warnings = Vec::new();
        if lost_records > self.lost_records {
            warnings
                .push(format!("{lost_records} flow records were dropped because too many arrived at once"));
        }
        for node in unanswered.iter().filter(|node| !self.unanswered.contains(node)) {
            warnings.push(format!("node {node} did not return its flows"));
        }
        *self = Self { lost_records, unanswered };
        warnings
    }
}

/// Keeps the latest record of each flow, sorted by start time.
fn latest_per_flow(records: Vec<FlowRecord>) -> Vec<FlowRecord> {
    let mut flows = BTreeMap::new();
    for record in records {
        let endpoints =
            (record.local_port, record.remote_address.clone(), record.remote_port, record.protocol);
        let flow = (record.port_id.clone(), record.flow_id.clone(), record.reason.clone());
        flows.insert((record.machine.clone(), flow, endpoints), record);
    }
    let mut flows: Vec<FlowRecord> = flows.into_values().collect();
    flows.sort_by_key(|record| record.began_unix_ms);
    flows
}

/// Prints flows and, with `--follow`, keeps polling for new ones.
pub(super) async fn run(args: Flows, session: &Session) -> Result<()> {
    let Flows { port, since, refused, follow } = args;
    let ports = port::names(session).await?;
    let mut request = ListFlowsRequest {
        project: session.project(),
        port: port.unwrap_or_default(),
        since_unix_ms: unix_ms_ago(since),
        refused,
        ..ListFlowsRequest::default()
    };
    let mut records = Vec::new();
    let mut stream = RowStream::default();
    let mut gaps = ReportedGaps::default();
    loop {
        let ListFlowsResponse { records: page, positions, has_more, lost_records, unanswered } =
            fetch_flows(&request, session).await?;
        request.positions = positions;
        if follow {
            for record in page {
                stream.print(&FlowRow::new(record, &ports), &session.client, session.output).await?;
            }
        } else {
            records.extend(page);
        }
        if has_more {
            continue;
        }
        let warnings = gaps.new_warnings(lost_records, unanswered);
        let print_warnings = || warnings.iter().for_each(|warning| remark(warning));
        if follow {
            print_warnings();
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let rows: Vec<_> =
            latest_per_flow(records).into_iter().map(|record| FlowRow::new(record, &ports)).collect();
        session.print_list(&rows).await?;
        print_warnings();
        return Ok(());
    }
}

async fn fetch_flows(request: &ListFlowsRequest, session: &Session) -> Result<ListFlowsResponse> {
    let response = session.client.explanations().list_flows(session.request(request.clone())).await;
    check_response(response, || "the flows cannot be listed".to_owned())
}

/// Returns the Unix time in milliseconds that lies `since` before now.
fn unix_ms_ago(since: Duration) -> i64 {
    let now = Duration::from_millis(photon_records::unix_ms());
    i64::try_from(now.saturating_sub(since).as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::FlowEvent;

    use super::*;

    fn record(event: FlowEvent, flow: &str, began_unix_ms: i64) -> FlowRecord {
        FlowRecord {
            event: event.into(),
            flow_id: flow.to_owned(),
            began_unix_ms,
            port_id: "web".to_owned(),
            protocol: Some(6),
            remote_address: "10.0.0.6".to_owned(),
            local_port: 443,
            remote_port: 40_000,
            ..FlowRecord::default()
        }
    }

    #[test]
    fn only_latest_record_of_each_flow_is_shown() {
        let records = vec![
            record(FlowEvent::Began, "b", 7),
            record(FlowEvent::Began, "a", 5),
            record(FlowEvent::Ended, "b", 8),
        ];
        let rows: Vec<_> = latest_per_flow(records)
            .into_iter()
            .map(|record| FlowRow::new(record, &Names::default()))
            .collect();
        let states: Vec<_> = rows.iter().map(|row| (row.flow_id.as_str(), row.state())).collect();
        assert_eq!(states, [("a", "began".to_owned()), ("b", "ended".to_owned())]);
        assert_eq!(rows[0].summary(), "tcp:443 from 10.0.0.6");
    }

    #[test]
    fn each_gap_is_reported_once() {
        let mut gaps = ReportedGaps::default();
        let unanswered = || vec!["n2".to_owned()];
        assert_eq!(gaps.new_warnings(0, unanswered()), ["node n2 did not return its flows"]);
        assert_eq!(
            gaps.new_warnings(3, unanswered()),
            ["3 flow records were dropped because too many arrived at once"]
        );
        assert!(gaps.new_warnings(3, unanswered()).is_empty());
    }
}
