//! The `[console]` section.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use photon_runtime::ConfigError;
use serde::{Deserialize, Serialize};

/// `[console]`. Without an address, the console is off.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConsoleConfig {
    /// Loopback address for plain HTTP.
    pub listen: Option<SocketAddr>,
    /// Address for HTTPS.
    pub tls_listen: Option<SocketAddr>,
    /// Certificate chain (PEM) presented to browsers. Default: `tls.cert`.
    pub cert: Option<PathBuf>,
    /// Private key (PEM) for `cert`.
    pub key: Option<PathBuf>,
    /// Base URL of login links, such as `https://cloud.example.org:7280`. Default: the listening address.
    pub public_url: Option<String>,
    /// This node's control APIs, by the name in their protobuf package. Other nodes are tried at the same
    /// ports.
    pub apis: BTreeMap<String, SocketAddr>,
    /// For development: serve the pages from this directory instead of the binary.
    pub assets_dir: Option<PathBuf>,
}

impl ConsoleConfig {
    /// Validates the section.
    ///
    /// # Errors
    /// If `listen` is not a loopback address, only one of `cert` and `key` is set, or `public_url` is not
    /// HTTPS.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if let Some(address) = self.listen.filter(|address| !address.ip().is_loopback()) {
            let accepted = "a loopback address; use console.tls_listen for others";
            return Err(ConfigError::invalid("console.listen", address.to_string(), accepted));
        }
        if self.cert.is_some() != self.key.is_some() {
            return Err(ConfigError::invalid("console.key", "only one of cert and key", "both or neither"));
        }
        match &self.public_url {
            Some(url) if !url.starts_with("https://") => {
                Err(ConfigError::invalid("console.public_url", url.clone(), "https://HOST[:PORT]"))
            }
            _ => Ok(()),
        }
    }

    /// Returns `listen`, unless the TLS listener already binds that address.
    pub(crate) fn plain_address(&self) -> Option<SocketAddr> {
        self.listen.filter(|plain| {
            let covers =
                |tls: SocketAddr| tls == *plain || (tls.ip().is_unspecified() && tls.port() == plain.port());
            !self.tls_listen.is_some_and(covers)
        })
    }

    pub(crate) fn url(&self) -> Option<String> {
        let https_url = self.tls_listen.map(|address| format!("https://{address}"));
        let listen_url = https_url.or_else(|| Some(format!("http://{}", self.listen?)))?;
        Some(self.public_url.as_deref().unwrap_or(&listen_url).trim_end_matches('/').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_only() {
        let config_with =
            |address: &str| ConsoleConfig { listen: address.parse().ok(), ..ConsoleConfig::default() };
        config_with("127.0.0.1:7280").validate().unwrap();
        config_with("0.0.0.0:7280").validate().unwrap_err();
    }
}
