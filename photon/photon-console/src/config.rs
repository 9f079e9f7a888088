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
    /// Certificate chain (PEM) shown to browsers. Default: `tls.cert`.
    pub cert: Option<PathBuf>,
    /// Its private key (PEM).
    pub key: Option<PathBuf>,
    /// The start of login links, such as `https://cloud.example.org:7280`. Default: the listening address.
    pub public_url: Option<String>,
    /// This node's control APIs, by the name in their protobuf package. Other nodes are tried at the same ports.
    pub apis: BTreeMap<String, SocketAddr>,
    /// For development: serve the pages from this directory instead of the binary.
    pub assets_dir: Option<PathBuf>,
}

impl ConsoleConfig {
    /// Checks what the types do not.
    ///
    /// # Errors
    /// The first unacceptable value.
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

    /// `listen`, unless the TLS socket covers it.
    pub(crate) fn plain_address(&self) -> Option<SocketAddr> {
        self.listen.filter(|plain| {
            let covers =
                |tls: SocketAddr| tls == *plain || (tls.ip().is_unspecified() && tls.port() == plain.port());
            !self.tls_listen.is_some_and(covers)
        })
    }

    pub(crate) fn url(&self) -> Option<String> {
        let secure = self.tls_listen.map(|address| format!("https://{address}"));
        let own = secure.or_else(|| Some(format!("http://{}", self.listen?)))?;
        Some(self.public_url.as_deref().unwrap_or(&own).trim_end_matches('/').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_only() {
        let at = |address: &str| ConsoleConfig { listen: address.parse().ok(), ..ConsoleConfig::default() };
        at("127.0.0.1:7280").validate().unwrap();
        at("0.0.0.0:7280").validate().unwrap_err();
    }
}
