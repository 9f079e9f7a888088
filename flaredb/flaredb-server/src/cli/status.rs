//! `flaredb status`: shows the status that each node reports.

use std::collections::{BTreeMap, BTreeSet};

use flaredb_client::Error;
use flaredb_proto::v1::{RegionStatus, StatusResponse};
use futures::future::join_all;
use photon_runtime::operator::with_progress;
use serde::Serialize;

use super::{
    Options,
    failure::{Failure, Misuse},
    output::{self, Row},
};

/// The state of a node that is ready.
const OK: &str = "ok";

/// One node's view of one region, or the error if it did not respond.
#[derive(Serialize)]
struct NodeRow {
    endpoint: String,
    id: Option<u64>,
    version: Option<String>,
    region: Option<u64>,
    role: String,
    term: u64,
    leader: u64,
    last_log_index: u64,
    committed_index: u64,
    applied_index: u64,
    flushed_index: u64,
    purged_index: u64,
    /// The log index of this replica's last consistency audit.
    audited_index: u64,
    disk_free_bytes: u64,
    /// "ok", "quarantined", or the names of the failing readiness conditions.
    state: String,
    /// The reason for each failing condition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    problems: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &[
        "ID",
        "ENDPOINT",
        "ROLE",
        "TERM",
        "LEADER",
        "LAST",
        "COMMITTED",
        "APPLIED",
        "FLUSHED",
        "PURGED",
        "STATE",
    ];

    fn cells(&self) -> Vec<String> {
        let id = self.id.map_or_else(|| "?".to_owned(), |id| id.to_string());
        let mut cells = vec![id, self.endpoint.clone(), self.role.clone()];
        let counts = [
            self.term,
            self.leader,
            self.last_log_index,
            self.committed_index,
            self.applied_index,
            self.flushed_index,
            self.purged_index,
        ];
        let is_unreachable = self.error.is_some();
        cells.extend(counts.map(|count| if is_unreachable { "-".to_owned() } else { count.to_string() }));
        cells.push(self.state.clone());
        cells
    }
}

impl NodeRow {
    fn unreachable(endpoint: String, error: &dyn std::fmt::Display) -> Self {
        Self {
            endpoint,
            id: None,
            version: None,
            region: None,
            role: "unreachable".to_owned(),
            term: 0,
            leader: 0,
            last_log_index: 0,
            committed_index: 0,
            applied_index: 0,
            flushed_index: 0,
            purged_index: 0,
            audited_index: 0,
            disk_free_bytes: 0,
            state: "-".to_owned(),
            problems: BTreeMap::new(),
            error: Some(error.to_string()),
        }
    }

    fn from_status(status: &StatusResponse, region: &RegionStatus) -> Self {
        Self {
            endpoint: status.endpoint.clone(),
            id: Some(status.node_id),
            version: Some(status.version.clone()),
            region: Some(region.region_id),
            role: region.role.clone(),
            term: region.term,
            leader: region.leader_id,
            last_log_index: region.last_log_index,
            committed_index: region.committed_index,
            applied_index: region.applied_index,
            flushed_index: region.flushed_index,
            purged_index: region.purged_index,
            audited_index: region.audited_index,
            disk_free_bytes: status.disk_free_bytes,
            state: state(status),
            problems: problems(status),
            error: None,
        }
    }
}

/// Maps each failing readiness condition to its reason.
fn problems(status: &StatusResponse) -> BTreeMap<String, String> {
    let failing = status.conditions.iter().filter(|condition| !condition.ok);
    failing.map(|condition| (condition.name.clone(), condition.reason.clone())).collect()
}

fn state(status: &StatusResponse) -> String {
    let failing: Vec<String> = problems(status).into_keys().collect();
    match (status.quarantined.is_empty(), failing.is_empty()) {
        (false, _) => "quarantined".to_owned(),
        (true, true) => OK.to_owned(),
        (true, false) => format!("not ready: {}", failing.join(", ")),
    }
}

/// Prints the status of every node, then fails if any is unreachable or not ready.
pub(crate) async fn status(options: &Options) -> anyhow::Result<()> {
    let responses = fetch_all(options).await?;
    let rows: Vec<NodeRow> =
        responses.into_iter().flat_map(|(endpoint, response)| rows(endpoint, response)).collect();
    for row in &rows {
        if let Some(error) = &row.error {
            output::remark(&format!("{}: {error}", row.endpoint));
        }
        for (condition, reason) in &row.problems {
            output::remark(&format!("{}: {condition}: {reason}", row.endpoint));
        }
    }
    options.output.rows(&rows)?;
    match rows.iter().filter(|row| row.state != OK).count() {
        0 => Ok(()),
        unready => Err(Failure::Unready { unready, nodes: rows.len() }.into()),
    }
}

/// Queries each node directly: the configured endpoints, and the members that they report. Fails if no node
/// responds.
pub(crate) async fn fetch_all(options: &Options) -> anyhow::Result<NodeStatuses> {
    let mut responses = NodeStatuses::new();
    let seed_endpoints = options.connect.endpoints()?;
    let mut pending: BTreeSet<String> = seed_endpoints.iter().cloned().collect();
    while !pending.is_empty() {
        let requests = pending.into_iter().map(async |endpoint| {
            let response = fetch_status(options, &endpoint).await;
            (endpoint, response)
        });
        let progress = || "not all nodes have answered yet".to_owned();
        responses.extend(with_progress(join_all(requests), progress).await);
        let regions = responses.values().flatten().flat_map(|status| &status.regions);
        let member_endpoints =
            regions.flat_map(|region| &region.members).map(|member| member.endpoint.clone());
        pending = member_endpoints.filter(|endpoint| !responses.contains_key(endpoint)).collect();
    }
    match responses.values().all(Result::is_err) {
        true => Err(all_failed_error(responses, &seed_endpoints)),
        false => Ok(responses),
    }
}

/// Each node's status or error, by endpoint.
pub(crate) type NodeStatuses = BTreeMap<String, anyhow::Result<StatusResponse>>;

/// Builds the error for when no node responded: prints all errors but the last, and returns that one.
fn all_failed_error(responses: NodeStatuses, seed_endpoints: &[String]) -> anyhow::Error {
    let mut errors =
        responses.into_iter().filter_map(|(endpoint, response)| Some((endpoint, response.err()?)));
    let (mut last_endpoint, mut last_error) =
        errors.next().unwrap_or_else(|| (String::new(), Misuse("no endpoint is given".to_owned()).into()));
    for (endpoint, error) in errors {
        output::remark(&format!("{last_endpoint}: {last_error:#}"));
        last_endpoint = endpoint;
        last_error = error;
    }
    match last_error.downcast_ref() {
        // The options are invalid, so no request was sent.
        Some(Error::Invalid { .. }) => last_error,
        _ => last_error.context(format!("none of {} answered", seed_endpoints.join(", "))),
    }
}

async fn fetch_status(options: &Options, endpoint: &str) -> anyhow::Result<StatusResponse> {
    let client = options.connect.client_for(vec![endpoint.to_owned()]).await?;
    Ok(client.cluster().status().await?)
}

fn rows(endpoint: String, response: anyhow::Result<StatusResponse>) -> Vec<NodeRow> {
    match response {
        Ok(status) => status.regions.iter().map(|region| NodeRow::from_status(&status, region)).collect(),
        Err(error) => vec![NodeRow::unreachable(endpoint, &format!("{error:#}"))],
    }
}
