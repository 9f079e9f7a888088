//! The credentials that end with a user's access: their list, their handover, and the owner in other lists.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use photon_client::translation::shell_quote;
use photon_cluster::cloud::{
    Credential, HandOverCredentialsRequest, UserCredentials, UserRequest,
    credentials_client::CredentialsClient,
};
use serde::Serialize;

use super::{RESPONSE_BYTES_MAX, Voter, non_empty};
use crate::{
    connect::{AuthChannel, request},
    output::{Output, Row, line, remark},
    selection,
};

/// How long a voter may wait for three services that do not answer.
const SEARCH_TIME: Duration = Duration::from_secs(90);

/// The credentials to hand over.
#[derive(Debug, Args)]
pub(crate) struct HandOver {
    /// User name or ID.
    user: String,
    /// Names or IDs from `photon user credentials`.
    #[arg(required_unless_present = "all")]
    credentials: Vec<String>,
    /// All of the user's credentials, except for admin tokens and join tokens.
    #[arg(long, conflicts_with = "credentials")]
    all: bool,
    /// Only credentials of this project. Default: of the selected project, else of any.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
}

/// The owner of a token or key in a list.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Owner {
    owner: Option<String>,
    owner_state: Option<String>,
}

impl Owner {
    pub(crate) fn new(user: String, state: String) -> Self {
        Self { owner: Some(user), owner_state: Some(state) }
    }

    pub(crate) fn cell(&self) -> String {
        match self.owner.as_deref().zip(self.owner_state.as_deref()) {
            None => "none".to_owned(),
            Some((user, "active")) => user.to_owned(),
            Some((user, "handed_over")) => format!("project (from {user})"),
            Some((user, state)) => format!("{user} ({state})"),
        }
    }
}

#[derive(Debug, Serialize)]
struct CredentialRow {
    id: Option<String>,
    kind: String,
    name: String,
    project_id: Option<String>,
    project_name: Option<String>,
    detail: String,
    state: Option<String>,
}

impl Row for CredentialRow {
    const COLUMNS: &'static [&'static str] = &["KIND", "NAME", "PROJECT", "STATE", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.kind.clone(),
            self.name.clone(),
            self.project_name.as_deref().unwrap_or("-").to_owned(),
            self.state.as_deref().unwrap_or("stays valid").replace('_', " "),
            self.detail.clone(),
        ]
    }
}

fn rows(found: UserCredentials) -> Vec<CredentialRow> {
    let to_row = |credential: Credential| CredentialRow {
        id: non_empty(credential.id),
        kind: credential.kind,
        name: credential.name,
        project_id: non_empty(credential.project_id),
        project_name: non_empty(credential.project_name),
        detail: credential.detail,
        state: non_empty(credential.state),
    };
    found.credentials.into_iter().chain(found.ssh_keys).map(to_row).collect()
}

fn client(voter: &Voter) -> CredentialsClient<AuthChannel> {
    CredentialsClient::new(voter.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

async fn find(voter: &Voter, user: &str) -> Result<UserCredentials> {
    let message = UserRequest { user: user.to_owned() };
    let found =
        client(voter).list_credentials(request(message, voter.timeout + SEARCH_TIME)).await?.into_inner();
    for warning in &found.warnings {
        remark(&format!("warning: {warning}"));
    }
    Ok(found)
}

pub(super) async fn list(voter: &Voter, user: &str, output: Output) -> Result<()> {
    Ok(output.rows(&rows(find(voter, user).await?))?)
}

async fn send_handover(voter: &Voter, message: HandOverCredentialsRequest) -> Result<Vec<CredentialRow>> {
    let all = message.all;
    let response = client(voter).hand_over_credentials(request(message, voter.timeout + SEARCH_TIME)).await;
    let handed_over = response?.into_inner();
    let warnings = handed_over.warnings.join("; ");
    ensure!(!all || warnings.is_empty(), "the handover may be incomplete: {warnings}");
    if !handed_over.credentials.is_empty() {
        remark("The secrets are unchanged. Replace those that the person may have copied.");
    }
    Ok(rows(handed_over))
}

pub(super) async fn hand_over(voter: &Voter, arguments: HandOver, output: Output) -> Result<()> {
    let HandOver { user, credentials, all, project } = arguments;
    let project = project.or_else(selection::project).unwrap_or_default();
    let message = HandOverCredentialsRequest { user, credentials, all, project };
    Ok(output.rows(&send_handover(voter, message).await?)?)
}

/// A handover comes first, so that the project's programs are not interrupted.
pub(super) async fn disable(voter: &Voter, user: String, hands_over: bool, output: Output) -> Result<()> {
    let mut handed_over = Vec::new();
    if hands_over {
        let message = HandOverCredentialsRequest { user: user.clone(), all: true, ..Default::default() };
        handed_over = send_handover(voter, message).await.context("the user was not disabled")?;
    }
    let user = voter.users().disable_user(voter.request(UserRequest { user })).await?.into_inner();
    let message = format!("disabled {}; services refuse the user's sessions within seconds", user.name);
    let found = find_or_warn(voter, &user.name).await;
    print_result(&message, &user.name, handed_over, found, output)
}

/// The list comes first, because a deleted user's ID no longer leads to the SSH keys.
pub(super) async fn delete(voter: &Voter, user: String, output: Output) -> Result<()> {
    let id = voter.users().get_user(voter.request(UserRequest { user: user.clone() })).await?.into_inner().id;
    let mut found = find_or_warn(voter, &id).await;
    voter.users().delete_user(voter.request(UserRequest { user: id })).await?;
    for credential in &mut found.credentials {
        "suspended".clone_into(&mut credential.state);
    }
    print_result(&format!("deleted {user}"), &user, Vec::new(), found, output)
}

/// Ending a user's access must not depend on the list.
async fn find_or_warn(voter: &Voter, user: &str) -> UserCredentials {
    let warn = |error: &anyhow::Error| remark(&format!("warning: cannot list the credentials: {error:#}"));
    find(voter, user).await.inspect_err(warn).unwrap_or_default()
}

fn print_result(
    message: &str,
    user: &str,
    handed_over: Vec<CredentialRow>,
    found: UserCredentials,
    output: Output,
) -> Result<()> {
    let has_suspended = !found.credentials.is_empty();
    let has_ssh_keys = !found.ssh_keys.is_empty();
    let credentials: Vec<_> = handed_over.into_iter().chain(rows(found)).collect();
    match output {
        Output::Json => {
            let result = serde_json::json!({ "message": message, "credentials": credentials });
            line(&serde_json::to_string_pretty(&result)?)?;
        }
        Output::Table if credentials.is_empty() => line(message)?,
        Output::Table => line(message).and_then(|()| output.rows(&credentials))?,
    }
    if has_suspended {
        remark(&format!(
            "To keep one working for its project: photon user hand-over {} NAME",
            shell_quote(user)
        ));
    }
    if has_ssh_keys {
        remark(
            "Instances keep accepting these SSH keys. Remove them with `photon vm key detach`, and then `photon vm key delete`.",
        );
    }
    remark("Credentials that are listed without an owner stay valid.");
    Ok(())
}
