//! Configuration of the EC2 API.

use std::net::SocketAddr;

use photon_runtime::{ConfigError, OpenTls};
use serde::{Deserialize, Serialize};

use super::check_url;

/// `[ec2]`: the EC2-compatible API. Clients sign requests with LightningSTOR access keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ec2Config {
    /// The listen address.
    pub listen: SocketAddr,
    /// `off` for plaintext, `server` for TLS. Default: TLS if the process has a certificate.
    pub tls: Option<OpenTls>,
    /// A second, TLS-only address for remote clients, for use when `listen` is plaintext on loopback.
    pub tls_listen: Option<SocketAddr>,
    /// The region that requests must be signed for.
    pub region: String,
    /// URL of LightningSTOR's control API, which is called with this process's own certificate.
    pub storage_api: String,
}

impl Default for Ec2Config {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 8773)),
            tls: None,
            tls_listen: None,
            region: "us-east-1".to_owned(),
            storage_api: "https://127.0.0.1:7202".to_owned(),
        }
    }
}

impl Ec2Config {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.tls == Some(OpenTls::Mutual) {
            let accepted = "\"off\" or \"server\": EC2's clients have no certificates";
            return Err(ConfigError::invalid("ec2.tls", "\"mutual\"", accepted));
        }
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if self.region.is_empty() || !self.region.bytes().all(is_allowed) {
            let accepted = "lowercase letters, digits and '-', such as us-east-1";
            return Err(ConfigError::invalid("ec2.region", format!("{:?}", self.region), accepted));
        }
        check_url("ec2.storage_api", &self.storage_api)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_settings() {
        Ec2Config::default().check().unwrap();
        let error_with = |change: fn(&mut Ec2Config)| {
            let mut config = Ec2Config::default();
            change(&mut config);
            config.check().unwrap_err().to_string()
        };
        assert!(error_with(|config| config.tls = Some(OpenTls::Mutual)).contains("ec2.tls"));
        assert!(error_with(|config| config.region = "Tokyo/1".to_owned()).contains("ec2.region"));
        assert!(
            error_with(|config| config.storage_api = "127.0.0.1:7202".to_owned()).contains("ec2.storage_api")
        );
    }
}
