//! Connection options of the CLI: endpoints and credentials. Defaults come from `photon`'s context.

use std::{error::Error as _, path::PathBuf, time::Duration};

use anyhow::{Result, bail};
use chainfire_client::{Client, ClientConfig, Tls, User};
use chainfire_proto::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient};
use chainfire_store::refusal;
use clap::Args;
use photon_runtime::{
    ClientTls, Secret,
    client::BearerToken,
    operator::{ConnectionOptions, ConnectionTarget, Misuse},
};
use tonic::{
    Code, Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use super::failure::RpcError;

/// The client URL of a node with the default configuration.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:2379";

/// A channel that adds the operator's tokens to every request.
pub(crate) type AuthChannel = InterceptedService<Channel, Tokens>;

/// The operator's PhotonCloud token and etcd user token.
#[derive(Clone, Default)]
pub(crate) struct Tokens {
    bearer: BearerToken,
    user: Option<MetadataValue<Ascii>>,
}

impl Interceptor for Tokens {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let mut request = self.bearer.call(request)?;
        if let Some(token) = &self.user {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// Endpoints and credentials.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub(crate) struct Connect {
    /// `photon` context that supplies omitted options. Default: the current context.
    #[arg(long, global = true, env = "PHOTON_CONTEXT", value_name = "NAME")]
    context: Option<String>,
    /// Node endpoints, e.g. https://db1:2379,https://db2:2379; one reachable node is enough. Default: from
    /// the context, or http://127.0.0.1:2379.
    #[arg(long, global = true, value_delimiter = ',', env = "CHAINFIRE_ENDPOINTS", value_name = "URL")]
    endpoints: Vec<String>,
    /// The CA that signed the nodes' certificates (PEM).
    #[arg(long, global = true, env = "CHAINFIRE_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM); requires --key.
    #[arg(long, global = true, env = "CHAINFIRE_CERT", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Client private key (PEM).
    #[arg(long, global = true, env = "CHAINFIRE_KEY", value_name = "FILE")]
    key: Option<PathBuf>,
    /// Operator token file, for the nodes' `server.listen` port.
    #[arg(long, global = true, env = "CHAINFIRE_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// NAME:PASSWORD, if etcd authentication is enabled. Prefer the environment variable.
    #[arg(long, global = true, env = "CHAINFIRE_USER", hide_env_values = true)]
    user: Option<Secret>,
    /// Request timeout in seconds. Default: 10.
    #[arg(long, global = true, env = "CHAINFIRE_TIMEOUT_S", value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    timeout_s: Option<u64>,
    /// Request timeout in milliseconds.
    #[arg(long, global = true, env = "CHAINFIRE_TIMEOUT_MS", value_name = "MILLISECONDS", hide_short_help = true, value_parser = clap::value_parser!(u64).range(1..))]
    timeout_ms: Option<u64>,
}

impl Connect {
    /// Tries each endpoint in turn, logged in as `--user`, until one responds.
    pub(crate) async fn try_endpoints<T>(
        &self,
        send: impl AsyncFn(&str, AuthChannel) -> Result<T>,
    ) -> Result<T> {
        let mut last_error = None;
        let ConnectionTarget { endpoints, credentials, .. } = self.resolve_target()?;
        for endpoint in &endpoints {
            let attempt = async {
                let channel = self.channel(&credentials, endpoint)?;
                let user = self.log_in(channel.clone()).await?;
                send(
                    endpoint,
                    InterceptedService::new(channel, Tokens { bearer: credentials.bearer(), user }),
                )
                .await
            };
            let error = match attempt.await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let error = match error.downcast() {
                Ok(status) if is_definite_rejection(&status) => {
                    return Err(self.explain_status(&status)?.into());
                }
                Ok(status) => self.explain_status(&status)?.into(),
                Err(other) => other,
            };
            last_error = Some(error.context(format!("{endpoint} did not answer")));
        }
        match last_error {
            Some(error) => Err(error),
            None => bail!("no endpoints are configured; use --endpoints"),
        }
    }

    /// Returns a lazy channel to one node, without an etcd user token.
    pub(crate) fn auth_channel(&self, endpoint: &str) -> Result<AuthChannel> {
        let ConnectionTarget { credentials, .. } = self.resolve_target()?;
        let tokens = Tokens { bearer: credentials.bearer(), user: None };
        Ok(InterceptedService::new(self.channel(&credentials, endpoint)?, tokens))
    }

    fn channel(&self, credentials: &ClientTls, endpoint: &str) -> Result<Channel> {
        Ok(credentials.endpoint(endpoint)?.timeout(self.timeout()).connect_lazy())
    }

    /// Fetches a token for `--user`. Returns `None` if no user was given or authentication is disabled.
    async fn log_in(&self, node: Channel) -> Result<Option<MetadataValue<Ascii>>> {
        let Some(User { name, password }) = self.user.as_ref().map(parse_user).transpose()? else {
            return Ok(None);
        };
        match AuthClient::new(node).authenticate(self.request(AuthenticateRequest { name, password })).await {
            Ok(response) => {
                let mut token: MetadataValue<Ascii> = response.into_inner().token.parse()?;
                token.set_sensitive(true);
                Ok(Some(token))
            }
            Err(status) if status.message() == refusal::AUTH_NOT_ENABLED.message => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Converts a status into an error with a readable explanation.
    pub(crate) fn explain_status(&self, status: &Status) -> Result<RpcError> {
        // Only transport errors have a source. Their status code is unreliable.
        let code = if status.source().is_some() { Code::Unavailable } else { status.code() };
        Ok(RpcError { message: self.resolve_target()?.credentials.explain(status), code })
    }

    /// The URL scheme of the peer ports: `https` if a CA is configured.
    pub(crate) fn scheme(&self) -> Result<&'static str> {
        Ok(if self.resolve_target()?.credentials.ca_pem().is_some() { "https" } else { "http" })
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout());
        request
    }

    /// A client of the store.
    pub(crate) fn client(&self) -> Result<Client> {
        let ConnectionTarget { endpoints, credentials, .. } = self.resolve_target()?;
        let identity = credentials.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
        let tls = credentials.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity });
        let config = ClientConfig {
            tls: tls.and_then(|tls| tls.for_endpoints(&endpoints)),
            endpoints,
            user: self.user.as_ref().map(parse_user).transpose()?,
            request_timeout: self.timeout(),
            ..ClientConfig::default()
        };
        Ok(Client::new(config)?)
    }

    fn resolve_target(&self) -> Result<ConnectionTarget> {
        if self.cert.is_some() != self.key.is_some() {
            return Err(Misuse("--cert and --key must be used together".to_owned()).into());
        }
        let options = ConnectionOptions {
            context: self.context.clone(),
            endpoints: self.endpoints.clone(),
            ca: self.ca.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            token_file: self.token_file.clone(),
        };
        Ok(options.resolve(|context| context.chainfire_endpoints.clone(), DEFAULT_ENDPOINT)?)
    }

    fn timeout(&self) -> Duration {
        match (self.timeout_s, self.timeout_ms) {
            (Some(seconds), _) => Duration::from_secs(seconds),
            (None, Some(milliseconds)) => Duration::from_millis(milliseconds),
            (None, None) => Duration::from_secs(10),
        }
    }
}

/// Whether the request was rejected for a reason that any other node would also give.
fn is_definite_rejection(status: &Status) -> bool {
    use Code::{
        AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated,
    };
    matches!(
        status.code(),
        AlreadyExists | FailedPrecondition | InvalidArgument | NotFound | PermissionDenied | Unauthenticated
    )
}

fn parse_user(text: &Secret) -> Result<User> {
    let usage_error = || Misuse("--user must be NAME:PASSWORD".to_owned());
    let (name, password) = text.expose().split_once(':').ok_or_else(usage_error)?;
    Ok(User { name: name.to_owned(), password: password.to_owned() })
}
