//! `photon node`: manages the nodes of the cloud.

mod add;
mod check;
mod list;
mod old_addresses;
mod operation;
mod replace;
mod service;

use std::net::IpAddr;

use anyhow::Result;
use clap::Subcommand;
use photon_client::operations::nodes::{Operation, not_found};
use photon_runtime::operator::{NonInteractive, confirm};

pub(crate) use self::check::announce_shutdown;
pub(crate) use self::list::{absent_node_numbers, list_nodes};
use self::service::{Service, Services};
use crate::{
    context,
    hosts::cloud::Cloud,
    output::Output,
    route::Route,
    vm::node::{ComputeCommand, NodeCommand},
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
    List {
        /// Show the nodes as one service sees them.
        #[arg(long, value_enum)]
        service: Option<Service>,
    },
    /// Install PhotonCloud on hosts through SSH, and join them to the cloud.
    Add(add::Add),
    /// Give the place of a dead or a retiring node to a new host, through SSH.
    Replace(replace::Replace),
    /// Say what happens without these nodes. Exits with 0 only if nothing is unavailable, lost or unknown.
    Check {
        /// Names or numbers of nodes that fail together.
        #[arg(required = true, value_name = "NODE", value_delimiter = ',')]
        nodes: Vec<String>,
    },
    /// List the records that still name addresses which the nodes have left, with their fixes.
    OldAddresses {
        /// A node's old and new address, e.g. after a restore. Default: all changes by `photon up --address`.
        #[arg(value_name = "OLD=NEW", value_parser = old_addresses::parse_move)]
        moves: Vec<(IpAddr, IpAddr)>,
    },
    #[command(flatten)]
    Compute(ComputeCommand),
    /// Prepare a node for temporary shutdown: check quorum and objects, migrate its instances and cordon it.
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
        /// Move only instances and volumes. `photon node uncordon` returns the node to service.
        #[arg(long, conflicts_with = "cancel")]
        instances_only: bool,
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
        /// Only make this service forget a permanently lost node, given by name.
        #[arg(long, value_enum)]
        service: Option<Service>,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Runs a `photon node` subcommand.
pub(crate) async fn run(
    command: OnlineCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    let services = Services { context: &context, output, timeout_s };
    let (node, operation) = match command {
        OnlineCommand::List { service: Some(service) } => return services.list(service).await,
        OnlineCommand::Compute(command) => return services.vm(NodeCommand::Compute(command)).await,
        OnlineCommand::Drain { node, instances_only: true, .. } => {
            return services.vm(NodeCommand::Drain { node }).await;
        }
        OnlineCommand::Remove { node, service: Some(service), yes } => {
            return services.remove(service, node, yes).await;
        }
        OnlineCommand::Add(args) => return Box::pin(add::run(args, &Cloud { context, timeout_s })).await,
        OnlineCommand::Replace(args) => {
            return Box::pin(replace::run(args, &Cloud { context, timeout_s })).await;
        }
        OnlineCommand::List { service: None } => return list::run(&context, output, timeout_s).await,
        OnlineCommand::Check { nodes } => return check::run(context, &nodes, output, timeout_s).await,
        OnlineCommand::OldAddresses { moves } => {
            return Box::pin(old_addresses::run(&context, moves, output, timeout_s)).await;
        }
        OnlineCommand::Maintenance { node, cancel } => (node, Operation::Maintenance { cancel }),
        OnlineCommand::Drain { node, cancel, .. } => (node, Operation::Drain { cancel }),
        OnlineCommand::Promote { node } => (node, Operation::Promote),
        OnlineCommand::Remove { node, service: None, yes } => {
            let nodes = list_nodes(&Route::select(context.clone(), timeout_s).await?).await?;
            let found =
                nodes.into_iter().find(|other| other.name == node || other.number.to_string() == node);
            let name = found.ok_or_else(|| not_found(&node))?.name;
            check::preview_removal(context.clone(), &name, timeout_s).await;
            let question = format!("This removes {name} from the cloud, and revokes its certificates.");
            confirm(&question, yes, NonInteractive::Done)?;
            // A voter cannot remove itself, because it loses its access halfway.
            return operation::run(context, &node, Operation::Remove, &name, timeout_s).await;
        }
    };
    operation::run(context, &node, operation, "", timeout_s).await
}
