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

/// Verbs that need a working cloud, and the one that does not.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Online(Verb),
    /// After most voters are lost for good: make this stopped node the only voter, with all that it has stored.
    Recover(crate::restore::Recover),
}

/// Verbs on machines.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the machines.
    List,
    /// Get a machine ready to be switched off for a while: check the quorum, move its instances away, and put no new ones there.
    Maintenance {
        /// Its name or number.
        node: String,
        /// Use the machine again instead.
        #[arg(long)]
        cancel: bool,
    },
    /// Move all instances and stored objects of a machine to the others, and put no new ones there.
    Drain {
        /// Its name or number.
        node: String,
        /// Use the machine again instead.
        #[arg(long)]
        cancel: bool,
    },
    /// Have a machine that stands by hold the data of FlareDB and ChainFire, as up to five do.
    Promote {
        /// Its name or number.
        node: String,
    },
    /// Remove a machine, whether it runs or not. Its certificates stop working. If it held the data of FlareDB and ChainFire, one that stands by takes its place.
    Remove {
        /// Its name or number.
        node: String,
        /// Do not ask.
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
                &format!("This removes {name} from the cloud, and ends its certificates."),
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
