//! `photon node check`: says what happens without some nodes.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use photon_client::{
    interruptions::{self, Interruption, UNKNOWN},
    reporter::Reporter,
};
use photon_cluster::{
    cloud::{CheckNodesRequest, Impact, NodeCheck, node_checks_client::NodeChecksClient},
    node_loss::{describe, is_unknown, works},
};
use photon_runtime::operator::with_progress;
use serde::Serialize;
use tokio::time::timeout;

use crate::{
    connect::{failover, if_supported},
    context::Context,
    output::{Output, Row, line, remark},
    user::Voter,
};

/// How long a voter may need while nodes or services do not answer.
const CHECK_TIME_S: u64 = 30;
const SHUTDOWN_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const PREVIEW_LINES_MAX: usize = 20;

#[derive(Serialize)]
struct ImpactRow(Impact);

impl Row for ImpactRow {
    const COLUMNS: &'static [&'static str] = &["KIND", "OUTCOME", "PROJECT", "NAME", "WHY"];

    fn cells(&self) -> Vec<String> {
        let Impact { kind, outcome, project, name, reason, .. } = self.0.clone();
        vec![kind, outcome.replace('_', " "), project, name, reason]
    }
}

/// Fails if anything would be unavailable or lost, or is unknown.
pub(super) async fn run(context: Context, nodes: &[String], output: Output, timeout_s: u64) -> Result<()> {
    let nodes = nodes.iter().map(|node| node.trim().to_owned()).collect();
    let check = fetch(context, CheckNodesRequest { nodes, is_removal: false }, timeout_s).await?;
    match output {
        Output::Json => line(&serde_json::to_string_pretty(&check)?)?,
        Output::Table => output.rows(&rows(&check))?,
    }
    if !check.absent_nodes.is_empty() {
        remark(&format!(
            "Also counted as off, being down or in maintenance: {}",
            check.absent_nodes.join(", ")
        ));
    }
    let total: usize = check.kinds.iter().map(|kind| kind.count as usize).sum();
    if total > check.impacts.len() {
        remark(&format!("Only the worst {} of {total} resources are listed.", check.impacts.len()));
    }
    let names = check.nodes.join(" and ");
    ensure!(check.is_safe, "without {names}, some resources are unavailable, lost or unknown");
    remark(&format!("Everything works without {names}."));
    Ok(())
}

/// Prints what a removal would break. A failure does not prevent the removal.
pub(super) async fn preview_removal(context: Context, node: &str, timeout_s: u64) {
    let request = CheckNodesRequest { nodes: vec![node.to_owned()], is_removal: true };
    let impacts = match fetch(context, request, timeout_s).await {
        Ok(check) => check.impacts,
        Err(error) => return remark(&format!("warning: {error}")),
    };
    let mut broken = impacts.iter().filter(|impact| !works(impact));
    for impact in broken.by_ref().take(PREVIEW_LINES_MAX) {
        remark(&format!("warning: {}", describe(impact)));
    }
    if broken.next().is_some() {
        remark(&format!("More are affected; see: photon node check {node}"));
    }
}

/// Lists what depends on the node with this key. The shutdown of a cloud's only node stops everything, as intended.
pub(crate) async fn announce_shutdown(context: Context, key: &str) -> Result<()> {
    let nodes = failover::roster(&context);
    let node = nodes.iter().find(|node| node.keys.iter().any(|known| known == key));
    let Some(node) = node.filter(|_| nodes.len() > 1) else { return Ok(()) };
    let request = CheckNodesRequest { nodes: vec![node.name.clone()], is_removal: false };
    let found = match timeout(SHUTDOWN_CHECK_TIMEOUT, fetch(context, request, 0)).await {
        Ok(Ok(check)) => check.impacts.iter().filter_map(|impact| interruption(impact, &check)).collect(),
        _ => vec![Interruption::new(UNKNOWN, "", "the control plane does not answer")],
    };
    interruptions::report(&found, "", &Reporter::Terminal);
    Ok(())
}

/// Leaves out a node's own instances with their volumes and addresses, whose stop is the command's purpose.
fn interruption(impact: &Impact, check: &NodeCheck) -> Option<Interruption> {
    let is_its_address = |other: &Impact| other.kind == "addresses" && other.reason == impact.reason;
    let mut reason = impact.reason.clone();
    let kind = match impact.kind.as_str() {
        "sites" if works(impact) && check.impacts.iter().any(is_its_address) => {
            reason.push_str(", which ends its open connections at this node");
            "site"
        }
        _ if works(impact) => return None,
        _ if is_unknown(impact) => UNKNOWN,
        "sites" => "site",
        "zones" => "zone",
        "quorum" => "store",
        "objects" => "objects",
        _ => return None,
    };
    Some(Interruption::new(kind, &impact.name, reason).in_project("", impact.project.clone()))
}

pub(super) async fn fetch(context: Context, request: CheckNodesRequest, timeout_s: u64) -> Result<NodeCheck> {
    let voter = Voter::connect(context, timeout_s + CHECK_TIME_S)?;
    let mut client =
        NodeChecksClient::new(voter.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let waiting = || "not all services have answered yet".to_owned();
    let response = with_progress(client.check_nodes(voter.request(request)), waiting).await;
    let check = if_supported(response).context("the nodes cannot be checked")?;
    check.context("the answer is unknown, because the voter runs an older version")
}

/// Returns a row for each affected resource, and one for each kind that has none.
fn rows(check: &NodeCheck) -> Vec<ImpactRow> {
    let mut rows = Vec::new();
    for summary in &check.kinds {
        let mut impacts: Vec<_> =
            check.impacts.iter().filter(|impact| impact.kind == summary.kind).cloned().collect();
        if impacts.is_empty() {
            impacts.push(Impact {
                kind: summary.kind.clone(),
                outcome: summary.outcome.clone(),
                ..Impact::default()
            });
        }
        rows.extend(impacts.into_iter().map(ImpactRow));
    }
    rows
}
