//! `chainfire agent`: a gossip-only process for nodes that store no ChainFire data.
//!
//! An agent advertises its node to the cluster and serves the member list locally. It is a separate service
//! with its own certificates, because an agent's certificate must not permit taking part in consensus.

use chainfire_proto::v1::gossip_server::GossipServer;
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, Context, GrpcServer, HasCommon, LogConfig, ServerConfig, Service,
    StartError, Started, Tls, TlsConfig,
};
use serde::{Deserialize, Serialize};

use crate::gossip::{self, Gossip, GossipConfig};

/// The gossip agent service.
#[derive(Debug)]
pub struct Agent;

/// The whole configuration of a `chainfire agent` process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AgentConfig {
    /// The gRPC listen address and request limits.
    pub server: ServerConfig,
    /// The agent's certificate.
    pub tls: TlsConfig,
    /// Trusted tokens and certificates.
    pub auth: AuthConfig,
    /// Logging settings.
    pub log: LogConfig,
    /// The gossip address and advertised metadata.
    pub gossip: GossipConfig,
}

impl HasCommon for AgentConfig {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl Service for Agent {
    const NAME: &'static str = "chainfire-agent";
    type Config = AgentConfig;

    fn validate(config: &AgentConfig) -> Result<(), ConfigError> {
        gossip_address(config)?;
        gossip::check(&config.gossip)
    }

    fn examine(config: &AgentConfig, _own: Option<&Tls>) -> Result<Vec<String>, StartError> {
        gossip::preflight(&config.gossip)?;
        Ok(Vec::new())
    }

    async fn start(config: AgentConfig, context: Context) -> Result<Started, StartError> {
        let listen = gossip_address(&config)?;
        // Ignore events: only servers, which can write the registry, confirm failures.
        let (gossip, _events) = Gossip::start(&config.gossip, listen, Self::NAME, &context).await?;
        Ok(Started::new(add_gossip_service(GrpcServer::new(), gossip)))
    }
}

fn gossip_address(config: &AgentConfig) -> Result<std::net::SocketAddr, ConfigError> {
    let accepted = "the address of gossip, such as 10.0.0.1:7946";
    config.gossip.listen.ok_or_else(|| ConfigError::invalid("gossip.listen", "nothing", accepted))
}

/// Adds the gossip gRPC service to `server`.
pub(crate) fn add_gossip_service(server: GrpcServer, gossip: std::sync::Arc<Gossip>) -> GrpcServer {
    let service = GossipServer::new(gossip::Service { gossip });
    server
        .descriptors(chainfire_proto::OWN_FILE_DESCRIPTOR_SET)
        .service(service.max_decoding_message_size(gossip::MESSAGE_BYTES_MAX))
}
