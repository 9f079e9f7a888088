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

use crate::reached_at;

/// The whole configuration of a `photon-join serve` process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where operators ask how it is, and the bounds of a request.
    pub server: ServerConfig,
    /// Its certificate, which new machines are shown.
    pub tls: TlsConfig,
    /// Whose tokens and certificates count.
    pub auth: AuthConfig,
    /// What is logged, and how.
    pub log: LogConfig,
    /// FlareDB, where the machines and join tokens are.
    pub metadata: MetadataConfig,
    /// Where machines are let in, and what they get.
    pub join: JoinConfig,
    /// The web console.
    pub console: ConsoleConfig,
}

/// `[join]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JoinConfig {
    /// Address of the port for new machines.
    pub listen: SocketAddr,
    /// What this machine is called. Empty: the cloud is for one machine, and lets none in.
    pub name: String,
    /// The folder with this machine's certificates and what machines share, as `photon up` keeps it.
    pub credentials: PathBuf,
    /// The directory with the configuration files of this node's services.
    pub config_dir: PathBuf,
    /// How long the certificates count that this machine issues. They are renewed after two thirds of that.
    pub certificate_lifetime_s: u64,
}

impl Default for JoinConfig {
    fn default() -> Self {
        let listen = reached_at(IpAddr::V4(Ipv4Addr::LOCALHOST));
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
    pub(crate) fn lifetime(&self) -> Duration {
        Duration::from_secs(self.certificate_lifetime_s)
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}
