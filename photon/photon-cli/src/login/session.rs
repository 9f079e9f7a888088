//! Starts a user's session, and selects the project in which its calls act.
//!
//! A context's token file holds the session with its default project as the scope. `--project` replaces the
//! scope for one command. A plain token has no scope, and is never given one.

use std::{net::ToSocketAddrs as _, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::ArgMatches;
pub(crate) use photon_client::session::{current_project, is_in_use, read};
use photon_cluster::{
    cloud::{Empty, RoleGrant, User, user_sessions_client::UserSessionsClient},
    login::{GetLoginMethodsRequest, LogInRequest, logins_client::LoginsClient},
};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::{CaPin, ClientTls, Token};
use tonic::{Code, Status, transport::Channel};

use super::{browser, fetch_ca, password, url, write_atomically};
use crate::{
    connect::{nodes, request},
    context::Context,
};

/// Selects the project of commands that have no `--project`.
const PROJECT_VARIABLE: &str = "PHOTON_PROJECT";
pub(super) const CLIENT: &str = concat!("photon ", env!("CARGO_PKG_VERSION"));

/// How a user proves who they are.
pub(super) enum Method {
    Password { user: String },
    Oidc { callback_port: u16 },
}

/// Notes the project that the command line or the environment names.
pub(crate) fn note_project(matches: &ArgMatches) {
    let commands = std::iter::successors(Some(matches), |matches| Some(matches.subcommand()?.1));
    let mut projects = commands.filter_map(|matches| matches.try_get_one::<String>("project").ok().flatten());
    let project = projects.find(|project| !project.is_empty()).cloned();
    if let Some(project) = project.or_else(|| std::env::var(PROJECT_VARIABLE).ok()) {
        photon_client::session::select_project(project);
    }
}

/// Logs in at the first voter that has the pinned CA and a quorum. Returns the session, scoped to `project`.
pub(super) async fn start(
    method: Method,
    voters: &[String],
    pin: CaPin,
    project: Option<&str>,
    timeout: Duration,
) -> Result<Token> {
    let mut client = connect(voters, pin, timeout).await?;
    let session = match method {
        Method::Password { user } => {
            let password = password::read(&format!("Password of {user}"))?;
            let message = LogInRequest { user, password, client: CLIENT.to_owned() };
            client.log_in(request(message, timeout)).await.map_err(without_hint)?.into_inner()
        }
        Method::Oidc { callback_port } => browser::log_in(&mut client, callback_port, timeout).await?,
    };
    let token: Token = session.token.parse()?;
    token.with_scope(project.unwrap_or(DEFAULT_PROJECT)).context("the context's project is malformed")
}

/// The usual hints for these codes are about a context's token, and not about a password.
pub(crate) fn without_hint(status: Status) -> anyhow::Error {
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => anyhow!("{}", status.message()),
        _ => status.into(),
    }
}

async fn connect(voters: &[String], pin: CaPin, timeout: Duration) -> Result<LoginsClient<Channel>> {
    let mut failure = anyhow!("{} is neither an address nor a resolvable name", voters.join(","));
    for voter in voters {
        for socket in (voter.as_str(), photon_cluster::PORT).to_socket_addrs().into_iter().flatten() {
            let attempt = async {
                let (host, ca) = fetch_ca(voter, socket, pin)?;
                let tls = ClientTls { ca_pem: Some(ca.into_bytes()), ..ClientTls::default() };
                let mut client =
                    LoginsClient::new(tls.endpoint(&url(&host, photon_cluster::PORT))?.connect_lazy());
                match client.get_login_methods(request(GetLoginMethodsRequest {}, timeout)).await {
                    Err(status) if status.code() == Code::Unimplemented => {
                        bail!("{voter} is not a voter, or its release has no users")
                    }
                    response => Ok(response.map(|_| client)?),
                }
            };
            match attempt.await {
                Ok(client) => return Ok(client),
                Err(error) => failure = error,
            }
        }
    }
    Err(failure)
}

async fn current_user(context: &Context, timeout: Duration) -> Result<User> {
    let mut client = UserSessionsClient::new(nodes::voter_channel(context)?);
    Ok(client.get_current_user(request(Empty {}, timeout)).await?.into_inner())
}

/// Stores the session's default project, and describes the result. Without `requested`, keeps the stored one if
/// the user has a role there, and otherwise takes the first.
pub(super) async fn select_project(
    context: &Context,
    requested: Option<&str>,
    timeout: Duration,
) -> Result<String> {
    let session =
        read(context).context("the context has a token, whose project is fixed; log in as a user")?;
    let User { name, roles, .. } = current_user(context, timeout).await?;
    if roles.iter().any(|grant| grant.project_id.is_empty()) {
        return Ok(format!("{name} is an operator, and selects a project with each command's --project"));
    }
    let find = |project: &str| {
        roles.iter().find(|grant| grant.project_id == project || grant.project_name == project)
    };
    let grant = match requested {
        Some(project) => Some(find(project).ok_or_else(|| {
            Status::not_found(format!("{name} has no role in project {project:?}; see: photon whoami"))
        })?),
        None => session.scope().and_then(find).or_else(|| roles.first()),
    };
    let Some(RoleGrant { project_id, project_name, .. }) = grant else {
        return Ok(format!("{name} has no role yet; ask an operator for one"));
    };
    let scoped = session.with_scope(project_id).context("the project's ID is malformed")?;
    write_atomically(&context.token_file, scoped.expose())?;
    Ok(format!("{name} works in project {project_name}"))
}
