//! `photon node`: manages the nodes of the cloud.

mod absences;
mod drain;
mod list;
mod maintenance;
mod remove;
mod voters;

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use photon_cluster::cloud::{NodeRequest, SwitchNodeRequest};
use photon_projects::{EditError, Editor, Machine};
use photon_runtime::operator::{NonInteractive, confirm, with_progress};

use crate::{
    connect::{if_supported, nodes},
    context::{self, Context},
    login::is_login,
    outcome::report,
    output::Output,
    project,
};

/// Subcommands for nodes. All but `recover` need a running cloud.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Online(OnlineCommand),
    /// Recover from permanent quorum loss: make this stopped node the only voter, keeping its data.
    Recover(photon_backup::Recover),
}

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum OnlineCommand {
    /// List nodes.
    List,
    /// Prepare a node for temporary shutdown: check quorum, migrate its instances and cordon it.
    Maintenance {
        /// Node name or number.
        node: String,
        /// Return the node to service.
        #[arg(long)]
        cancel: bool,
    },
    /// Cordon a node and move all its instances and stored objects to other nodes.
    Drain {
        /// Node name or number.
        node: String,
        /// Return the node to service.
        #[arg(long)]
        cancel: bool,
    },
    /// Promote a standby node to a FlareDB and ChainFire voter (at most five voters).
    Promote {
        /// Node name or number.
        node: String,
    },
    /// Remove a node, running or not, and invalidate its certificates. If it was a FlareDB and ChainFire
    /// voter, a standby replaces it.
    Remove {
        /// Node name or number.
        node: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// The node that a command acts on, with the other nodes and access to the cloud.
struct TargetNode<'a> {
    node: Machine,
    others: Vec<Machine>,
    editor: Editor,
    context: &'a Context,
    timeout_s: u64,
}

impl TargetNode<'_> {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}

/// Runs a `photon node` subcommand. Fails if the context has no FlareDB, or if FlareDB is unreachable or
/// rejects the change.
pub(crate) async fn run(
    command: OnlineCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    let find = async |name: &str| {
        let editor = project::open(&context, timeout_s).await?.ok_or_else(|| node_not_found(name))?;
        let mut others = editor.machines().await?;
        let index =
            others.iter().position(|node| node.is_called(name)).ok_or_else(|| node_not_found(name))?;
        anyhow::Ok(TargetNode { node: others.remove(index), others, editor, context: &context, timeout_s })
    };
    match command {
        OnlineCommand::List => list::run(&context, output, timeout_s).await,
        OnlineCommand::Maintenance { node, cancel } => {
            // Only a voter sees the votes in ChainFire.
            if is_login(&context) {
                let request = SwitchNodeRequest { node: node.clone(), cancel };
                let mut client = nodes::client_for_voter(&context, "")?;
                let progress = || format!("waiting for {node} and its instances");
                if let Some(outcome) =
                    if_supported(with_progress(client.set_maintenance(request), progress).await)?
                {
                    return Ok(report(&outcome.message)?);
                }
            }
            maintenance::run(&find(&node).await?, cancel).await
        }
        // ChainFire requires a client certificate, which only nodes have, so delegate to a voter.
        OnlineCommand::Promote { node } if is_login(&context) => {
            let mut client = nodes::client_for_voter(&context, "")?;
            let response = client.promote_node(NodeRequest { node }).await?;
            Ok(report(&response.into_inner().message)?)
        }
        OnlineCommand::Drain { node, cancel } => drain::run(&find(&node).await?, cancel).await,
        OnlineCommand::Promote { node } => voters::promote(&find(&node).await?).await,
        OnlineCommand::Remove { node, yes } => {
            let target = find(&node).await?;
            let name = &target.node.name;
            confirm(
                &format!("This removes {name} from the cloud, and revokes its certificates."),
                yes,
                NonInteractive::Done,
            )?;
            if !is_login(&context) {
                return remove::run(&target).await;
            }
            let mut client = nodes::client_for_voter(&context, name)?;
            let response = client.remove_node(NodeRequest { node }).await?;
            Ok(report(&response.into_inner().message)?)
        }
    }
}

fn node_not_found(node: &str) -> EditError {
    EditError::Missing { what: "node", name: node.to_owned() }
}
