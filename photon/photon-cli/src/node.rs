//! `photon node`: the machines of the cloud.

mod drain;
mod list;
mod maintenance;
mod remove;
mod voters;

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use photon_join::cloud::NodeRequest;
use photon_projects::{EditError, Editor, Machine};
use photon_runtime::operator::{Alone, confirm};

use crate::{
    connect::nodes,
    context::{self, Context},
    login::is_login,
    outcome::report,
    output::Output,
    project,
};

/// Subcommands that need a working cloud, and the one that does not.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Online(Verb),
    /// Recover from permanent quorum loss: make this stopped node the only voter, keeping its data.
    Recover(crate::restore::Recover),
}

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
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
    /// Remove a node, running or not, and invalidate its certificates. If it was a FlareDB and ChainFire voter, a standby replaces it.
    Remove {
        /// Node name or number.
        node: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// The machine that a verb is about, in its cloud.
struct Meant<'a> {
    machine: Machine,
    others: Vec<Machine>,
    editor: Editor,
    context: &'a Context,
    timeout_s: u64,
}

impl Meant<'_> {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}

/// Carries out a verb on machines.
///
/// # Errors
/// When the context has no FlareDB, it does not answer, or it refuses the change.
pub(crate) async fn run(verb: Verb, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    let find = async |named: &str| {
        let editor = project::open(&context, timeout_s).await?.ok_or_else(|| missing(named))?;
        let mut others = editor.machines().await?;
        let at = others.iter().position(|machine| machine.is_called(named)).ok_or_else(|| missing(named))?;
        anyhow::Ok(Meant { machine: others.remove(at), others, editor, context: &context, timeout_s })
    };
    match verb {
        Verb::List => list::run(&context, output, timeout_s).await,
        Verb::Maintenance { node, cancel } => maintenance::run(&find(&node).await?, cancel).await,
        // ChainFire takes a certificate, which only nodes have.
        Verb::Promote { node } if is_login(&context) => Ok(report(
            &nodes::at_voter(&context, "")?.promote_node(NodeRequest { node }).await?.into_inner().message,
        )?),
        Verb::Drain { node, cancel } => drain::run(&find(&node).await?, cancel).await,
        Verb::Promote { node } => voters::promote(&find(&node).await?).await,
        Verb::Remove { node, yes } => {
            let meant = find(&node).await?;
            let name = &meant.machine.name;
            confirm(
                &format!("This removes {name} from the cloud, and revokes its certificates."),
                yes,
                Alone::Done,
            )?;
            if !is_login(&context) {
                return remove::run(&meant).await;
            }
            Ok(report(
                &nodes::at_voter(&context, name)?
                    .remove_node(NodeRequest { node })
                    .await?
                    .into_inner()
                    .message,
            )?)
        }
    }
}

fn missing(node: &str) -> EditError {
    EditError::Missing { what: "node", name: node.to_owned() }
}
