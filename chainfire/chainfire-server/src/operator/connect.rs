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

use super::failure::Failed;

/// Where a node serves clients that was told nothing.
const DEFAULT: &str = "http://127.0.0.1:2379";

/// A connection that says with every call who the operator is.
pub(crate) type Caller = InterceptedService<Channel, Tokens>;

/// The operator's token of the cloud, and that of a user of etcd's.
#[derive(Clone, Default)]
pub(crate) struct Tokens {
    own: BearerToken,
    user: Option<MetadataValue<Ascii>>,
}

impl Interceptor for Tokens {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let mut request = self.own.call(request)?;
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
    /// Node endpoints, e.g. https://db1:2379,https://db2:2379; one reachable node is enough. Default: from the context, or
    /// http://127.0.0.1:2379.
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
    /// Asks one node after the other, as the user that was given, until one answers.
    pub(crate) async fn first<T>(&self, ask: impl AsyncFn(&str, Caller) -> Result<T>) -> Result<T> {
        let mut failed = None;
        let ConnectionTarget { endpoints, credentials, .. } = self.reach()?;
        for endpoint in &endpoints {
            let answer = async {
                let channel = self.channel(&credentials, endpoint)?;
                let user = self.log_in(channel.clone()).await?;
                ask(endpoint, InterceptedService::new(channel, Tokens { own: credentials.bearer(), user }))
                    .await
            };
            let error = match answer.await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let error = match error.downcast() {
                Ok(status) if is_refusal(&status) => return Err(self.failed(&status)?.into()),
                Ok(status) => self.failed(&status)?.into(),
                Err(other) => other,
            };
            failed = Some(error.context(format!("{endpoint} did not answer")));
        }
        match failed {
            Some(error) => Err(error),
            None => bail!("no node was named; give --endpoints"),
        }
    }

    /// A connection to one node, made by its first call, without a user of etcd's.
    pub(crate) fn caller(&self, endpoint: &str) -> Result<Caller> {
        let ConnectionTarget { credentials, .. } = self.reach()?;
        let tokens = Tokens { own: credentials.bearer(), user: None };
        Ok(InterceptedService::new(self.channel(&credentials, endpoint)?, tokens))
    }

    fn channel(&self, credentials: &ClientTls, endpoint: &str) -> Result<Channel> {
        Ok(credentials.endpoint(endpoint)?.timeout(self.timeout()).connect_lazy())
    }

    /// The token of the user that was given; none where the cluster asks nobody for one.
    async fn log_in(&self, node: Channel) -> Result<Option<MetadataValue<Ascii>>> {
        let Some(User { name, password }) = self.user.as_ref().map(user).transpose()? else {
            return Ok(None);
        };
        match AuthClient::new(node).authenticate(self.request(AuthenticateRequest { name, password })).await {
            Ok(answer) => {
                let mut token: MetadataValue<Ascii> = answer.into_inner().token.parse()?;
                token.set_sensitive(true);
                Ok(Some(token))
            }
            Err(status) if status.message() == refusal::AUTH_NOT_ENABLED.message => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// A call's failure, in words.
    pub(crate) fn failed(&self, status: &Status) -> Result<Failed> {
        // A node's answer has no cause here; a broken connection has, and a code that says little.
        let code = if status.source().is_some() { Code::Unavailable } else { status.code() };
        Ok(Failed { words: self.reach()?.credentials.explain(status), code })
    }

    /// Whether the nodes' own ports speak TLS: they do where there is a CA.
    pub(crate) fn scheme(&self) -> Result<&'static str> {
        Ok(if self.reach()?.credentials.ca_pem().is_some() { "https" } else { "http" })
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout());
        request
    }

    /// A client of the store.
    pub(crate) fn client(&self) -> Result<Client> {
        let ConnectionTarget { endpoints, credentials, .. } = self.reach()?;
        let identity = credentials.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
        let tls = credentials.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity });
        let config = ClientConfig {
            tls: tls.and_then(|tls| tls.for_endpoints(&endpoints)),
            endpoints,
            user: self.user.as_ref().map(user).transpose()?,
            request_timeout: self.timeout(),
            ..ClientConfig::default()
        };
        Ok(Client::new(config)?)
    }

    fn reach(&self) -> Result<ConnectionTarget> {
        if self.cert.is_some() != self.key.is_some() {
            return Err(Misuse("--cert and --key belong together".to_owned()).into());
        }
        let given = ConnectionOptions {
            context: self.context.clone(),
            endpoints: self.endpoints.clone(),
            ca: self.ca.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            token_file: self.token_file.clone(),
        };
        Ok(given.reach(|context| context.chainfire_endpoints.clone(), DEFAULT)?)
    }

    fn timeout(&self) -> Duration {
        match (self.timeout_s, self.timeout_ms) {
            (Some(seconds), _) => Duration::from_secs(seconds),
            (None, Some(milliseconds)) => Duration::from_millis(milliseconds),
            (None, None) => Duration::from_secs(10),
        }
    }
}

/// Whether a node has judged the request, so that another would say the same.
fn is_refusal(status: &Status) -> bool {
    use Code::{
        AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated,
    };
    matches!(
        status.code(),
        AlreadyExists | FailedPrecondition | InvalidArgument | NotFound | PermissionDenied | Unauthenticated
    )
}

fn user(text: &Secret) -> Result<User> {
    let wrong = || Misuse("--user is NAME:PASSWORD".to_owned());
    let (name, password) = text.expose().split_once(':').ok_or_else(wrong)?;
    Ok(User { name: name.to_owned(), password: password.to_owned() })
}
