//! FiberLB's configuration.

use std::{fmt, net::SocketAddr, ops::RangeInclusive, path::PathBuf};

use metadata_store::MetadataConfig;
use photon_registry::RegistryConfig;
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, OpenTls, ServerConfig, TlsConfig, machine,
};
use serde::{Deserialize, Serialize};

use crate::{AcmeConfig, BgpConfig};

const WORKERS_MAX: usize = 1_024;
const ACCESS_LOG_BYTES: RangeInclusive<u64> = (1 << 20)..=(1 << 30);
const RELOAD_DRAIN_MS: RangeInclusive<u64> = 0..=30 * 24 * 3_600_000;

/// Everything that can be configured.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The control API's listener.
    pub server: ServerConfig,
    /// The certificate of the process.
    pub tls: TlsConfig,
    /// Who may use the control API.
    pub auth: AuthConfig,
    /// What is logged.
    pub log: LogConfig,
    /// Where load balancers are kept.
    pub metadata: MetadataConfig,
    /// Where the control API is registered, so that others find it.
    pub registry: RegistryConfig,
    /// The machine's part in balancing load. Without this section, the process serves the control API alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeConfig>,
    /// The routers that learn of addresses from the machine. Without this section, none do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bgp: Option<BgpConfig>,
    /// Where Octavia's API is spoken. Without this section, it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub octavia: Option<OctaviaConfig>,
    /// The CA that signs certificates without people. Without this section, none does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<AcmeConfig>,
    /// Where the machine keeps what it balances by, for a start without the metadata store.
    pub data_dir: PathBuf,
    /// The keys that private keys of certificates are sealed under; `photon pki sealing-key` makes them. Without them, there is no HTTPS.
    pub sealing_keys_file: Option<PathBuf>,
    /// Ports of the machines themselves, where only operators may have load balancers listen.
    pub reserved_ports: Vec<Ports>,
    /// URL of PrismNET's control API. Without it, neither members nor load balancers are in subnets.
    pub networks_api: Option<String>,
    /// URL of PlasmaVMC's control API. Without it, instances and groups cannot be named as members.
    pub instances_api: Option<String>,
    /// URL of FlashDNS's control API. Without it, load balancers have no DNS names and no wildcard certificates from ACME.
    pub dns_api: Option<String>,
    /// Size at which a project's access log is rotated. One rotated file is kept.
    pub access_log_bytes_max: u64,
    /// How long the old process keeps serving its connections after a reload. Not with the embedded backend, whose database it holds.
    pub reload_drain_timeout_ms: u64,
}

/// `[node]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// What the machine is called. No two have the same name. Empty: the host's name.
    pub name: String,
    /// Threads that pass requests; 0: one for each core.
    pub workers: usize,
}

/// `[octavia]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OctaviaConfig {
    /// Address of the port.
    pub listen: SocketAddr,
    /// `off` for plaintext, `server` for TLS. Default: TLS if the process has a certificate.
    pub tls: Option<OpenTls>,
    /// A second address, which always speaks TLS: for other computers, while `listen` is plaintext on loopback.
    pub tls_listen: Option<SocketAddr>,
}

impl Default for OctaviaConfig {
    fn default() -> Self {
        Self { listen: SocketAddr::from(([127, 0, 0, 1], 9876)), tls: None, tls_listen: None }
    }
}

/// Ports, such as `80` or `7000-7999`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ports(RangeInclusive<u16>);

impl Ports {
    /// Whether a port is among them.
    pub fn contains(&self, port: u16) -> bool {
        self.0.contains(&port)
    }
}

impl TryFrom<String> for Ports {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        let (first, last) = text.split_once('-').unwrap_or((text.as_str(), text.as_str()));
        let port = |text: &str| text.trim().parse::<u16>().ok();
        let ports = port(first).zip(port(last)).map(|(first, last)| first..=last);
        ports
            .filter(|ports| !ports.is_empty())
            .map(Self)
            .ok_or("ports in quotes, such as \"80\" or \"7000-7999\"")
    }
}

impl From<Ports> for String {
    fn from(ports: Ports) -> Self {
        ports.to_string()
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.0.start(), self.0.end());
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}

impl Default for Config {
    fn default() -> Self {
        // SSH, DNS, ChainFire, the control APIs, and what their clients speak.
        let reserved =
            [22..=22, 53..=53, 2379..=2380, 7000..=7999, 8773..=8773, 9000..=9000, 9696..=9696, 9876..=9876];
        Self {
            server: ServerConfig::default(),
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log: LogConfig::default(),
            metadata: MetadataConfig::default(),
            registry: RegistryConfig::default(),
            node: None,
            bgp: None,
            octavia: None,
            acme: None,
            data_dir: PathBuf::from("/var/lib/fiberlb"),
            sealing_keys_file: None,
            networks_api: None,
            instances_api: None,
            dns_api: None,
            access_log_bytes_max: 32 << 20,
            reload_drain_timeout_ms: 3_600_000,
            reserved_ports: reserved.map(Ports).to_vec(),
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl Config {
    /// Checks what the types do not say.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.node.as_ref().map_or(Ok(()), NodeConfig::check)?;
        self.bgp.as_ref().map_or(Ok(()), BgpConfig::check)?;
        if self.bgp.is_some() && self.node.is_none() {
            let accepted = "a [node] section, which [bgp] requires";
            return Err(ConfigError::invalid("node", "nothing", accepted));
        }
        self.octavia.as_ref().map_or(Ok(()), OctaviaConfig::check)?;
        self.acme.as_ref().map_or(Ok(()), AcmeConfig::check)?;
        for (key, found, range) in [
            ("access_log_bytes_max", self.access_log_bytes_max, ACCESS_LOG_BYTES),
            ("reload_drain_timeout_ms", self.reload_drain_timeout_ms, RELOAD_DRAIN_MS),
        ] {
            if !range.contains(&found) {
                return Err(ConfigError::invalid(
                    key,
                    found.to_string(),
                    format!("{} to {}", range.start(), range.end()),
                ));
            }
        }
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)
    }
}

impl OctaviaConfig {
    fn check(&self) -> Result<(), ConfigError> {
        if self.tls == Some(OpenTls::Mutual) {
            let accepted = "\"off\" or \"server\": Octavia's clients have no certificates";
            return Err(ConfigError::invalid("octavia.tls", "\"mutual\"", accepted));
        }
        Ok(())
    }
}

impl NodeConfig {
    fn check(&self) -> Result<(), ConfigError> {
        machine::check(&self.name)?;
        if self.workers > WORKERS_MAX {
            let accepted = format!("0 to {WORKERS_MAX}");
            return Err(ConfigError::invalid("node.workers", self.workers.to_string(), accepted));
        }
        Ok(())
    }

    /// What the machine is called.
    pub(crate) fn machine(&self) -> Result<String, ConfigError> {
        machine::name(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_they_are_written() {
        for text in ["80", "7000-7999"] {
            assert_eq!(Ports::try_from(text.to_owned()).unwrap().to_string(), text);
        }
        assert!(Ports::try_from("7000-7999".to_owned()).unwrap().contains(7203));
        for wrong in ["", "http", "80-", "2-1", "70000"] {
            assert!(Ports::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }
}
