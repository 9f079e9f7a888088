//! Join tokens, which admit new nodes to the cloud.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_cluster::{JoinToken, join_service_address};
use photon_runtime::{CaPin, authority_sha256, pki::sha256_hex};
use serde::Serialize;

use crate::{
    context::Context,
    failure::Misuse,
    output::{Output, Row, line, remark},
    project,
};

/// Options of a join token.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenOptions {
    /// Allow the node to become a FlareDB and ChainFire voter: immediately if there are fewer than three,
    /// otherwise later. It then receives the cloud's CA key.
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
struct CreatedJoinToken {
    token: String,
    uses: u32,
    minutes: u32,
    voter: bool,
}

/// Creates a join token and prints the command to run on the new node. Fails in a single-node cloud that
/// advertises no address.
pub(crate) async fn create(
    ticket: &JoinTokenOptions,
    context: &Context,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let editor = project::open_or_create(context, timeout_s).await?;
    let nodes = editor.machines().await?;
    let join_endpoints: Vec<_> =
        nodes.iter().filter(|node| node.voter).map(|node| join_service_address(node.address)).collect();
    if join_endpoints.is_empty() {
        let message =
            "this is a single-node cloud; to let other nodes join, stop it and run `photon up --address IP`";
        return Err(Misuse(message.to_owned()).into());
    }
    let ca = fs::read(&context.ca).with_context(|| format!("{} cannot be read", context.ca.display()))?;
    let ca_fingerprint =
        authority_sha256(&ca).with_context(|| format!("{} holds no certificate", context.ca.display()))?;
    let token = JoinToken::generate(CaPin(ca_fingerprint), &join_endpoints);
    let JoinTokenOptions { voter, uses, minutes } = *ticket;
    let lifetime = Duration::from_secs(u64::from(minutes) * 60);
    let limits = photon_projects::JoinTokenSpec { uses, lifetime, voter };
    editor.create_join_token(&sha256_hex(token.secret()), limits).await?;
    match output {
        Output::Table => line(&format!("photon up --join {}", token.expose()))?,
        Output::Json => {
            let created_token = CreatedJoinToken { token: token.expose(), uses, minutes, voter };
            line(&serde_json::to_string_pretty(&created_token)?)?;
        }
    }
    let nodes = if uses == 1 { "one node".to_owned() } else { format!("{uses} nodes") };
    remark(&format!("Run this on the new node. It admits {nodes} within {minutes} minutes."));
    if !voter && join_endpoints.len() < 3 {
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
        let row = |(id, photon_projects::JoinTokenSpec { uses, lifetime, voter })| JoinRow {
            id,
            uses,
            minutes: lifetime.as_secs().div_ceil(60),
            voter,
        };
        rows.extend(editor.join_tokens().await?.into_iter().map(row));
    }
    Ok(output.rows(&rows)?)
}
