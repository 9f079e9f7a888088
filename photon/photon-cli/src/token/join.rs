//! Tokens that let new nodes in.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_join::{JoinToken, reached_at};
use photon_runtime::{Introduction, authority_sha256, pki::sha256_hex};
use serde::Serialize;

use crate::{
    context::Context,
    failure::Misuse,
    output::{Output, Row, line, remark},
    project,
};

/// What a join token is good for.
#[derive(Debug, Args)]
pub(crate) struct Ticket {
    /// Allow the node to become a FlareDB and ChainFire voter: immediately if there are fewer than three, otherwise later. It then
    /// receives the cloud's CA key.
    #[arg(long, requires = "join")]
    voter: bool,
    /// Number of nodes that may join with the token.
    #[arg(long, requires = "join", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    uses: u32,
    /// Minutes until the join token expires.
    #[arg(long, requires = "join", value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    minutes: u32,
}

#[derive(Debug, Serialize)]
struct Created {
    token: String,
    uses: u32,
    minutes: u32,
    voter: bool,
}

/// Makes a join token, and prints the command that is typed at the new machine.
///
/// # Errors
/// When no machine of the cloud is reached by others, or FlareDB refuses the token.
pub(crate) async fn create(ticket: &Ticket, context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let editor = project::create(context, timeout_s).await?;
    let machines = editor.machines().await?;
    let doors: Vec<_> =
        machines.iter().filter(|machine| machine.voter).map(|machine| reached_at(machine.address)).collect();
    if doors.is_empty() {
        let words =
            "this cloud is for one node; to let others join, stop it and type `photon up --address IP`";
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
    remark(&format!("Type this at the new node. It lets in {machines} within {minutes} minutes."));
    if !voter && doors.len() < 3 {
        remark(
            "warning: the cloud tolerates no failure before it has three voters, and this adds none; use --voter",
        );
    }
    Ok(())
}

#[derive(Debug, Serialize)]
struct JoinRow {
    id: String,
    uses: u32,
    minutes: u64,
    voter: bool,
}

impl Row for JoinRow {
    const COLUMNS: &'static [&'static str] = &["ID", "USES LEFT", "MINUTES LEFT", "VOTER"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.uses.to_string(),
            self.minutes.to_string(),
            if self.voter { "yes" } else { "no" }.to_owned(),
        ]
    }
}

pub(super) async fn list(context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let mut rows = Vec::new();
    if let Some(editor) = project::open(context, timeout_s).await? {
        let row = |(id, photon_projects::Ticket { uses, lifetime, voter })| JoinRow {
            id,
            uses,
            minutes: lifetime.as_secs().div_ceil(60),
            voter,
        };
        rows.extend(editor.join_tokens().await?.into_iter().map(row));
    }
    Ok(output.rows(&rows)?)
}
