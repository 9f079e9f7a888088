//! `photon token`: manages the tokens that grant programs a role in a project.
//!
//! A token is printed only once, at creation, because the cloud stores only its hash.

mod join;
mod remote;

use std::{collections::HashMap, time::Duration};

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use metadata_store::FlareDbStore;
use photon_projects::{DEFAULT_PROJECT, EditError, Grant, StoredToken, TokenRecord, token_uses};
use serde::Serialize;

use crate::{
    context::{self, Context},
    failure::Misuse,
    login::session,
    outcome::report,
    output::{Output, Row, line, remark},
    project,
    service::duration::parse_duration,
    user::{Voter, time_or},
};

/// Subcommands for tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it only once, e.g. `photon token create ci --project shop --role editor >
    /// ci.token`.
    Create(Create),
    /// List tokens with their expiry and last use, without their secrets.
    List {
        /// List valid join tokens instead.
        #[arg(long)]
        join: bool,
    },
    /// Revoke a token. Takes effect in all services within seconds.
    Revoke {
        /// Token name, or join token ID.
        name: String,
        /// Revoke a join token.
        #[arg(long)]
        join: bool,
    },
}

/// Specification of a token.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Token name; identifies its owner in logs.
    #[arg(required_unless_present = "join")]
    name: Option<String>,
    /// Project name or ID. Default: the `default` project.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Role to grant.
    #[arg(long, value_enum, required_unless_present = "join")]
    role: Option<Role>,
    /// Create a node join token, and print the command to run on the new node.
    #[arg(long, conflicts_with_all = ["name", "project", "role"])]
    join: bool,
    /// Print a login command for another computer instead of the bare token.
    #[arg(long, conflicts_with = "join")]
    login: bool,
    /// Let the token expire after this time, such as 12h or 90d. Default: never.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "join")]
    expires_in: Option<Duration>,
    #[command(flatten)]
    ticket: join::JoinTokenOptions,
}

/// The role that a token grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Role {
    /// Read-only access to the project.
    Viewer,
    /// Read and write access to the project.
    Editor,
    /// All user operations in all projects.
    Admin,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Admin => "admin",
        }
    }
}

#[derive(Debug, Serialize)]
struct CreatedToken {
    name: String,
    role: &'static str,
    /// The project's id.
    project: Option<String>,
    token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    login: Option<String>,
}

#[derive(Debug, Serialize)]
struct TokenRow {
    name: String,
    role: String,
    /// The project's id.
    project: Option<String>,
    project_name: Option<String>,
    created_unix_ms: u64,
    expires_unix_ms: Option<u64>,
    last_used_unix_ms: Option<u64>,
}

impl TokenRow {
    /// `names` maps project IDs to names, and `uses` maps hashes to the time of their last use.
    fn new(stored: StoredToken, names: &HashMap<String, String>, uses: &HashMap<String, u64>) -> Self {
        let TokenRecord { name, grant, created_unix_ms } = stored.token;
        let project = grant.project().map(str::to_owned);
        let project_name = project.as_ref().and_then(|id| names.get(id)).cloned();
        Self {
            name,
            role: grant.role().to_owned(),
            project,
            project_name,
            created_unix_ms,
            expires_unix_ms: stored.expires_unix_ms,
            last_used_unix_ms: uses.get(&stored.sha256).copied(),
        }
    }
}

impl Row for TokenRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "ROLE", "PROJECT", "EXPIRES", "LAST USED"];

    fn cells(&self) -> Vec<String> {
        let project = self.project_name.as_ref().or(self.project.as_ref());
        let is_expired = self.expires_unix_ms.is_some_and(|expires| expires <= photon_records::unix_ms());
        vec![
            self.name.clone(),
            self.role.clone(),
            project.cloned().unwrap_or_else(|| "all".to_owned()),
            if is_expired { "expired".to_owned() } else { time_or(self.expires_unix_ms, "never") },
            time_or(self.last_used_unix_ms, "-"),
        ]
    }
}

/// Runs a `photon token` subcommand. Fails if the context has no FlareDB, or if FlareDB is unreachable or
/// rejects the change.
pub(crate) async fn run(
    command: TokenCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    match command {
        TokenCommand::Create(args) => create(args, &context, output, timeout_s).await,
        TokenCommand::List { join: true } => join::list(&context, output, timeout_s).await,
        TokenCommand::List { join: false } => Ok(output.rows(&list(&context, timeout_s).await?)?),
        TokenCommand::Revoke { name, join } => {
            revoke(&name, join, context, timeout_s).await?;
            Ok(report(&format!("revoked {name}; services refuse it within seconds"))?)
        }
    }
}

async fn revoke(name: &str, is_join_token: bool, context: Context, timeout_s: u64) -> Result<()> {
    if !is_join_token && session::read(&context).is_some() {
        return remote::revoke(&Voter::connect(context, timeout_s)?, name.to_owned()).await;
    }
    let editor = project::open(&context, timeout_s).await?;
    let editor = editor.ok_or_else(|| EditError::Missing { what: "token", name: name.to_owned() })?;
    if is_join_token {
        editor.revoke_join_token(name).await?;
    } else {
        editor.revoke_token(name).await?;
    }
    Ok(())
}

async fn create(args: Create, context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let Create { name, project, role, join, login, expires_in, ticket } = args;
    if join {
        return join::create(&ticket, context, output, timeout_s).await;
    }
    let (Some(name), Some(role)) = (name, role) else {
        return Err(Misuse("give a name and --role, or --join".to_owned()).into());
    };
    if role == Role::Admin && project.is_some() {
        let message = "the admin role applies to all projects; leave out --project, or choose --role editor";
        return Err(Misuse(message.to_owned()).into());
    }
    let command = login.then(|| crate::login::command_prefix(context, &name)).transpose()?;
    let (token, project) = if expires_in.is_some() || session::read(context).is_some() {
        remote::create(&Voter::connect(context.clone(), timeout_s)?, name.clone(), role, project, expires_in)
            .await?
    } else {
        let editor = project::open_or_create(context, timeout_s).await?;
        let project = editor.project(project.as_deref().unwrap_or(DEFAULT_PROJECT)).await?.id;
        let grant = match role {
            Role::Viewer => Grant::Viewer { project },
            Role::Editor => Grant::Editor { project },
            Role::Admin => Grant::Admin,
        };
        let project = grant.project().map(str::to_owned);
        (editor.create_token(&name, grant).await?.expose().to_owned(), project)
    };
    let login = command.map(|command| command + &token);
    let hint = match login {
        Some(_) => {
            "This command contains the token and is shown only once. Run it on the token owner's computer."
                .to_owned()
        }
        None => setup_hint(&name, context),
    };
    match output {
        Output::Table => line(login.as_ref().unwrap_or(&token))?,
        Output::Json => {
            let role = role.name();
            line(&serde_json::to_string_pretty(&CreatedToken { name, role, project, token, login })?)?;
        }
    }
    remark(&hint);
    Ok(())
}

/// Returns instructions for setting up a context with the new token.
fn setup_hint(name: &str, context: &Context) -> String {
    let storage = context.lightningstor_endpoint.as_deref().unwrap_or("URL");
    let lb = context.fiberlb_endpoint.iter().map(|url| format!(" --fiberlb-endpoint {url}"));
    let networking = context.prismnet_endpoint.iter().map(|url| format!(" --prismnet-endpoint {url}"));
    let compute = context.plasmavmc_endpoint.iter().map(|url| format!(" --plasmavmc-endpoint {url}"));
    let dns = context.flashdns_endpoint.iter().map(|url| format!(" --flashdns-endpoint {url}"));
    let other_endpoints: String = lb.chain(networking).chain(compute).chain(dns).collect();
    format!(
        "The token is shown only once, and becomes valid within seconds. Save it in a file that no other \
         user can read, and reference the file in a context:\n  photon context set {name} --lightningstor-endpoint \
         {storage}{other_endpoints} --ca {} --token-file {name}.token",
        context.ca.display()
    )
}

async fn list(context: &Context, timeout_s: u64) -> Result<Vec<TokenRow>> {
    if session::read(context).is_some() {
        return remote::list(&Voter::connect(context.clone(), timeout_s)?).await;
    }
    let Some(editor) = project::open(context, timeout_s).await? else { return Ok(Vec::new()) };
    if let count @ 1.. = editor.join_tokens().await?.len() {
        remark(&format!("join tokens that still work: {count}; see: photon token list --join"));
    }
    let projects = editor.projects().await?.into_iter();
    let names = projects.map(|project| (project.id, project.name)).collect();
    let uses = match FlareDbStore::over(project::database(context, timeout_s)?, token_uses::NAMESPACE, false)
        .await
    {
        // A cloud without `photon-join` records no uses.
        Err(metadata_store::OpenError::Namespace { .. }) => HashMap::new(),
        store => token_uses::read_all(&store?).await?,
    };
    let tokens = editor.stored_tokens().await?.into_iter();
    let mut rows: Vec<_> = tokens.map(|stored| TokenRow::new(stored, &names, &uses)).collect();
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}
