//! `photon session`, `photon whoami` and `photon logout`.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use photon_cluster::cloud::{Empty, EndSessionRequest, ListSessionsRequest, UserSession};
use serde::Serialize;
use tonic::Code;

use super::{UserRow, Voter, known_time, time_or};
use crate::{
    context,
    failure::Misuse,
    login,
    outcome::report,
    output::{Output, Row, remark},
    selection,
    service::collect_pages,
    timestamp::format_time,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon session list
  photon session list --user ada@example.org
  photon session end 3f9a1c0e5b7d2468";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List your sessions. For an operator, list those of all users.
    List {
        /// List only the sessions of this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// End a session. Takes effect in all services within seconds.
    End {
        /// Session ID.
        id: String,
    },
}

#[derive(Debug, Serialize)]
struct SessionRow {
    id: String,
    user_id: String,
    user: String,
    address: String,
    client: String,
    created_unix_ms: u64,
    expires_unix_ms: u64,
    last_used_unix_ms: Option<u64>,
    is_current: bool,
}

impl From<UserSession> for SessionRow {
    fn from(session: UserSession) -> Self {
        Self {
            id: session.id,
            user_id: session.user_id,
            user: session.user_name,
            address: session.address,
            client: session.client,
            created_unix_ms: session.created_unix_ms,
            expires_unix_ms: session.expires_unix_ms,
            last_used_unix_ms: known_time(session.last_used_unix_ms),
            is_current: session.is_current,
        }
    }
}

impl Row for SessionRow {
    const COLUMNS: &'static [&'static str] = &["ID", "USER", "ADDRESS", "CLIENT", "LAST USED", "EXPIRES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.user.clone(),
            self.address.clone(),
            self.client.clone(),
            if self.is_current { "this session".to_owned() } else { time_or(self.last_used_unix_ms, "-") },
            format_time(self.expires_unix_ms),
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
    match command {
        Command::List { user } => {
            let sessions = collect_pages(async |page_token| {
                let message = ListSessionsRequest { user: user.clone().unwrap_or_default(), page_token };
                let page = voter.sessions().list_sessions(voter.request(message)).await?.into_inner();
                Ok((page.sessions, page.next_page_token))
            });
            Ok(output.rows(&sessions.await?.into_iter().map(SessionRow::from).collect::<Vec<_>>())?)
        }
        Command::End { id } => {
            voter.sessions().end_session(voter.request(EndSessionRequest { id: id.clone() })).await?;
            Ok(report(&format!("ended session {id}; services refuse it within seconds"))?)
        }
    }
}

pub(crate) async fn whoami(context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let voter = connect_as_user(context, timeout_s)?;
    let user = UserRow::from(voter.sessions().get_current_user(voter.request(Empty {})).await?.into_inner());
    output.row(&user)?;
    let project = login::session::current_project(&voter.context);
    let current = user.roles.iter().find(|grant| grant.project == project || grant.project_name == project);
    let is_operator = user.roles.iter().any(|grant| grant.project.is_none());
    let name = match is_operator {
        true => selection::project().and_then(|_| selection::name()),
        false => current.and_then(|grant| grant.project_name.clone()),
    };
    if let Some(name) = name {
        remark(&format!("The current project is {name}. Change it with: photon login --project NAME"));
    }
    Ok(())
}

/// Keeps the context, so that the next login needs neither the voters nor the CA's hash.
pub(crate) async fn log_out(context: Option<&str>, timeout_s: u64) -> Result<()> {
    let voter = connect_as_user(context, timeout_s)?;
    match voter.sessions().log_out(voter.request(Empty {})).await {
        Err(status) if status.code() == Code::Unauthenticated => Ok(report("the session has already ended")?),
        response => {
            response.context("the session may still be valid")?;
            Ok(report("logged out")?)
        }
    }
}

fn connect_as_user(context: Option<&str>, timeout_s: u64) -> Result<Voter> {
    let context = context::load(context)?;
    let message = "the context has a token, not a user's session; see: photon login --help";
    login::session::read(&context).ok_or_else(|| Misuse(message.to_owned()))?;
    Voter::connect(context, timeout_s)
}
