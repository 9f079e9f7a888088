//! Starts and ends a user's session.
//!
//! A context's token file holds the session with a project as its scope, which [`crate::selection`] replaces for
//! one command. A plain token has no scope, and is never given one.

use std::{net::ToSocketAddrs as _, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
pub(crate) use photon_client::session::{current_project, is_in_use, read};
use photon_cluster::{
    cloud::{Empty, User, user_sessions_client::UserSessionsClient},
    login::{GetLoginMethodsRequest, LogInRequest, logins_client::LoginsClient},
};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::{CaPin, ClientTls, Token};
use tonic::{Code, Status, transport::Channel};

use super::{browser, fetch_ca, password, second_factor, url};
use crate::{
    connect::{nodes, request},
    context::Context,
    output::remark,
};

pub(super) const CLIENT: &str = concat!("photon ", env!("CARGO_PKG_VERSION"));

/// How a user proves who they are.
pub(super) enum Method {
    Password { user: String },
    Oidc { callback_port: u16 },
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
            let message = LogInRequest { user, password, client: CLIENT.to_owned(), ..Default::default() };
            second_factor::log_in(&mut client, message, timeout).await?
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

pub(crate) async fn current_user(context: &Context, timeout: Duration) -> Result<User> {
    let mut client = UserSessionsClient::new(nodes::voter_channel(context)?);
    Ok(client.get_current_user(request(Empty {}, timeout)).await?.into_inner())
}

/// Ends the session that a login has replaced. The login has succeeded, so a failure is only a warning.
pub(super) async fn end_replaced(session: Token, host: &str, ca: String, timeout: Duration) {
    let tls = ClientTls { ca_pem: Some(ca.into_bytes()), token: Some(session), ..ClientTls::default() };
    let log_out = async {
        let channel = tls.endpoint(&url(host, photon_cluster::API_PORT))?.connect_lazy();
        let mut client = UserSessionsClient::with_interceptor(channel, tls.bearer());
        match client.log_out(request(Empty {}, timeout)).await {
            Err(status) if status.code() != Code::Unauthenticated => Err(anyhow!(tls.explain(&status))),
            _ => Ok(()),
        }
    };
    if let Err(error) = log_out.await {
        remark(&format!(
            "warning: the previous session may still be valid: {error:#}; see: photon session list"
        ));
    }
}
