//! `photon node list`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use futures::future::join_all;
use photon_client::{
    operations::nodes::{absent_numbers, is_listening, read_absences, to_proto},
    reporter::Reporter,
    vm::Compute,
};
use photon_cluster::{
    API_PORT,
    cloud::{Empty, Node, node_operations_client::NodeOperationsClient, nodes_client::NodesClient},
};
use serde::Serialize;

use crate::{
    connect::{PlasmaVmc, failover::is_forwarded, nodes, request},
    context::Context,
    login::is_login,
    output::{Output, Row},
    route::Route,
    user::Voter,
};

#[derive(Debug, Serialize)]
struct NodeRow {
    number: u64,
    name: String,
    address: String,
    voter: bool,
    may_vote: bool,
    joined_unix_ms: u64,
    status: &'static str,
    /// Whether maintenance is recorded. Unlike the status, this is also set while the node is down.
    in_maintenance: bool,
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &["NUMBER", "NAME", "ADDRESS", "DATABASE", "STATUS"];

    fn cells(&self) -> Vec<String> {
        let database_role = match (self.voter, self.may_vote) {
            (true, _) => "yes",
            (false, true) => "standby",
            (false, false) => "no",
        };
        let note = if self.in_maintenance && self.status == "down" { " (maintenance)" } else { "" };
        vec![
            self.number.to_string(),
            self.name.clone(),
            self.address.clone(),
            database_role.to_owned(),
            format!("{}{note}", self.status),
        ]
    }
}

pub(super) async fn run(context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let route = if is_login(context) && context.flaredb_endpoints.is_empty() {
        // The API lists the nodes for any token.
        Route::Api(Voter::connect(context.clone(), timeout_s)?)
    } else {
        Route::select(context.clone(), timeout_s).await?
    };
    let nodes = list_nodes(&route).await?;
    let are_up = probe_nodes(context, &nodes, timeout_s).await;
    // Only operators may read these two.
    let absent = absent_node_numbers(&route).await.unwrap_or_default();
    let cordoned = cordoned_node_names(context, timeout_s).await.unwrap_or_default();
    let row = |(Node { number, name, address, voter, may_vote, joined_unix_ms, .. }, is_up)| {
        let in_maintenance = absent.contains(&number);
        let status = match is_up {
            Some(true) if in_maintenance || cordoned.contains(&name) => "maintenance",
            Some(true) => "up",
            Some(false) => "down",
            None => "unknown",
        };
        NodeRow { number, name, address, voter, may_vote, joined_unix_ms, status, in_maintenance }
    };
    let rows: Vec<_> = nodes.into_iter().zip(are_up).map(row).collect();
    Ok(output.rows(&rows)?)
}

/// Returns whether each node is up. Through NAT, only a voter can find that out, and only for an operator.
async fn probe_nodes(context: &Context, nodes: &[Node], timeout_s: u64) -> Vec<Option<bool>> {
    if !is_forwarded(context) {
        let probes = nodes
            .iter()
            .map(|node| async move { Some(is_listening(node.address.parse().ok()?, API_PORT).await) });
        return join_all(probes).await;
    }
    let responding = responding_node_names(context, timeout_s).await.ok();
    nodes.iter().map(|node| Some(responding.as_ref()?.contains(&node.name))).collect()
}

async fn responding_node_names(context: &Context, timeout_s: u64) -> Result<BTreeSet<String>> {
    let request = request(Empty {}, Duration::from_secs(timeout_s));
    let diagnosis = nodes::client_for_voter(context, "")?.diagnose(request).await?.into_inner();
    let responding = diagnosis.processes.into_iter().filter(|process| process.health != "no_answer");
    Ok(responding.map(|process| process.node).collect())
}

pub(crate) async fn absent_node_numbers(route: &Route) -> Result<Vec<u64>> {
    match route {
        Route::Api(voter) => {
            let mut client = NodeOperationsClient::new(voter.channel.clone());
            Ok(client.list_absent_nodes(voter.request(Empty {})).await?.into_inner().numbers)
        }
        Route::Direct(access) => match access.open().await? {
            Some(editor) => Ok(absent_numbers(&editor.machines().await?, &read_absences(access).await?)),
            None => Ok(Vec::new()),
        },
    }
}

pub(crate) async fn list_nodes(route: &Route) -> Result<Vec<Node>> {
    match route {
        Route::Api(voter) => {
            let mut client = NodesClient::new(voter.channel.clone());
            Ok(client.list_nodes(voter.request(Empty {})).await?.into_inner().nodes)
        }
        Route::Direct(access) => match access.open().await? {
            Some(editor) => Ok(editor.machines().await?.iter().map(to_proto).collect()),
            None => Ok(Vec::new()),
        },
    }
}

async fn cordoned_node_names(context: &Context, timeout_s: u64) -> Result<BTreeSet<String>> {
    let client = PlasmaVmc::from_context(context, timeout_s)?;
    let nodes = Compute { client: &client, project: "", reporter: &Reporter::Terminal }.nodes().await?;
    Ok(nodes.into_iter().filter(|node| node.is_cordoned).map(|node| node.name).collect())
}
