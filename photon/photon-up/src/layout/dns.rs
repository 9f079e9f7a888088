//! FlashDNS's part of a cloud on one machine.

use std::net::{Ipv4Addr, SocketAddr};

use super::{Layout, list, quoted};

/// FlashDNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dns {
    /// gRPC.
    pub port: u16,
    /// `/metrics`, `/livez`, `/readyz`.
    pub admin_port: u16,
    /// DNS over UDP and TCP.
    pub dns_port: u16,
    /// UDP threads; 0: one for each core.
    pub workers: usize,
}

impl Layout {
    /// Where DNS is spoken: on this machine, and for others where they reach it.
    pub(super) fn dns_addresses(&self, dns: Dns) -> Vec<SocketAddr> {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, dns.dns_port));
        let own = SocketAddr::new(self.address, dns.dns_port);
        if own == local { vec![local] } else { vec![local, own] }
    }

    pub(super) fn dns_config(&self, dns: Dns) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n[dns]\nlisten = {}\nworkers = {}\n{}",
            quoted(&self.folder.join("flashdns")),
            quoted(&self.sealing_keys()),
            self.common("flashdns", "1", dns.port, dns.admin_port),
            self.metadata("flashdns"),
            list(self.dns_addresses(dns).into_iter().map(|address| address.to_string())),
            dns.workers,
            self.registry(1),
        )
    }
}
