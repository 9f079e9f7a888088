//! PrismNET's configuration.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use metadata_store::MetadataConfig;
use nix::net::if_::if_nametoindex;
use photon_registry::{About, RegistryConfig};
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, Context, HasCommon, LogConfig, OpenTls, ServerConfig, Service as _,
    TlsConfig, machine,
};
use serde::{Deserialize, Serialize};

use crate::PrismNet;

/// What Linux takes (`IFNAMSIZ`).
const INTERFACE_BYTES_MAX: usize = 15;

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
    /// Where networks are kept.
    pub metadata: MetadataConfig,
    /// Where the control API is registered, so that others find it.
    pub registry: RegistryConfig,
    /// The machine's part in networks. Without this section, the process serves the control API alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeConfig>,
    /// Where Neutron's API is spoken. Without this section, it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neutron: Option<NeutronConfig>,
    /// Where the machine keeps what it handles packets by, for a start without the metadata store.
    pub data_dir: PathBuf,
    /// URL of FlashDNS's control API. Without it, floating IPs have no DNS names.
    pub dns_api: Option<String>,
}

/// `[node]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// What the machine is called. No two have the same name. Empty: the host's name.
    pub name: String,
    /// Where other machines send packets for its ports. Default: the address by which it reaches its default route.
    pub address: Option<IpAddr>,
    /// By which interface it gets to networks that are there without the cloud, by their names, such as `office = "eth1"`.
    pub physical: BTreeMap<String, String>,
    /// Whom it asks for names that guests look for outside their networks. Empty: the resolvers in `/etc/resolv.conf`.
    pub resolvers: Vec<IpAddr>,
    /// URL of the control API of this machine's PlasmaVMC, such as `https://127.0.0.1:7205`: guests ask the network what they are and what they were
    /// given, and it knows that. It is called with this process's own certificate. Without it, guests are told of their networks alone.
    pub instances: Option<String>,
    /// Where FlashDNS answers DNS, such as `127.0.0.1:5300`. Guests resolve its zones before any resolver is asked.
    pub zones: Option<SocketAddr>,
    /// Where this node serves S3, such as `127.0.0.1:9000`. Guests reach it at `s3.internal:9000`.
    pub s3: Option<SocketAddr>,
    /// UDP port of VXLAN, the same on all nodes. Default: 4789.
    pub vxlan_port: Option<u16>,
}

/// `[neutron]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NeutronConfig {
    /// Address of the port.
    pub listen: SocketAddr,
    /// `off` for plaintext, `server` for TLS. Default: TLS if the process has a certificate.
    pub tls: Option<OpenTls>,
    /// A second address, which always speaks TLS: for other computers, while `listen` is plaintext on loopback.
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
    /// Checks what the types do not say.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.node.as_ref().map_or(Ok(()), NodeConfig::check)?;
        self.neutron.as_ref().map_or(Ok(()), NeutronConfig::check)?;
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)
    }

    /// Where other machines ask this process, as a URL.
    pub(crate) fn asked_at(&self, context: &Context) -> String {
        match self.registry.address.is_empty() {
            true => About::control_api(PrismNet::NAME, context).address,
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
            let accepted = "addresses of DNS resolvers, which are asked at port 53";
            return Err(ConfigError::invalid("node.resolvers", resolver.to_string(), accepted));
        }
        let is_url = |url: &&String| url.starts_with("https://") || url.starts_with("http://");
        if let Some(wrong) = self.instances.as_ref().filter(|url| !is_url(url)) {
            let accepted = "a URL, such as https://127.0.0.1:7205";
            return Err(ConfigError::invalid("node.instances", format!("{wrong:?}"), accepted));
        }
        for (network, interface) in &self.physical {
            if network.is_empty() || !is_word(network) {
                let accepted = "names of networks: letters, digits, '.', '_' and '-'";
                return Err(ConfigError::invalid("node.physical", format!("{network:?}"), accepted));
            }
            if !is_interface(interface) {
                let accepted = format!("an interface's name: 1 to {INTERFACE_BYTES_MAX} bytes");
                let key = format!("node.physical.{network}");
                return Err(ConfigError::invalid(key, format!("{interface:?}"), accepted));
            }
        }
        Ok(())
    }

    /// Checks what only the machine knows.
    pub(crate) fn examine(&self) -> Result<(), ConfigError> {
        self.machine()?;
        for (network, interface) in &self.physical {
            if if_nametoindex(interface.as_str()).is_err() {
                let key = format!("node.physical.{network}");
                let accepted = "an interface that the node has";
                return Err(ConfigError::invalid(key, format!("{interface:?}"), accepted));
            }
        }
        Ok(())
    }

    /// What the machine is called.
    pub(crate) fn machine(&self) -> Result<String, ConfigError> {
        machine::name(&self.name)
    }

    /// Where other machines send packets. A machine without a default route has no others, and gets loopback.
    pub(crate) fn reached_at(&self) -> IpAddr {
        let found = self.address.or_else(photon_addresses::default_route::find);
        found.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'))
}

fn is_interface(name: &str) -> bool {
    let is_char = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':');
    (1..=INTERFACE_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_char)
        && !matches!(name, "." | "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn physical_networks_have_names_and_interfaces() {
        let node = |network: &str, interface: &str| {
            let physical = [(network.to_owned(), interface.to_owned())].into();
            NodeConfig { physical, ..NodeConfig::default() }.check()
        };
        node("office", "eth1.100").unwrap();
        assert!(node("", "eth1").unwrap_err().to_string().contains("node.physical"));
        for wrong in ["", "a/b", "..", "eth 1", "sixteen-letters-"] {
            let refused = node("office", wrong).unwrap_err().to_string();
            assert!(refused.contains("node.physical.office"), "{refused}");
        }
    }

    #[test]
    fn interface_that_is_not_there_is_found_before_the_start() {
        let node = |interface: &str| {
            let physical = [("office".to_owned(), interface.to_owned())].into();
            NodeConfig { physical, ..NodeConfig::default() }.examine()
        };
        node("lo").unwrap();
        assert!(node("no-such-one").unwrap_err().to_string().contains("node.physical.office"));
    }

    #[test]
    fn machine_is_reached_where_its_configuration_says() {
        let node = |address: &str| NodeConfig { address: address.parse().ok(), ..NodeConfig::default() };
        assert_eq!(node("10.0.0.1").reached_at().to_string(), "10.0.0.1");
        assert!(!node("").reached_at().is_unspecified());
        assert!(node("0.0.0.0").check().is_err() && node("10.0.0.1").check().is_ok());
    }

    #[test]
    fn resolvers_are_somebody() {
        let node = |resolver: &str| NodeConfig {
            resolvers: vec![resolver.parse().unwrap()],
            ..NodeConfig::default()
        };
        node("127.0.0.53").check().unwrap();
        assert!(node("::").check().unwrap_err().to_string().contains("node.resolvers"));
    }

    #[test]
    fn instances_are_asked_for_at_a_url() {
        let node = |url: &str| NodeConfig { instances: Some(url.to_owned()), ..NodeConfig::default() };
        node("https://127.0.0.1:7205").check().unwrap();
        assert!(node("127.0.0.1:7205").check().unwrap_err().to_string().contains("node.instances"));
    }
}
