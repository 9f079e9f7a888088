//! `photon silence`: accepts a warning, or hides a problem for a time.

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use photon_cluster::cloud::{
    CreateSilenceRequest, DeleteSilenceRequest, Empty, Silence, silences_client::SilencesClient,
};
use serde::Serialize;

use crate::{
    context,
    outcome::report,
    output::{Output, Row},
    service::duration::parse_duration,
    user::{Voter, known_time, time_or},
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon silence create quorum --comment single-node
  photon silence create node node-3 --expires-in 2d
  photon silence list
  photon silence delete quorum";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Keep a current problem out of `photon doctor` and notifications.
    Create {
        /// The problem's kind, which `photon doctor` shows under CHECK.
        kind: String,
        /// The problem's subject, under WHERE. Default: each that has such a problem now.
        subject: Option<String>,
        /// Show the problem again after this time, at most 30d. An error needs this. Default: never.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        expires_in: Option<Duration>,
        /// The reason, for other operators.
        #[arg(long)]
        comment: Option<String>,
    },
    /// List silences.
    List,
    /// Delete a silence, and show its problem again.
    Delete {
        /// The problem's kind.
        kind: String,
        /// The problem's subject. Default: any.
        subject: Option<String>,
    },
}

#[derive(Debug, Serialize)]
struct SilenceRow {
    kind: String,
    subject: String,
    severity: String,
    comment: String,
    created_by: String,
    created_unix_ms: u64,
    expires_unix_ms: Option<u64>,
}

impl From<Silence> for SilenceRow {
    fn from(silence: Silence) -> Self {
        let Silence {
            kind, subject, severity, comment, created_by, created_unix_ms, expires_unix_ms, ..
        } = silence;
        let expires_unix_ms = known_time(expires_unix_ms);
        Self { kind, subject, severity, comment, created_by, created_unix_ms, expires_unix_ms }
    }
}

impl Row for SilenceRow {
    const COLUMNS: &'static [&'static str] = &["LEVEL", "CHECK", "WHERE", "EXPIRES", "BY", "COMMENT"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.severity.clone(),
            self.kind.clone(),
            self.subject.clone(),
            time_or(self.expires_unix_ms, "never"),
            self.created_by.clone(),
            self.comment.clone(),
        ]
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let voter = Voter::connect(context::load(context)?, timeout_s)?;
    let mut client = SilencesClient::new(voter.channel.clone());
    let response = match command {
        Command::Create { kind, subject, expires_in, comment } => {
            // The API takes 0 for a silence that never ends.
            let seconds = |lifetime: Duration| u32::try_from(lifetime.as_secs().max(1)).unwrap_or(u32::MAX);
            let message = CreateSilenceRequest {
                kind,
                subject: subject.unwrap_or_default(),
                lifetime_s: expires_in.map_or(0, seconds),
                comment: comment.unwrap_or_default(),
            };
            client.create_silence(voter.request(message)).await?
        }
        Command::List => client.list_silences(voter.request(Empty {})).await?,
        Command::Delete { kind, subject } => {
            let message = DeleteSilenceRequest { kind, subject: subject.unwrap_or_default() };
            for silence in client.delete_silence(voter.request(message)).await?.into_inner().silences {
                report(&format!("deleted the silence of {} ({})", silence.kind, silence.subject))?;
            }
            return Ok(());
        }
    };
    let rows: Vec<_> = response.into_inner().silences.into_iter().map(SilenceRow::from).collect();
    Ok(output.rows(&rows)?)
}
