//! PrismNET's configuration.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use metadata_store::MetadataConfig;
use nix::net::if_::if_nametoindex;
use photon_registry::{RegistryConfig, ServiceInfo};
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, Context, HasCommon, LogConfig, OpenTls, ServerConfig, Service as _,
    TlsConfig, machine,
};
use serde::{Deserialize, Serialize};

use crate::PrismNet;

/// Linux's limit for interface names: `IFNAMSIZ` without the terminating NUL.
const INTERFACE_BYTES_MAX: usize = 15;

/// The server's configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The control API's listener.
    pub server: ServerConfig,
    /// The certificate of the process.
    pub tls: TlsConfig,
    /// Authentication for the control API.
    pub auth: AuthConfig,
    /// Logging settings.
    pub log: LogConfig,
    /// The metadata store that holds the networks.
    pub metadata: MetadataConfig,
    /// Service discovery for the control API.
    pub registry: RegistryConfig,
    /// The node's data path. Without this section, the process serves only the control API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeConfig>,
    /// The Neutron API's listener. Without this section, that API is disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neutron: Option<NeutronConfig>,
    /// The directory for the node's checkpoint of the desired state, which lets it start without the metadata
    /// store.
    pub data_dir: PathBuf,
    /// URL of FlashDNS's control API. Without it, floating IPs have no DNS names.
    pub dns_api: Option<String>,
}

/// `[node]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's unique name. Default: the host name.
    pub name: String,
    /// The tunnel address to which other nodes send overlay packets. Default: the source address of the
    /// default route.
    pub address: Option<IpAddr>,
    /// Maps physical network names to this node's interfaces, such as `office = "eth1"`.
    pub physical: BTreeMap<String, String>,
    /// Upstream DNS resolvers for guests' queries about external names. Default: those in `/etc/resolv.conf`.
    pub resolvers: Vec<IpAddr>,
    /// URL of the local PlasmaVMC's control API, such as `https://127.0.0.1:7205`, which supplies instance
    /// metadata. Calls use this process's certificate. Without it, the metadata service returns only network
    /// information.
    pub instances: Option<String>,
    /// FlashDNS's DNS address, such as `127.0.0.1:5300`. For guests, its zones take precedence over the
    /// upstream resolvers.
    pub zones: Option<SocketAddr>,
    /// Where this node serves S3, such as `127.0.0.1:9000`. Guests reach it at `s3.internal:9000`.
    pub s3: Option<SocketAddr>,
    /// UDP port of VXLAN, the same on all nodes. Default: 4789.
    pub vxlan_port: Option<u16>,
    /// Whether to probe the gateway and the resolvers, and the LAN for devices that use this node's addresses.
    /// Default: true. Without `address`, the node never does.
    pub probe_outside: Option<bool>,
}

/// `[neutron]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NeutronConfig {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// `off` for plaintext, `server` for TLS. Default: TLS if the process has a certificate.
    pub tls: Option<OpenTls>,
    /// A second listener that always uses TLS, for remote clients when `listen` is plaintext on loopback.
    pub tls_listen: Option<SocketAddr>,
}

impl Default for NeutronConfig {
    fn default() -> Self {
        Self { listen: SocketAddr::from(([127, 0, 0, 1], 9696)), tls: None, tls_listen: None }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            server: ServerConfig::default(),
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log: LogConfig::default(),
            metadata: MetadataConfig::default(),
            registry: RegistryConfig::default(),
            node: None,
            neutron: None,
            dns_api: None,
            data_dir: PathBuf::from("/var/lib/prismnet"),
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl Config {
    /// Validates the constraints that the types cannot express.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.node.as_ref().map_or(Ok(()), NodeConfig::check)?;
        self.neutron.as_ref().map_or(Ok(()), NeutronConfig::check)?;
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)
    }

    /// Returns the URL at which other nodes call this process.
    pub(crate) fn advertised_url(&self, context: &Context) -> String {
        match self.registry.address.is_empty() {
            true => ServiceInfo::control_api(PrismNet::NAME, context).address,
            false => self.registry.address.clone(),
        }
    }
}

impl NeutronConfig {
    fn check(&self) -> Result<(), ConfigError> {
        if self.tls == Some(OpenTls::Mutual) {
            let accepted = "\"off\" or \"server\": Neutron's clients have no certificates";
            return Err(ConfigError::invalid("neutron.tls", "\"mutual\"", accepted));
        }
        Ok(())
    }
}

impl NodeConfig {
    fn check(&self) -> Result<(), ConfigError> {
        machine::check(&self.name)?;
        if self.vxlan_port == Some(0) {
            return Err(ConfigError::invalid("node.vxlan_port", "0", "1 to 65535"));
        }
        if let Some(address) =
            self.address.filter(|address| address.is_unspecified() || address.is_multicast())
        {
            let accepted = "the address of one of the node's interfaces";
            return Err(ConfigError::invalid("node.address", address.to_string(), accepted));
        }
        if let Some(resolver) =
            self.resolvers.iter().find(|resolver| resolver.is_unspecified() || resolver.is_multicast())
        {
            let accepted = "addresses of DNS resolvers that listen on port 53";
            return Err(ConfigError::invalid("node.resolvers", resolver.to_string(), accepted));
        }
        let is_url = |url: &&String| url.starts_with("https://") || url.starts_with("http://");
        if let Some(invalid) = self.instances.as_ref().filter(|url| !is_url(url)) {
            let accepted = "a URL, such as https://127.0.0.1:7205";
            return Err(ConfigError::invalid("node.instances", format!("{invalid:?}"), accepted));
        }
        for (network, interface) in &self.physical {
            if network.is_empty() || !is_valid_network_name(network) {
                let accepted = "names of networks: letters, digits, '.', '_' and '-'";
                return Err(ConfigError::invalid("node.physical", format!("{network:?}"), accepted));
            }
            if !is_valid_interface_name(interface) {
                let accepted = format!("an interface's name: 1 to {INTERFACE_BYTES_MAX} bytes");
                let key = format!("node.physical.{network}");
                return Err(ConfigError::invalid(key, format!("{interface:?}"), accepted));
            }
        }
        Ok(())
    }

    /// Validates the settings that depend on the host: its name and its interfaces.
    pub(crate) fn check_host(&self) -> Result<(), ConfigError> {
        self.node_name()?;
        for (network, interface) in &self.physical {
            if if_nametoindex(interface.as_str()).is_err() {
                let key = format!("node.physical.{network}");
                let accepted = "an interface that the node has";
                return Err(ConfigError::invalid(key, format!("{interface:?}"), accepted));
            }
        }
        Ok(())
    }

    pub(crate) fn node_name(&self) -> Result<String, ConfigError> {
        machine::name(&self.name)
    }

    /// Returns the address for overlay packets. A node without a default route is assumed to be alone, and
    /// uses loopback.
    pub(crate) fn tunnel_address(&self) -> IpAddr {
        let address = self.address.or_else(photon_addresses::default_route::find);
        address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }
}

fn is_valid_network_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'))
}

pub(crate) fn is_valid_interface_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':');
    (1..=INTERFACE_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !matches!(name, "." | "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn physical_network_and_interface_names_are_validated() {
        let node = |network: &str, interface: &str| {
            let physical = [(network.to_owned(), interface.to_owned())].into();
            NodeConfig { physical, ..NodeConfig::default() }.check()
        };
        node("office", "eth1.100").unwrap();
        assert!(node("", "eth1").unwrap_err().to_string().contains("node.physical"));
        for invalid in ["", "a/b", "..", "eth 1", "sixteen-letters-"] {
            let error = node("office", invalid).unwrap_err().to_string();
            assert!(error.contains("node.physical.office"), "{error}");
        }
    }

    #[test]
    fn missing_interface_fails_host_check() {
        let node = |interface: &str| {
            let physical = [("office".to_owned(), interface.to_owned())].into();
            NodeConfig { physical, ..NodeConfig::default() }.check_host()
        };
        node("lo").unwrap();
        assert!(node("no-such-one").unwrap_err().to_string().contains("node.physical.office"));
    }

    #[test]
    fn tunnel_address_uses_configured_value() {
        let node = |address: &str| NodeConfig { address: address.parse().ok(), ..NodeConfig::default() };
        assert_eq!(node("10.0.0.1").tunnel_address().to_string(), "10.0.0.1");
        assert!(!node("").tunnel_address().is_unspecified());
        assert!(node("0.0.0.0").check().is_err() && node("10.0.0.1").check().is_ok());
    }

    #[test]
    fn unspecified_resolver_is_rejected() {
        let node = |resolver: &str| NodeConfig {
            resolvers: vec![resolver.parse().unwrap()],
            ..NodeConfig::default()
        };
        node("127.0.0.53").check().unwrap();
        assert!(node("::").check().unwrap_err().to_string().contains("node.resolvers"));
    }

    #[test]
    fn instances_must_be_url() {
        let node = |url: &str| NodeConfig { instances: Some(url.to_owned()), ..NodeConfig::default() };
        node("https://127.0.0.1:7205").check().unwrap();
        assert!(node("127.0.0.1:7205").check().unwrap_err().to_string().contains("node.instances"));
    }
}
