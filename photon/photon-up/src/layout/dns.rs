//! Ports and configuration of FlashDNS.

use std::net::{Ipv4Addr, SocketAddr};

use super::{Layout, toml_array, toml_path};

/// The FlashDNS process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dns {
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// DNS port, for UDP and TCP.
    pub dns_port: u16,
    /// Number of UDP threads, or 0 for one per core.
    pub workers: usize,
}

impl Layout {
    /// Returns the DNS listen addresses: loopback, plus the node's address if it differs.
    pub(super) fn dns_addresses(&self, dns: Dns) -> Vec<SocketAddr> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, dns.dns_port));
        let external = SocketAddr::new(self.address, dns.dns_port);
        if external == loopback { vec![loopback] } else { vec![loopback, external] }
    }

    pub(super) fn dns_config(&self, dns: Dns) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n[dns]\nlisten = {}\nworkers = {}\n{}",
            toml_path(&self.folder.join("flashdns")),
            toml_path(&self.sealing_keys()),
            self.common_sections("flashdns", "1", dns.port, dns.admin_port),
            self.metadata_settings("flashdns"),
            toml_array(self.dns_addresses(dns).into_iter().map(|address| address.to_string())),
            dns.workers,
            self.registry_section(1),
        )
    }
}
