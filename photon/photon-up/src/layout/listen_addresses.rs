//! The listen addresses of all processes, for checking them before startup.

use std::net::{Ipv4Addr, SocketAddr};

use super::Layout;

impl Layout {
    /// Returns the TCP listen addresses of the processes.
    pub(crate) fn listen_addresses(&self) -> Vec<SocketAddr> {
        let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let external = |port| SocketAddr::new(self.address, port);
        let mut addresses = Vec::new();
        for node in &self.members {
            addresses.extend([node.port, node.client_port, node.gossip_port].map(external));
            addresses.push(loopback(node.admin_port));
        }
        for node in &self.databases {
            addresses.extend([external(node.port), loopback(node.admin_port)]);
        }
        if let Some(dns) = self.dns {
            addresses.extend([external(dns.port), loopback(dns.admin_port)]);
            addresses.extend(self.dns_addresses(dns));
        }
        if let Some(join) = self.door {
            addresses.extend([
                external(join.port),
                loopback(join.admin_port),
                photon_cluster::join_service_address(self.address),
            ]);
        }
        if let Some(port) = self.console_port {
            addresses.push(loopback(port));
            addresses.extend(self.is_public.then(|| external(port)));
        }
        let storage = self.storage.iter().map(|node| (node.port, [node.admin_port, node.s3_port]));
        let balancers = self.balancers.iter().map(|node| (node.port, [node.admin_port, node.octavia_port]));
        let nets = self.nets.iter().map(|node| (node.port, [node.admin_port, node.neutron_port]));
        let hosts = self.hosts.iter().map(|node| (node.port, [node.admin_port, node.ec2_port]));
        for (port, [admin_port, compat_port]) in storage.chain(balancers).chain(nets).chain(hosts) {
            addresses.push(external(port));
            addresses.extend([admin_port, compat_port].map(loopback));
            addresses.extend(self.is_public.then(|| external(compat_port)));
        }
        addresses
    }
}
