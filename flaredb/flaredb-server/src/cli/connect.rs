//! Connection options of the CLI: endpoints and credentials. Defaults come from `photon`'s context.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use flaredb_client::{ClientConfig, RdbClient, Tls};
use photon_runtime::{
    Secret,
    operator::{ConnectionOptions, ConnectionTarget},
};

use super::failure::Misuse;

/// The endpoint of a node with the default configuration.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:7401";

/// Endpoints and credentials.
#[derive(Clone, Debug, Args)]
#[group(skip)]
pub(crate) struct Options {
    /// `photon` context that supplies omitted options. Default: the current context.
    #[arg(long, global = true, env = "PHOTON_CONTEXT", value_name = "NAME")]
    context: Option<String>,
    /// Node endpoints, e.g. https://db1:7001,https://db2:7001; one reachable node is enough. Default: from
    /// the context, or http://127.0.0.1:7401.
    #[arg(long, global = true, value_delimiter = ',', env = "FLAREDB_ENDPOINTS", value_name = "URL")]
    endpoints: Vec<String>,
    /// The CA that signed the nodes' certificates (PEM).
    #[arg(long, global = true, env = "FLAREDB_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM); requires --key.
    #[arg(long, global = true, env = "FLAREDB_CERT", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Client private key (PEM).
    #[arg(id = "key_file", long = "key", global = true, env = "FLAREDB_KEY", value_name = "FILE")]
    key: Option<PathBuf>,
    /// Operator token file.
    #[arg(long, global = true, env = "FLAREDB_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Token (pct_...). Prefer the environment variable: other local users can see the command line.
    #[arg(long, global = true, env = "FLAREDB_TOKEN", hide_env_values = true, hide_short_help = true)]
    token: Option<Secret>,
    /// Request timeout in seconds. Default: 10.
    #[arg(long, global = true, env = "FLAREDB_TIMEOUT_S", value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    timeout_s: Option<u64>,
    /// Request timeout in milliseconds.
    #[arg(
        long,
        global = true,
        env = "FLAREDB_TIMEOUT_MS",
        value_name = "MILLISECONDS",
        hide_short_help = true
    )]
    timeout_ms: Option<u64>,
}

impl Options {
    /// Connects to the cluster through all configured endpoints.
    pub(crate) async fn client(&self) -> anyhow::Result<RdbClient> {
        self.client_for(self.endpoints()?).await
    }

    /// The endpoints from the flags, the context or the default.
    pub(crate) fn endpoints(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.resolve_target()?.endpoints)
    }

    /// Connects through the given endpoints only.
    pub(crate) async fn client_for(&self, endpoints: Vec<String>) -> anyhow::Result<RdbClient> {
        let ConnectionTarget { credentials, .. } = self.resolve_target()?;
        let identity = credentials.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
        let tls = credentials.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity });
        let explicit_token = self.explicit_token()?;
        let config = ClientConfig {
            tls: tls.and_then(|tls| tls.for_endpoints(&endpoints)),
            endpoints,
            token: explicit_token.or_else(|| credentials.token()).map(str::to_owned),
            request_timeout: self.timeout(),
            ..ClientConfig::default()
        };
        Ok(RdbClient::connect(config).await?)
    }

    /// The request timeout.
    pub(crate) fn timeout(&self) -> Duration {
        match (self.timeout_s, self.timeout_ms) {
            (Some(seconds), _) => Duration::from_secs(seconds),
            (None, Some(milliseconds)) => Duration::from_millis(milliseconds),
            (None, None) => Duration::from_secs(10),
        }
    }

    fn resolve_target(&self) -> anyhow::Result<ConnectionTarget> {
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
        Ok(options.resolve(|context| context.flaredb_endpoints.clone(), DEFAULT_ENDPOINT)?)
    }

    fn explicit_token(&self) -> anyhow::Result<Option<&str>> {
        match self.token.as_ref().map(Secret::expose) {
            Some(path) if std::path::Path::new(path).is_file() => Err(Misuse(
                "--token expects the token itself; to read it from a file, use --token-file".to_owned(),
            )
            .into()),
            token => Ok(token),
        }
    }
}
