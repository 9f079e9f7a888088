//! The `[registry]` configuration section.

use std::{fs, io, net::SocketAddr, time::Duration};

use chainfire_client::{Client, ClientConfig, Error, Registry, Tls};
use photon_runtime::{ClientTls, ConfigError, machine};
use serde::{Deserialize, Serialize};

/// The file from which the host name is read.
const HOSTNAME: &str = "/proc/sys/kernel/hostname";
/// Accepted TTLs in milliseconds. With a shorter one, a single lost packet would expire the record.
const TTL_MS: std::ops::RangeInclusive<u64> = 2_000..=600_000;

/// The registry's endpoints and this process's registration details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryConfig {
    /// ChainFire's client URLs, e.g. `https://cf1:2379`. If empty, the process does not register.
    pub endpoints: Vec<String>,
    /// The node's gossip name. Defaults to the host name.
    pub node: String,
    /// The address to register. Defaults to the address that the service supplies.
    pub address: String,
    /// The node's zone.
    pub zone: String,
    /// Tags that clients can filter by.
    pub tags: Vec<String>,
    /// The relative load-balancing weight.
    pub weight: u32,
    /// How long the record remains if the process dies without deregistering.
    pub ttl_ms: u64,
}

impl Default for RegistryConfig {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            node: String::new(),
            address: String::new(),
            zone: String::new(),
            tags: Vec::new(),
            weight: 100,
            ttl_ms: 10_000,
        }
    }
}

impl RegistryConfig {
    /// Whether a registry is configured.
    pub fn is_on(&self) -> bool {
        !self.endpoints.is_empty()
    }

    /// Validates the section.
    ///
    /// # Errors
    /// If `ttl_ms` is out of range.
    pub fn check(&self) -> Result<(), ConfigError> {
        match TTL_MS.contains(&self.ttl_ms) {
            true => Ok(()),
            false => {
                let accepted = format!("{} to {}", TTL_MS.start(), TTL_MS.end());
                Err(ConfigError::invalid("registry.ttl_ms", self.ttl_ms.to_string(), accepted))
            }
        }
    }

    /// Validates the address of a service that registers its listen address.
    ///
    /// # Errors
    /// If `listen` is a wildcard address and `registry.address` is not set.
    pub fn check_reached_at(&self, listen: SocketAddr) -> Result<(), ConfigError> {
        match self.is_on() && self.address.is_empty() && listen.ip().is_unspecified() {
            true => {
                let accepted = "the address that clients use, because server.listen is a wildcard address";
                Err(ConfigError::invalid("registry.address", "nothing", accepted))
            }
            false => Ok(()),
        }
    }

    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The node's gossip name, or empty if it is not configured and the host has no name.
    pub fn node_name(&self) -> String {
        match self.node.is_empty() {
            true => machine::host().unwrap_or_default(),
            false => self.node.clone(),
        }
    }

    /// The configured node name, or the host name by default.
    pub(crate) fn node(&self) -> io::Result<String> {
        match self.node.is_empty() {
            true => Ok(fs::read_to_string(HOSTNAME)?.trim().to_owned()),
            false => Ok(self.node.clone()),
        }
    }

    /// Opens the registry with this process's certificate, if it has one.
    pub(crate) fn registry(&self, tls: Option<&photon_runtime::Tls>) -> Result<Registry, Error> {
        let credentials = tls.map(photon_runtime::Tls::client).unwrap_or_default();
        open(self.endpoints.clone(), &credentials, ClientConfig::default().request_timeout)
    }
}

/// Opens the registry at ChainFire's `endpoints` with the given credentials.
///
/// # Errors
/// If the endpoints or credentials are invalid.
pub fn open(endpoints: Vec<String>, credentials: &ClientTls, timeout: Duration) -> Result<Registry, Error> {
    Ok(Registry::new(client(endpoints, credentials, timeout)?))
}

/// Creates a ChainFire client that also discovers members that join later. Clients with the same endpoints and
/// credentials share their connections.
///
/// # Errors
/// If the endpoints or credentials are invalid.
pub fn client(endpoints: Vec<String>, credentials: &ClientTls, timeout: Duration) -> Result<Client, Error> {
    let identity = credentials.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
    let tls = credentials.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity });
    let config = ClientConfig {
        tls: tls.and_then(|tls| tls.for_endpoints(&endpoints)),
        endpoints,
        request_timeout: timeout,
        ..ClientConfig::default()
    };
    Ok(Client::shared(config)?.following_members())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_is_off_by_default_and_validates_ttl_and_address() {
        let config: RegistryConfig = toml::from_str("").unwrap();
        assert!(!config.is_on() && config.check().is_ok());
        let short: RegistryConfig = toml::from_str("endpoints = [\"http://cf1:2379\"]\nttl_ms = 10").unwrap();
        assert!(short.is_on() && short.check().is_err());
        let wildcard = "0.0.0.0:1".parse().unwrap();
        let routable = "10.0.0.1:1".parse().unwrap();
        assert!(short.check_reached_at(wildcard).is_err() && short.check_reached_at(routable).is_ok());
        assert!(config.check_reached_at(wildcard).is_ok());
    }
}
