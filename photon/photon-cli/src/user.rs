//! `photon user`: the people who log in. Its submodules have `photon role`, `session` and `oidc`.

pub(crate) mod credentials;
mod identity;
pub(crate) mod oidc;
pub(crate) mod role;
pub(crate) mod session;
mod totp;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use photon_cluster::cloud::{
    self, ChangePasswordRequest, CreateUserRequest, ListUsersRequest, ResetPasswordRequest, UserRequest,
    UserWithPassword, user_sessions_client::UserSessionsClient, users_client::UsersClient,
};
use photon_runtime::operator::{NonInteractive, confirm};
use serde::Serialize;
use tonic::Request;

use self::role::Grant;
use crate::{
    connect::{AuthChannel, nodes, request},
    context::{self, Context},
    login::{self, password},
    outcome::report,
    output::{Output, Row, line, remark},
    service::collect_pages,
    timestamp::format_time,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon user create ada@example.org
  photon role grant editor --user ada@example.org --project shop
  photon user list
  photon user disable ada@example.org
  photon user change-password";
/// Users and groups may each have a hundred roles.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a user, and print a random password once. Give the user roles with `photon role grant`.
    Create {
        /// Login name, such as an email address. Case is ignored.
        name: String,
        /// Read the password from the terminal or stdin instead.
        #[arg(long)]
        ask_password: bool,
    },
    /// Create a user for the first login through the OIDC provider with this verified address.
    Invite {
        /// Email address, which becomes the user's name.
        email: String,
    },
    /// List users with their roles.
    List,
    /// End a user's sessions, refuse further logins, and suspend and list the user's credentials.
    Disable {
        /// User name or ID.
        user: String,
        /// First hand the user's credentials to their projects, like `photon user hand-over --all`.
        #[arg(long)]
        hand_over: bool,
    },
    /// Let a disabled user log in again, and resume the user's credentials.
    Enable {
        /// User name or ID.
        user: String,
    },
    /// Delete a user. A user of the OIDC provider comes back at the next login; disable the user instead.
    Delete {
        /// User name or ID.
        user: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Give a user a new random password, print it once, and end the user's sessions.
    ResetPassword {
        /// User name or ID.
        user: String,
        /// Read the password from the terminal or stdin instead.
        #[arg(long)]
        ask_password: bool,
    },
    /// Change your own password, and end your other sessions. Without a terminal, stdin has the current and
    /// the new password on one line each.
    ChangePassword,
    /// List the tokens and keys that depend on a user, and the user's SSH keys.
    Credentials {
        /// User name or ID.
        user: String,
    },
    /// Hand a user's credentials to their projects for good, so that they work without the user.
    HandOver(credentials::HandOver),
    /// Let an existing user log in through the OIDC provider, in place of a password or an earlier identity.
    Link(identity::Link),
    /// Remove a user's OIDC identity and invitation.
    Unlink {
        /// User name or ID.
        user: String,
    },
    /// Manage authenticators as the second factor of passwords.
    #[command(subcommand)]
    Totp(totp::Command),
}

/// A connection to a voter's API.
pub(crate) struct Voter {
    pub(crate) context: Context,
    pub(crate) channel: AuthChannel,
    timeout: Duration,
}

impl Voter {
    pub(crate) fn connect(context: Context, timeout_s: u64) -> Result<Self> {
        Self::connect_without(context, "", timeout_s)
    }

    /// Connects to any voter other than the one named `except`.
    pub(crate) fn connect_without(context: Context, except: &str, timeout_s: u64) -> Result<Self> {
        Ok(Self {
            channel: nodes::channel_to_voter(&context, except)?,
            context,
            timeout: Duration::from_secs(timeout_s),
        })
    }

    /// Wraps a message in a request with this command's timeout.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }

    fn users(&self) -> UsersClient<AuthChannel> {
        UsersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    fn sessions(&self) -> UserSessionsClient<AuthChannel> {
        UserSessionsClient::new(self.channel.clone())
    }

    async fn list_users(&self) -> Result<Vec<cloud::User>> {
        collect_pages(async |page_token| {
            let page =
                self.users().list_users(self.request(ListUsersRequest { page_token })).await?.into_inner();
            Ok((page.users, page.next_page_token))
        })
        .await
    }

    /// Prints how another computer logs in, if one can reach the cloud.
    fn remark_login_command(&self, arguments: &str) {
        if let Ok(command) = login::command_for_cloud(&self.context, login::DEFAULT_NAME) {
            remark(&format!("Log in to the web console, or with: {command} {arguments}"));
        }
    }
}

#[derive(Debug, Serialize)]
struct UserRow {
    id: String,
    name: String,
    is_disabled: bool,
    roles: Vec<Grant>,
    issuer: Option<String>,
    subject: Option<String>,
    invited_email: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    has_totp: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    needs_totp: Option<bool>,
    created_unix_ms: u64,
    last_login_unix_ms: Option<u64>,
    /// Only right after it was generated.
    #[serde(skip_serializing_if = "String::is_empty")]
    password: String,
}

impl From<cloud::User> for UserRow {
    fn from(user: cloud::User) -> Self {
        Self {
            id: user.id,
            name: user.name,
            is_disabled: user.is_disabled,
            roles: user.roles.into_iter().map(Grant::from).collect(),
            issuer: non_empty(user.issuer),
            subject: non_empty(user.subject),
            invited_email: non_empty(user.invited_email),
            has_totp: None,
            needs_totp: None,
            created_unix_ms: user.created_unix_ms,
            last_login_unix_ms: known_time(user.last_login_unix_ms),
            password: String::new(),
        }
    }
}

impl UserRow {
    fn login_method(&self) -> &'static str {
        match self {
            Self { invited_email: Some(_), .. } => "invited",
            Self { issuer: Some(_), .. } => "oidc",
            Self { has_totp: Some(true), .. } => "password, TOTP",
            Self { needs_totp: Some(true), .. } => "password, must set up TOTP",
            _ => "password",
        }
    }
}

impl Row for UserRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "STATE", "LOGIN", "ROLES", "LAST LOGIN"];

    fn cells(&self) -> Vec<String> {
        let roles: Vec<_> = self.roles.iter().map(Grant::to_string).collect();
        vec![
            self.name.clone(),
            if self.is_disabled { "disabled" } else { "enabled" }.to_owned(),
            self.login_method().to_owned(),
            roles.join(", "),
            time_or(self.last_login_unix_ms, "never"),
        ]
    }
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// The API uses 0 for a time that does not exist.
pub(crate) fn known_time(unix_ms: u64) -> Option<u64> {
    (unix_ms > 0).then_some(unix_ms)
}

pub(crate) fn time_or(unix_ms: Option<u64>, absent: &str) -> String {
    unix_ms.map_or_else(|| absent.to_owned(), format_time)
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let voter = Voter::connect(context::load(context)?, timeout_s)?;
    let new_password = |is_asked: bool| if is_asked { password::read_new() } else { Ok(String::new()) };
    match command {
        Command::Create { name, ask_password } => {
            let message = CreateUserRequest { name, password: new_password(ask_password)? };
            let created = voter.users().create_user(voter.request(message)).await?.into_inner();
            let name = print_password(created, output)?;
            let name = if name.contains('\'') { format!("\"{name}\"") } else { name };
            remark(&format!(
                "Give the user a role with: photon role grant editor --user {name} --project NAME"
            ));
            voter.remark_login_command(&format!("--user {name}"));
        }
        Command::Invite { email } => identity::invite(&voter, email, output).await?,
        Command::Link(arguments) => identity::link(&voter, arguments).await?,
        Command::Unlink { user } => identity::unlink(&voter, user).await?,
        Command::Credentials { user } => credentials::list(&voter, &user, output).await?,
        Command::HandOver(arguments) => credentials::hand_over(&voter, arguments, output).await?,
        Command::Totp(command) => totp::run(&voter, command, output).await?,
        Command::List => {
            let mut rows: Vec<_> = voter.list_users().await?.into_iter().map(UserRow::from).collect();
            totp::annotate(&voter, &mut rows).await?;
            output.rows(&rows)?;
        }
        Command::Disable { user, hand_over } => credentials::disable(&voter, user, hand_over, output).await?,
        Command::Enable { user } => {
            let user = voter.users().enable_user(voter.request(UserRequest { user })).await?.into_inner();
            report(&format!("enabled {}", user.name))?;
        }
        Command::Delete { user, yes } => {
            confirm(
                &format!("This deletes the user {user}, and suspends the user's credentials."),
                yes,
                NonInteractive::Done,
            )?;
            credentials::delete(&voter, user, output).await?;
        }
        Command::ResetPassword { user, ask_password } => {
            let message = ResetPasswordRequest { user, password: new_password(ask_password)? };
            print_password(voter.users().reset_password(voter.request(message)).await?.into_inner(), output)?;
        }
        Command::ChangePassword => {
            let current_password = password::read("Current password")?;
            let message = ChangePasswordRequest { current_password, new_password: password::read_new()? };
            voter
                .sessions()
                .change_password(voter.request(message))
                .await
                .map_err(login::session::without_hint)?;
            report("changed your password and ended your other sessions")?;
        }
    }
    Ok(())
}

/// Prints the generated password, if there is one, and returns the user's name.
fn print_password(response: UserWithPassword, output: Output) -> Result<String> {
    let user = response.user.context("the response has no user")?;
    let row = UserRow { password: response.password, ..user.into() };
    if output == Output::Json || row.password.is_empty() {
        output.row(&row)?;
    } else {
        line(&row.password)?;
        remark(&format!("This is the password of {}. It is shown only once.", row.name));
    }
    Ok(row.name)
}
