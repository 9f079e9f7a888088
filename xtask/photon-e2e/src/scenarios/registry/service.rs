//! An in-process service that does nothing except register itself.

use std::{fs, path::Path};

use anyhow::{Result, anyhow};
use photon_registry::{RegistryConfig, ServiceInfo, announce};
use photon_runtime::{
    AuthConfig, CommonRef, Context, GrpcServer, HasCommon, LogConfig, Process, Role, ServerConfig, Service,
    StartError, Started, TlsConfig, Token, auth::add_token,
};
use serde::{Deserialize, Serialize};

pub(super) const SERVICE: &str = "announced";
/// The service's instance id in the registry.
pub(super) const INSTANCE: &str = "host-1-1";
/// Longer than the scenario, so an instance can disappear only by deregistering.
const TTL_MS: u64 = 600_000;

/// A running instance of the service.
pub(super) struct RegisteredService {
    pub(super) process: Process,
}

struct Idle;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    server: ServerConfig,
    tls: TlsConfig,
    auth: AuthConfig,
    log: LogConfig,
    registry: RegistryConfig,
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl Service for Idle {
    const NAME: &'static str = SERVICE;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let address = format!("http://{}", context.grpc);
        announce(
            &config.registry,
            ServiceInfo { service: SERVICE, number: "1".to_owned(), address },
            &context,
        )?;
        Ok(Started::new(GrpcServer::new()))
    }
}

impl RegisteredService {
    /// Starts the service with the registry at `endpoints`.
    pub(super) async fn start(dir: &Path, endpoints: Vec<String>) -> Result<Self> {
        let tokens = dir.join("tokens.toml");
        fs::write(&tokens, add_token("", "e2e", &Token::generate(), Role::Viewer)?)?;
        let registry = RegistryConfig {
            endpoints,
            node: "host-1".to_owned(),
            ttl_ms: TTL_MS,
            ..RegistryConfig::default()
        };
        let auth = AuthConfig { tokens_file: Some(tokens), ..AuthConfig::default() };
        let process = Process::start::<Idle>(Config { auth, registry, ..Config::default() }).await;
        Ok(Self { process: process.map_err(|error| anyhow!("{error}"))? })
    }
}
