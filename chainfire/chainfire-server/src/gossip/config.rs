//! The `[gossip]` configuration section.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use chainfire_gossip::{Metadata, MetadataError};
use photon_runtime::ConfigError;
use serde::{Deserialize, Serialize};

use super::StartError;

/// The file from which the host name is read.
const HOSTNAME: &str = "/proc/sys/kernel/hostname";

/// Gossip addresses, keys and advertised metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GossipConfig {
    /// The UDP and TCP listen address. If unset, a server does not gossip.
    pub listen: Option<SocketAddr>,
    /// The gossip address advertised to other nodes. Defaults to `listen`.
    pub advertise: Option<SocketAddr>,
    /// The advertised address of this process's gRPC port. Defaults to `server.listen`, with a wildcard IP
    /// replaced by the gossip IP. The certificate must be valid for it, because the leader probes this
    /// address to confirm a failure.
    pub endpoint: Option<SocketAddr>,
    /// Gossip addresses of seed nodes, preferably stable ones. At most 16 are used.
    pub join: Vec<SocketAddr>,
    /// The key file, created by `chainfire gossip keys generate`. The process rewrites it when keys change.
    pub key_file: PathBuf,
    /// The node's unique name, which registry instances refer to. Defaults to the host name.
    pub name: String,
    /// The node's zone.
    pub zone: String,
    /// Other services on the node, shown in the member list.
    pub services: Vec<String>,
}

impl GossipConfig {
    pub(super) fn advertised(&self, bound: SocketAddr) -> SocketAddr {
        let advertise = self.advertise.unwrap_or(bound);
        match advertise.port() {
            0 => SocketAddr::new(advertise.ip(), bound.port()),
            _ => advertise,
        }
    }

    /// The configured name, or the host name by default.
    pub(crate) fn name(&self) -> Result<String, StartError> {
        if !self.name.is_empty() {
            return Ok(self.name.clone());
        }
        let hostname = fs::read_to_string(Path::new(HOSTNAME)).map_err(StartError::Hostname)?;
        Ok(hostname.trim().to_owned())
    }

    /// Builds the metadata that the node advertises.
    pub(super) fn metadata(
        &self,
        name: &str,
        service: &str,
        gossip: SocketAddr,
        grpc: SocketAddr,
    ) -> Result<Metadata, MetadataError> {
        let reachable =
            if grpc.ip().is_unspecified() { SocketAddr::new(gossip.ip(), grpc.port()) } else { grpc };
        let mut services = vec![service.to_owned()];
        services.extend(self.services.iter().filter(|other| *other != service).cloned());
        Metadata::new(name, self.zone.clone(), vec![self.endpoint.unwrap_or(reachable)], services)
    }

    pub(super) fn check_advertised(&self) -> Result<(), ConfigError> {
        let advertised = self.advertise.or(self.listen);
        if advertised.is_some_and(|address| address.ip().is_unspecified()) {
            let accepted = "the address that other nodes use, because gossip.listen is a wildcard address";
            return Err(ConfigError::invalid("gossip.advertise", "nothing", accepted));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn wildcard_addresses_are_never_advertised() {
        let config = GossipConfig { name: "n".to_owned(), ..GossipConfig::default() };
        let metadata =
            |grpc| config.metadata("n", "chainfire", address("10.0.0.1:7946"), address(grpc)).unwrap();
        assert_eq!(metadata("0.0.0.0:7100").addresses(), [address("10.0.0.1:7100")]);
        assert_eq!(metadata("10.0.0.9:7100").addresses(), [address("10.0.0.9:7100")]);
        let wildcard = GossipConfig { listen: Some(address("0.0.0.0:7946")), ..config };
        assert!(wildcard.check_advertised().is_err());
        let natted = GossipConfig { advertise: Some(address("10.0.0.1:0")), ..wildcard };
        assert!(natted.check_advertised().is_ok());
        assert_eq!(natted.advertised(address("0.0.0.0:7946")), address("10.0.0.1:7946"));
    }
}
