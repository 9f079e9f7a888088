//! Has a voter run an operation on a node, and prints its steps.

use std::cell::RefCell;

use anyhow::Result;
use photon_client::{
    operations::nodes::{self, Operation},
    reporter::Reporter,
};
use photon_cluster::cloud::{
    NodeRequest, OperationUpdate, Outcome, SwitchNodeRequest, node_operations_client::NodeOperationsClient,
    nodes_client::NodesClient,
};
use tonic::{Response, Status, Streaming};

use crate::{
    connect::if_supported,
    context::Context,
    login::is_login,
    outcome::report,
    output::remark,
    route::{Route, direct_access},
    user::Voter,
};

/// Runs `operation` on `node`, at any voter other than the one named `except`.
pub(super) async fn run(
    context: Context,
    node: &str,
    operation: Operation,
    except: &str,
    timeout_s: u64,
) -> Result<()> {
    // ChainFire requires a client certificate, which only nodes have.
    let needs_voter = is_login(&context) && !matches!(operation, Operation::Drain { .. });
    let voter = match Route::select_without(context, except, timeout_s).await? {
        Route::Api(voter) => voter,
        Route::Direct(access) if needs_voter => Voter::connect_without(access.context, except, timeout_s)?,
        Route::Direct(access) => return nodes::run(&access, node, operation).await,
    };
    // A voter that lacks a call has changed nothing, so an older way is safe to try.
    let waiting = || format!("waiting for {node}");
    let started = Reporter::Terminal.with_progress(start(&voter, node, operation), waiting).await;
    if let Some(updates) = if_supported(started)? {
        return follow(updates).await;
    }
    let finished = Reporter::Terminal.with_progress(run_unary(&voter, node, operation), waiting).await;
    match if_supported(finished)? {
        Some(outcome) => Ok(report(&outcome.message)?),
        None => nodes::run(&direct_access(voter.context, timeout_s), node, operation).await,
    }
}

async fn start(
    voter: &Voter,
    node: &str,
    operation: Operation,
) -> Result<Response<Streaming<OperationUpdate>>, Status> {
    let mut client = NodeOperationsClient::new(voter.channel.clone());
    let node = node.to_owned();
    match operation {
        Operation::Drain { cancel } => client.drain_node(SwitchNodeRequest { node, cancel }).await,
        Operation::Maintenance { cancel } => client.set_maintenance(SwitchNodeRequest { node, cancel }).await,
        Operation::Promote => client.promote_node(NodeRequest { node }).await,
        Operation::Remove => client.remove_node(NodeRequest { node }).await,
    }
}

async fn run_unary(voter: &Voter, node: &str, operation: Operation) -> Result<Response<Outcome>, Status> {
    let mut client = NodesClient::new(voter.channel.clone());
    let node = node.to_owned();
    match operation {
        Operation::Drain { cancel } => client.drain_node(SwitchNodeRequest { node, cancel }).await,
        Operation::Maintenance { cancel } => client.set_maintenance(SwitchNodeRequest { node, cancel }).await,
        Operation::Promote => client.promote_node(NodeRequest { node }).await,
        Operation::Remove => client.remove_node(NodeRequest { node }).await,
    }
}

async fn follow(mut updates: Streaming<OperationUpdate>) -> Result<()> {
    loop {
        let progress = RefCell::new(String::new());
        let next = next_step(&mut updates, &progress);
        match Reporter::Terminal.with_progress(next, || progress.borrow().clone()).await? {
            Some(update) if update.result.is_empty() => remark(&update.remark),
            Some(update) => report(&update.result)?,
            None => return Ok(()),
        }
    }
}

/// Returns the next result or remark, and stores the progress until then.
async fn next_step(
    updates: &mut Streaming<OperationUpdate>,
    progress: &RefCell<String>,
) -> Result<Option<OperationUpdate>, Status> {
    while let Some(update) = updates.message().await? {
        if !update.result.is_empty() || !update.remark.is_empty() {
            return Ok(Some(update));
        }
        progress.replace(update.progress);
    }
    Ok(None)
}
