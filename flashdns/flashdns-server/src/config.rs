//! FlashDNS's configuration: listeners, the metadata store and data plane limits.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use flashdns_core::Identity;
use ipnet::IpNet;
use metadata_store::MetadataConfig;
use photon_registry::RegistryConfig;
use photon_runtime::{AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, ServerConfig, TlsConfig};
use serde::{Deserialize, Serialize};

use crate::tcp;

/// The server's configuration.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The control API's listener.
    pub server: ServerConfig,
    /// TLS for the control API.
    pub tls: TlsConfig,
    /// Authentication and authorization for the control API.
    pub auth: AuthConfig,
    /// Logging.
    pub log: LogConfig,
    /// The metadata store that holds the zones.
    pub metadata: MetadataConfig,
    /// Registration of the control API for service discovery.
    pub registry: RegistryConfig,
    /// The data plane.
    pub dns: DnsConfig,
    /// The directory for the checkpoint of the served zones.
    pub data_dir: PathBuf,
    /// Keys that encrypt TSIG secrets and DNSSEC private keys; the same on all nodes. Required for TSIG and
    /// DNSSEC.
    pub sealing_keys_file: Option<PathBuf>,
}

/// Data plane configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DnsConfig {
    /// Listen addresses for UDP and TCP. Port 0 selects a port that is free for both.
    pub listen: Vec<SocketAddr>,
    /// UDP threads per address. 0 means one per core.
    pub workers: usize,
    /// Bind each UDP thread to a core.
    pub pin_workers: bool,
    /// Largest UDP reply; 1,232 fits every path (DNS flag day 2020).
    pub udp_payload_max: u16,
    /// Maximum number of concurrent TCP connections.
    pub tcp_connections_max: usize,
    /// How long a TCP connection may stay idle.
    pub tcp_idle_timeout_ms: u64,
    /// How long a TCP message may take to arrive.
    pub tcp_message_timeout_ms: u64,
    /// After this long without contact with the metadata store, the process reports not ready. It still
    /// answers queries.
    pub stale_max_s: u64,
    /// How often changes are saved for a restart without the metadata store.
    pub checkpoint_interval_s: u64,
    /// The server name for `id.server`, `hostname.bind` (RFC 4892) and NSID (RFC 5001). Defaults to the host
    /// name. If empty, neither the name nor the version is disclosed.
    pub identity: Option<String>,
    /// Equivalent UDP responses per second to one /24 or /56; 0 disables rate limiting.
    pub rate_limit: u32,
    /// Every Nth rate-limited response is sent truncated instead of being dropped; 0 drops all.
    pub rate_limit_slip: u32,
    /// Networks without a rate limit or a per-client connection limit.
    pub rate_limit_exempt: Vec<IpNet>,
    /// Maximum number of TCP connections from one IPv4 address or IPv6 /64.
    pub tcp_connections_per_client_max: usize,
    /// Trusted resolvers or parent name servers. A new DS record is confirmed once all of them return it.
    pub parental_agents: Vec<SocketAddr>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            // These limits must allow importing a zone file with about 100,000 records.
            server: ServerConfig {
                message_bytes_max: 64 << 20,
                request_timeout_ms: 60_000,
                ..ServerConfig::default()
            },
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log: LogConfig::default(),
            metadata: MetadataConfig::default(),
            registry: RegistryConfig::default(),
            dns: DnsConfig::default(),
            data_dir: PathBuf::from("/var/lib/flashdns"),
            sealing_keys_file: None,
        }
    }
}

impl Default for DnsConfig {
    fn default() -> DnsConfig {
        DnsConfig {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 5300))],
            workers: 0,
            pin_workers: true,
            udp_payload_max: 1232,
            tcp_connections_max: 1024,
            tcp_idle_timeout_ms: 10_000,
            tcp_message_timeout_ms: 5_000,
            stale_max_s: 30,
            checkpoint_interval_s: 10,
            identity: None,
            rate_limit: 200,
            rate_limit_slip: 2,
            rate_limit_exempt: vec![
                IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8).trunc(),
                IpAddr::from(Ipv6Addr::LOCALHOST).into(),
            ],
            tcp_connections_per_client_max: 64,
            parental_agents: Vec::new(),
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl DnsConfig {
    /// Validates the data plane settings.
    ///
    /// # Errors
    /// If a value is out of range. The error names the field, the value and the accepted range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        in_range("dns.listen", self.listen.len(), 1, 64)?;
        in_range("dns.workers", self.workers, 0, 256)?;
        in_range("dns.udp_payload_max", usize::from(self.udp_payload_max), 512, 4096)?;
        in_range("dns.tcp_connections_max", self.tcp_connections_max, 1, 65_536)?;
        in_range("dns.tcp_connections_per_client_max", self.tcp_connections_per_client_max, 1, 65_536)?;
        in_range("dns.rate_limit", self.rate_limit, 0, 1_000_000)?;
        in_range("dns.rate_limit_slip", self.rate_limit_slip, 0, 100)?;
        in_range("dns.rate_limit_exempt", self.rate_limit_exempt.len(), 0, 64)?;
        in_range("dns.parental_agents", self.parental_agents.len(), 0, 16)?;
        let identity = self.identity.as_deref().unwrap_or_default();
        in_range("dns.identity (its length)", identity.len(), 0, Identity::BYTES_MAX)?;
        let positive = [
            ("dns.tcp_idle_timeout_ms", self.tcp_idle_timeout_ms),
            ("dns.tcp_message_timeout_ms", self.tcp_message_timeout_ms),
            ("dns.stale_max_s", self.stale_max_s),
            ("dns.checkpoint_interval_s", self.checkpoint_interval_s),
        ];
        positive.into_iter().try_for_each(|(field, value)| in_range(field, value, 1, 86_400_000))
    }

    /// The bounds of TCP connections.
    pub(crate) fn tcp_limits(&self) -> tcp::Limits {
        tcp::Limits {
            connections_max: self.tcp_connections_max,
            per_client_max: self.tcp_connections_per_client_max,
            idle_timeout: Duration::from_millis(self.tcp_idle_timeout_ms),
            message_timeout: Duration::from_millis(self.tcp_message_timeout_ms),
        }
    }

    /// The identity that the server reports, or `None` if it is hidden.
    pub(crate) fn identity(&self) -> Option<Identity> {
        let host = || nix::sys::utsname::uname().ok()?.nodename().to_str().map(str::to_owned);
        let name = self.identity.clone().or_else(host).unwrap_or_default();
        let version = concat!("FlashDNS ", env!("CARGO_PKG_VERSION"));
        (!name.is_empty()).then(|| Identity::new(&name, version))
    }

    /// How stale the zones may be before the process is not ready.
    pub(crate) fn stale_max(&self) -> Duration {
        Duration::from_secs(self.stale_max_s)
    }
}

fn in_range<T: PartialOrd + Copy + std::fmt::Display>(
    field: &'static str,
    value: T,
    min: T,
    max: T,
) -> Result<(), ConfigError> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(ConfigError::invalid(field, value.to_string(), format!("{min} to {max}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        DnsConfig::default().validate().unwrap();
    }

    #[test]
    fn too_small_udp_payload_error_names_the_field() {
        let config = DnsConfig { udp_payload_max: 100, ..DnsConfig::default() };
        let message = config.validate().unwrap_err().to_string();
        assert!(message.contains("dns.udp_payload_max") && message.contains("100"), "{message}");
    }

    #[test]
    fn every_setting_is_in_the_reference() {
        let reference = include_str!("../../../docs/reference/configuration.md");
        let is_missing = |key: &String| !reference.contains(&format!("`{key}`"));
        let missing: Vec<String> =
            photon_runtime::config::keys::<Config>().into_iter().filter(is_missing).collect();
        assert_eq!(missing, Vec::<String>::new());
    }
}
