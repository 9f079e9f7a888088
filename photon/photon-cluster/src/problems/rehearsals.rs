//! The calls around the nodes' rehearsals: running them afresh, and acting on what only several nodes can tell.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use futures::future::join_all;
use photon_checks::v1::StartFailure;
use photon_join_proto::cloud::{CheckPortsRequest, PortTarget, port_probes_client::PortProbesClient};
use photon_runtime::health::{REHEARSAL_WAIT, REHEARSE_METADATA};
use tonic::{Request, metadata::MetadataValue};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use super::{Prober, ProcessRow, ports, prober::checks_client};
use crate::API_PORT;

const CALL_MARGIN: Duration = Duration::from_secs(1);

/// Makes a health check, or a request for the problems, ask for rehearsals.
pub(super) fn requesting<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert(REHEARSE_METADATA, MetadataValue::from_static("1"));
    request
}

/// Makes all processes run their rehearsals now, unless they did so on request within ten seconds. The next
/// probe of a process has the results.
pub async fn run(prober: &Prober, processes: &[ProcessRow]) {
    let call = |channel| async move {
        HealthClient::new(channel).check(requesting(Request::new(HealthCheckRequest::default()))).await
    };
    let answering = processes.iter().filter(|row| row.has_answered());
    let calls: Vec<_> =
        answering.map(|row| prober.call_within(REHEARSAL_WAIT + CALL_MARGIN, &row.endpoint, call)).collect();
    // The next probe reports a process that fails to answer.
    join_all(calls).await;
}

/// Keeps new instances off the nodes that would not start again. Returns those nodes, which the next call takes
/// as `previous`.
pub async fn report_start_failures(
    prober: &Prober,
    processes: &[ProcessRow],
    previous: &BTreeSet<String>,
) -> BTreeSet<String> {
    let failing = processes.iter().filter(|row| row.start_failure().is_some());
    let nodes: BTreeSet<_> = failing.filter_map(|row| row.node.clone()).collect();
    let mut calls = Vec::new();
    for row in processes.iter().filter(|row| row.service() == "plasmavmc" && row.has_answered()) {
        let Some(node) = row.node.as_ref().filter(|node| nodes.contains(*node) || previous.contains(*node))
        else {
            continue;
        };
        let mut request = StartFailure::default();
        request.is_present = nodes.contains(node);
        let call = move |channel| async move { checks_client(channel).report_start_failure(request).await };
        calls.push(prober.call(&row.endpoint, call));
    }
    // A failure is repeated, and its end takes effect by a timeout too.
    join_all(calls).await;
    nodes
}

/// A running node that the evaluating one cannot reach.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cut {
    /// The evaluating node.
    pub node: String,
    /// The node that it cannot reach.
    pub peer: String,
}

/// Returns the silent nodes that another node can reach.
pub async fn find_cuts(prober: &Prober, processes: &[ProcessRow], own_node: &str) -> Vec<Cut> {
    let is_on = |row: &ProcessRow, node: &str| row.node.as_deref() == Some(node);
    let is_silent = |node: &str| !processes.iter().any(|row| is_on(row, node) && row.has_answered());
    let is_witness =
        |row: &&ProcessRow| row.service() == "photon-join" && row.is_ready() && !is_on(row, own_node);
    let Some(witness) = processes.iter().find(is_witness) else { return Vec::new() };
    let mut checks = Vec::new();
    for node in prober.roster.iter().filter(|node| node.name != own_node && is_silent(&node.name)) {
        let address = SocketAddr::new(node.address, API_PORT).to_string();
        let targets = vec![PortTarget { address, is_dns: false }];
        checks.push(async move {
            let request = CheckPortsRequest { targets: targets.clone() };
            let call = |channel| async move { PortProbesClient::new(channel).check_ports(request).await };
            let blocked = prober.call(&witness.endpoint, call).await.ok()?.into_inner().ports;
            // In this order, a node that is just starting does not count.
            let is_cut = blocked.is_empty() && !ports::is_reachable(&targets[0]).await;
            is_cut.then(|| Cut { node: own_node.to_owned(), peer: node.name.clone() })
        });
    }
    join_all(checks).await.into_iter().flatten().collect()
}
