//! The listen addresses of all processes, for checking them before startup.

use std::net::{Ipv4Addr, SocketAddr};

use super::Layout;

impl Layout {
    /// Every address at which a process listens by TCP.
    pub(crate) fn listens(&self) -> Vec<SocketAddr> {
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let own = |port| SocketAddr::new(self.address, port);
        let mut all = Vec::new();
        for node in &self.members {
            all.extend([node.port, node.client_port, node.gossip_port].map(own));
            all.push(local(node.admin_port));
        }
        for node in &self.databases {
            all.extend([own(node.port), local(node.admin_port)]);
        }
        if let Some(dns) = self.dns {
            all.extend([own(dns.port), local(dns.admin_port)]);
            all.extend(self.dns_addresses(dns));
        }
        if let Some(door) = self.door {
            all.extend([own(door.port), local(door.admin_port), photon_join::reached_at(self.address)]);
        }
        if let Some(port) = self.console_port {
            all.push(local(port));
            all.extend(self.is_public.then(|| own(port)));
        }
        let storage = self.storage.iter().map(|node| (node.port, [node.admin_port, node.s3_port]));
        let balancers = self.balancers.iter().map(|node| (node.port, [node.admin_port, node.octavia_port]));
        let nets = self.nets.iter().map(|node| (node.port, [node.admin_port, node.neutron_port]));
        let hosts = self.hosts.iter().map(|node| (node.port, [node.admin_port, node.ec2_port]));
        for (port, others) in storage.chain(balancers).chain(nets).chain(hosts) {
            all.push(own(port));
            all.extend(others.map(local));
            all.extend(self.is_public.then(|| own(others[1])));
        }
        all
    }
}
