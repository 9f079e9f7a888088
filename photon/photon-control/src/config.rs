//! The configuration of the service, which `photon up` writes.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use metadata_store::MetadataConfig;
use photon_console::ConsoleConfig;
use photon_runtime::{AuthConfig, CommonRef, HasCommon, LogConfig, ServerConfig, TlsConfig};
use serde::{Deserialize, Serialize};

use crate::join_service_address;

/// The whole configuration of a `photon-join serve` process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Listen addresses and request limits.
    pub server: ServerConfig,
    /// The server certificate, which is also presented to joining nodes.
    pub tls: TlsConfig,
    /// The accepted tokens and client certificates.
    pub auth: AuthConfig,
    /// Log filter and format.
    #[serde(deserialize_with = "crate::log_filter::deserialize")]
    pub log: LogConfig,
    /// The FlareDB connection, for node and join token records.
    pub metadata: MetadataConfig,
    /// Node admission and certificate settings.
    pub join: JoinConfig,
    /// The web console.
    pub console: ConsoleConfig,
}

/// The `[join]` section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JoinConfig {
    /// Listen address for joining nodes.
    pub listen: SocketAddr,
    /// This node's name. Empty in a single-node cloud that does not admit other nodes.
    pub name: String,
    /// The directory with this node's certificates and the shared secrets, as created by `photon up`.
    pub credentials: PathBuf,
    /// The directory with the configuration files of this node's services.
    pub config_dir: PathBuf,
    /// Lifetime of the certificates that this node issues. They are renewed after two thirds of it.
    pub certificate_lifetime_s: u64,
}

impl Default for JoinConfig {
    fn default() -> Self {
        let listen = join_service_address(IpAddr::V4(Ipv4Addr::LOCALHOST));
        Self {
            listen,
            name: String::new(),
            credentials: PathBuf::new(),
            config_dir: PathBuf::new(),
            certificate_lifetime_s: 30 * 24 * 3_600,
        }
    }
}

impl JoinConfig {
    /// This process's own directory, which stays writable under systemd.
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.credentials.with_file_name("photon-join")
    }

    pub(crate) fn lifetime(&self) -> Duration {
        Duration::from_secs(self.certificate_lifetime_s)
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}
