//! `photon node`: the machines of the cloud; and the tokens that let new ones in.

mod drain;
mod remove;
mod voters;

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_join::{JoinToken, reached_at};
use photon_projects::{EditError, Editor, Machine};
use photon_runtime::{Introduction, authority_sha256, pki::sha256_hex};
use serde::Serialize;

use crate::{
    context::{self, Context},
    failure::Misuse,
    output::{Output, Row, line, remark},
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
    },
}

/// What a join token is good for.
#[derive(Debug, Args)]
pub(crate) struct Ticket {
    /// The machine may hold the data of FlareDB and ChainFire, at once if fewer than three do, and else later. It gets the key of the cloud's CA then.
    #[arg(long, requires = "join")]
    voter: bool,
    /// How many machines the join token lets in.
    #[arg(long, requires = "join", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    uses: u32,
    /// Minutes until the join token expires.
    #[arg(long, requires = "join", value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    minutes: u32,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    number: u64,
    name: String,
    address: String,
    voter: bool,
    may_vote: bool,
    joined_unix_ms: u64,
}

impl From<Machine> for NodeRow {
    fn from(machine: Machine) -> Self {
        let Machine { number, name, address, voter, may_vote, joined_unix_ms, .. } = machine;
        Self { number, name, address: address.to_string(), voter, may_vote, joined_unix_ms }
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &["NUMBER", "NAME", "ADDRESS", "DATABASE"];

    fn cells(&self) -> Vec<String> {
        let holds = match (self.voter, self.may_vote) {
            (true, _) => "yes",
            (false, true) => "standby",
            (false, false) => "no",
        };
        vec![self.number.to_string(), self.name.clone(), self.address.clone(), holds.to_owned()]
    }
}

#[derive(Debug, Serialize)]
struct Created {
    token: String,
    uses: u32,
    minutes: u32,
    voter: bool,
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
    let editor = project::open(&context, timeout_s).await?;
    let find = async |named: &str| {
        let editor = editor.clone().ok_or_else(|| missing(named))?;
        let mut others = editor.machines().await?;
        let at = others.iter().position(|machine| machine.is_called(named)).ok_or_else(|| missing(named))?;
        anyhow::Ok(Meant { machine: others.remove(at), others, editor, context: &context, timeout_s })
    };
    match verb {
        Verb::List => {
            let machines = match &editor {
                Some(editor) => editor.machines().await?,
                None => Vec::new(),
            };
            let rows: Vec<_> = machines.into_iter().map(NodeRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        Verb::Drain { node, cancel } => drain::run(&find(&node).await?, cancel).await,
        Verb::Promote { node } => voters::promote(&find(&node).await?).await,
        Verb::Remove { node } => remove::run(&find(&node).await?).await,
    }
}

/// Makes a join token, and prints the command that is typed at the new machine.
///
/// # Errors
/// When no machine of the cloud is reached by others, or FlareDB refuses the token.
pub(crate) async fn create_token(
    ticket: &Ticket,
    context: &Context,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let editor = project::create(context, timeout_s).await?;
    let machines = editor.machines().await?;
    let doors: Vec<_> =
        machines.iter().filter(|machine| machine.voter).map(|machine| reached_at(machine.address)).collect();
    if doors.is_empty() {
        let words =
            "this cloud is for one machine; one that others can join begins with `photon up --address IP`";
        return Err(Misuse(words.to_owned()).into());
    }
    let ca = fs::read(&context.ca).with_context(|| format!("{} cannot be read", context.ca.display()))?;
    let authority =
        authority_sha256(&ca).with_context(|| format!("{} holds no certificate", context.ca.display()))?;
    let token = JoinToken::generate(Introduction(authority), &doors);
    let Ticket { voter, uses, minutes } = *ticket;
    let lifetime = Duration::from_secs(u64::from(minutes) * 60);
    let good_for = photon_projects::Ticket { uses, lifetime, voter };
    editor.create_join_token(&sha256_hex(token.secret()), good_for).await?;
    match output {
        Output::Table => line(&format!("photon up --join {}", token.expose()))?,
        Output::Json => {
            let created = Created { token: token.expose(), uses, minutes, voter };
            line(&serde_json::to_string_pretty(&created)?)?;
        }
    }
    let machines = if uses == 1 { "one machine".to_owned() } else { format!("{uses} machines") };
    remark(&format!("Type this at the new machine. It lets in {machines} within {minutes} minutes."));
    Ok(())
}

fn missing(node: &str) -> EditError {
    EditError::Missing { what: "node", name: node.to_owned() }
}
