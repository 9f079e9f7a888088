//! `photon node list`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use futures::future::join_all;
use photon_join::cloud::{Empty, Node};
use photon_projects::Machine;
use photon_up::layout::JoinService;
use serde::Serialize;

use super::{maintenance, voters::is_listening};
use crate::{
    connect::{nodes, request},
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
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &["NUMBER", "NAME", "ADDRESS", "DATABASE", "STATUS"];

    fn cells(&self) -> Vec<String> {
        let database_role = match (self.voter, self.may_vote) {
            (true, _) => "yes",
            (false, true) => "standby",
            (false, false) => "no",
        };
        vec![
            self.number.to_string(),
            self.name.clone(),
            self.address.clone(),
            database_role.to_owned(),
            self.status.to_owned(),
        ]
    }
}

pub(super) async fn run(context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let nodes = list_nodes(context, timeout_s).await?;
    let are_up = join_all(nodes.iter().map(|node| is_listening(node, JoinService::USUAL.port))).await;
    let cordoned = cordoned_node_names(context, timeout_s).await.unwrap_or_default();
    let row = |(Machine { number, name, address, voter, may_vote, joined_unix_ms, .. }, is_up)| {
        let status = match (is_up, cordoned.contains(&name)) {
            (true, false) => "up",
            (true, true) => "maintenance",
            (false, _) => "down",
        };
        NodeRow { number, name, address: address.to_string(), voter, may_vote, joined_unix_ms, status }
    };
    let rows: Vec<_> = nodes.into_iter().zip(are_up).map(row).collect();
    Ok(output.rows(&rows)?)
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
