//! `photon token`: manages the tokens that grant programs a role in a project.
//!
//! A token is printed only once, at creation, because the cloud stores only its hash.

pub(crate) mod join;

use std::{collections::HashMap, time::Duration};

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use photon_client::operations::tokens;
use photon_cluster::cloud::{
    CreateExpiringTokenRequest, CreateTokenRequest, ListTokensRequest, RevokeTokenRequest, TokenDetails,
    token_lifetimes_client::TokenLifetimesClient, tokens_client::TokensClient,
};
use photon_projects::{DEFAULT_PROJECT, EditError, token_uses};
use serde::Serialize;

use crate::{
    connect::flaredb,
    context::{self, Context},
    convention::json,
    failure::Misuse,
    login::session,
    outcome::report,
    output::{Output, Row, line, remark},
    project,
    route::{Route, full_as_conflict},
    selection::{self, lookup::Project},
    service::{collect_pages, duration::parse_duration},
    user::{Voter, credentials::Owner, known_time, role, time_or},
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
    /// Project name or ID. Default: the selected project, else `default`.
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
    /// Let the token expire after this time, such as 12h or 90d. Default: never, or 1h for a join token.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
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
    #[serde(flatten, serialize_with = "json::project_id")]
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
    #[serde(flatten, serialize_with = "json::project_id")]
    project: Option<String>,
    project_name: Option<String>,
    created_unix_ms: u64,
    expires_unix_ms: Option<u64>,
    last_used_unix_ms: Option<u64>,
    #[serde(flatten)]
    owner: Owner,
}

impl TokenRow {
    /// `names` maps project IDs to names.
    fn new(token: TokenDetails, names: &HashMap<String, String>) -> Self {
        Self {
            name: token.name,
            role: token.role,
            project_name: names.get(&token.project_id).cloned(),
            project: Some(token.project_id).filter(|id| !id.is_empty()),
            created_unix_ms: token.created_unix_ms,
            expires_unix_ms: known_time(token.expires_unix_ms),
            last_used_unix_ms: known_time(token.last_used_unix_ms),
            owner: token.owner.map(|owner| Owner::new(owner.user, owner.state)).unwrap_or_default(),
        }
    }
}

impl Row for TokenRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "ROLE", "PROJECT", "EXPIRES", "LAST USED", "OWNER"];

    fn cells(&self) -> Vec<String> {
        let project = self.project_name.as_ref().or(self.project.as_ref());
        let is_expired = self.expires_unix_ms.is_some_and(|expires| expires <= photon_records::unix_ms());
        vec![
            self.name.clone(),
            self.role.clone(),
            project.cloned().unwrap_or_else(|| "all".to_owned()),
            if is_expired { "expired".to_owned() } else { time_or(self.expires_unix_ms, "never") },
            time_or(self.last_used_unix_ms, "-"),
            self.owner.cell(),
        ]
    }
}

/// Runs a `photon token` subcommand.
pub(crate) async fn run(
    command: TokenCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    match command {
        TokenCommand::Create(args) => create(args, &context, output, timeout_s).await,
        TokenCommand::List { join } => {
            let route = Route::select(context, timeout_s).await?;
            if join { join::print(&route, output).await } else { Ok(output.rows(&list(&route).await?)?) }
        }
        TokenCommand::Revoke { name, join } => {
            let route = Route::select(context, timeout_s).await?;
            if join {
                join::revoke(&route, &name).await?;
            } else {
                revoke(&route, &name).await?;
            }
            Ok(report(&format!("revoked {name}; services refuse it within seconds"))?)
        }
    }
}

fn not_found(name: &str) -> EditError {
    EditError::Missing { what: "token", name: name.to_owned() }
}

async fn revoke(route: &Route, name: &str) -> Result<()> {
    match route {
        Route::Api(voter) => {
            let request = voter.request(RevokeTokenRequest {
                name: name.to_owned(),
                project: selection::project().unwrap_or_default(),
            });
            TokensClient::new(voter.channel.clone()).revoke_token(request).await?;
        }
        Route::Direct(access) => {
            let editor = access.open().await?.ok_or_else(|| not_found(name))?;
            let project_id = match selection::project() {
                Some(project) => Some(editor.project(&project).await?.id),
                None => None,
            };
            editor.revoke_stored_token(&editor.token(name, project_id.as_deref()).await?).await?;
        }
    }
    Ok(())
}

async fn create(args: Create, context: &Context, output: Output, timeout_s: u64) -> Result<()> {
    let Create { name, project, role, join, login, expires_in, ticket } = args;
    if join {
        return join::create(&ticket, expires_in, &Route::select(context.clone(), timeout_s).await?, output)
            .await;
    }
    let (Some(name), Some(role)) = (name, role) else {
        return Err(Misuse("give a name and --role, or --join".to_owned()).into());
    };
    if role == Role::Admin && project.is_some() {
        let message = "the admin role applies to all projects; leave out --project, or choose --role editor";
        return Err(Misuse(message.to_owned()).into());
    }
    let command = login.then(|| crate::login::command_prefix(context, &name)).transpose()?;
    let route = match expires_in {
        // Only a voter knows whether all nodes understand expiry.
        Some(_) => Route::Api(Voter::connect(context.clone(), timeout_s)?),
        None => Route::select(context.clone(), timeout_s).await?,
    };
    let project = project.or_else(selection::project);
    let project = match role {
        Role::Admin => None,
        _ => {
            let project = match project {
                Some(project) => project,
                None => default_project(&route).await?,
            };
            Some(project_id(&route, &project).await?)
        }
    };
    let request = CreateTokenRequest {
        name: name.clone(),
        role: role.name().to_owned(),
        project: project.clone().unwrap_or_default(),
    };
    let token = match &route {
        Route::Api(voter) => create_at(voter, request, expires_in).await?,
        Route::Direct(access) => {
            let (token, _project_id) = tokens::create(&access.open_or_create().await?, request, None).await?;
            token.expose().to_owned()
        }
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

/// Returns the project of a member's session, and `default` for an operator.
async fn default_project(route: &Route) -> Result<String> {
    let scope = match route {
        Route::Api(voter) if role::is_member(voter).await? => session::current_project(&voter.context),
        _ => None,
    };
    Ok(scope.unwrap_or_else(|| DEFAULT_PROJECT.to_owned()))
}

async fn project_id(route: &Route, id_or_name: &str) -> Result<String> {
    let projects = project::list(route).await?;
    let by_id = projects.iter().find(|project| project.id == id_or_name);
    let found = by_id.or_else(|| projects.iter().find(|project| project.name == id_or_name));
    Ok(found.ok_or_else(|| EditError::Missing { what: "project", name: id_or_name.to_owned() })?.id.clone())
}

/// Returns the new token's secret.
async fn create_at(voter: &Voter, request: CreateTokenRequest, lifetime: Option<Duration>) -> Result<String> {
    let channel = voter.channel.clone();
    let response = match lifetime {
        Some(lifetime) => {
            let CreateTokenRequest { name, role, project } = request;
            let lifetime_s = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
            let request = CreateExpiringTokenRequest { name, role, project, lifetime_s };
            TokenLifetimesClient::new(channel).create_expiring_token(voter.request(request)).await
        }
        None => TokensClient::new(channel).create_token(voter.request(request)).await,
    };
    Ok(response.map_err(full_as_conflict)?.into_inner().token)
}

/// Returns instructions for setting up a context with the new token.
fn setup_hint(name: &str, context: &Context) -> String {
    let database = Some(flaredb::endpoints(context).join(",")).filter(|urls| !urls.is_empty());
    let endpoints = [
        ("lightningstor", &context.lightningstor_endpoint),
        ("fiberlb", &context.fiberlb_endpoint),
        ("prismnet", &context.prismnet_endpoint),
        ("plasmavmc", &context.plasmavmc_endpoint),
        ("flashdns", &context.flashdns_endpoint),
        ("flaredb", &database),
    ];
    let options: String = endpoints
        .into_iter()
        .filter_map(|(service, url)| Some(format!(" --{service}-endpoint {}", url.as_ref()?)))
        .collect();
    format!(
        "The token is shown only once, and becomes valid within seconds. Save it in a file that no other \
         user can read, and reference the file in a context:\n  photon context set {name}{options} --ca {} \
         --token-file {name}.token",
        context.ca.display()
    )
}

async fn list(route: &Route) -> Result<Vec<TokenRow>> {
    if let Some(project) = selection::project() {
        // An unknown project is an error, not an empty list.
        project_id(route, &project).await?;
    }
    let tokens = list_details(route).await?;
    // An older voter cannot list join tokens.
    if let Ok(count @ 1..) = join::list(route).await.map(|tokens| tokens.len()) {
        remark(&format!("join tokens that still work: {count}; see: photon token list --join"));
    }
    let names = project::list(route).await?.into_iter().map(|project| (project.id, project.name)).collect();
    let mut rows: Vec<_> = tokens.into_iter().map(|token| TokenRow::new(token, &names)).collect();
    rows.retain(|row| {
        let id = row.project.as_deref().unwrap_or_default();
        selection::includes(id, row.project_name.as_deref().unwrap_or_default())
    });
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

async fn list_details(route: &Route) -> Result<Vec<TokenDetails>> {
    match route {
        Route::Api(voter) => {
            let mut client = TokenLifetimesClient::new(voter.channel.clone());
            collect_pages(async |page_token| {
                let request = voter.request(ListTokensRequest { page_token });
                let page = client.list_token_details(request).await?.into_inner();
                Ok((page.tokens, page.next_page_token))
            })
            .await
        }
        Route::Direct(access) => {
            let Some(editor) = access.open().await? else { return Ok(Vec::new()) };
            let uses = match access.open_store(token_uses::NAMESPACE).await? {
                Some(store) => token_uses::read_all(&store).await?,
                // A cloud without `photon-join` records no uses.
                None => HashMap::new(),
            };
            let mut details = Vec::new();
            for stored in editor.stored_tokens().await? {
                let state = match &stored.owner {
                    Some(owner) => Some(editor.owner_state(owner).await?),
                    None => None,
                };
                details.push(tokens::details(stored, state, &uses));
            }
            Ok(details)
        }
    }
}

pub(crate) async fn project_of_token(
    context: Context,
    name: &str,
    timeout_s: u64,
) -> Result<Option<Project>> {
    let route = Route::select(context, timeout_s).await?;
    let projects = project::list(&route).await?;
    let owner = |token: TokenDetails| {
        let project = projects.iter().find(|project| project.id == token.project_id);
        Project {
            name: project.map(|project| project.name.clone()).unwrap_or_default(),
            id: token.project_id,
        }
    };
    let tokens = list_details(&route).await?.into_iter().filter(|token| token.name == name);
    // Members of several projects may use the same name.
    Ok(tokens.map(owner).min_by_key(|project| !selection::includes(&project.id, &project.name)))
}
