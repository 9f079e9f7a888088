//! `photon node list`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use futures::future::join_all;
use photon_cluster::cloud::{Empty, Node};
use photon_projects::Machine;
use photon_up::layout::JoinService;
use serde::Serialize;

use super::{absences, maintenance, voters::is_listening};
use crate::{
    connect::{failover::is_forwarded, nodes, request},
    context::Context,
    login::is_login,
    output::{Output, Row},
    project, vm,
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
    let nodes = list_nodes(context, timeout_s).await?;
    let are_up = probe_nodes(context, &nodes, timeout_s).await;
    // Only operators may read these two.
    let absent = absent_node_numbers(context, timeout_s).await.unwrap_or_default();
    let cordoned = cordoned_node_names(context, timeout_s).await.unwrap_or_default();
    let row = |(Machine { number, name, address, voter, may_vote, joined_unix_ms, .. }, is_up)| {
        let in_maintenance = absent.contains(&number);
        let status = match is_up {
            Some(true) if in_maintenance || cordoned.contains(&name) => "maintenance",
            Some(true) => "up",
            Some(false) => "down",
            None => "unknown",
        };
        NodeRow {
            number,
            name,
            address: address.to_string(),
            voter,
            may_vote,
            joined_unix_ms,
            status,
            in_maintenance,
        }
    };
    let rows: Vec<_> = nodes.into_iter().zip(are_up).map(row).collect();
    Ok(output.rows(&rows)?)
}

/// Returns whether each node is up. Through NAT, only a voter can find that out, and only for an operator.
async fn probe_nodes(context: &Context, nodes: &[Machine], timeout_s: u64) -> Vec<Option<bool>> {
    if !is_forwarded(context) {
        let probes = nodes.iter().map(|node| is_listening(node, JoinService::USUAL.port));
        return join_all(probes).await.into_iter().map(Some).collect();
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

async fn absent_node_numbers(context: &Context, timeout_s: u64) -> Result<BTreeSet<u64>> {
    let Some(editor) = project::open(context, timeout_s).await? else { return Ok(BTreeSet::new()) };
    let absences = absences::read(context, timeout_s).await?;
    let absent = editor.machines().await?.into_iter().filter(|node| absences.of(node).is_some());
    Ok(absent.map(|node| node.number).collect())
}

async fn list_nodes(context: &Context, timeout_s: u64) -> Result<Vec<Machine>> {
    if is_login(context) {
        let response = nodes::client_for_voter(context, "")?
            .list_nodes(request(Empty {}, Duration::from_secs(timeout_s)))
            .await?;
        let from_proto = |Node { number, name, address, voter, may_vote, joined_unix_ms }| {
            Ok(Machine {
                number,
                name,
                address: address.parse()?,
                voter,
                may_vote,
                keys: [].into(),
                joined_unix_ms,
            })
        };
        return response.into_inner().nodes.into_iter().map(from_proto).collect();
    }
    let Some(editor) = project::open(context, timeout_s).await? else { return Ok(Vec::new()) };
    Ok(editor.machines().await?)
}

async fn cordoned_node_names(context: &Context, timeout_s: u64) -> Result<BTreeSet<String>> {
    let nodes = vm::node::list_nodes(&maintenance::session(context, timeout_s)?).await?;
    Ok(nodes.into_iter().filter(|node| node.is_cordoned).map(|node| node.name).collect())
}
