//! FiberLB's part of a cloud on one machine.

use super::{Layout, numbered, quoted};

/// A process of FiberLB, which balances load as if it had a machine to itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balancer {
    /// From 1.
    pub id: u64,
    /// gRPC.
    pub port: u16,
    /// `/metrics`, `/livez`, `/readyz`.
    pub admin_port: u16,
    /// Octavia's API, in plaintext: it is on loopback.
    pub octavia_port: u16,
    /// Threads that pass requests; 0: one for each core.
    pub workers: usize,
}

impl Balancer {
    /// What the process and its files are called.
    pub fn name(&self) -> String {
        numbered("fiberlb", self.id)
    }
}

impl Layout {
    pub(super) fn balancer_config(&self, balancer: Balancer) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n{}{}{}\n{}\n[metadata]\n{}\n[node]\nname = \"{}\"\nworkers = {}\n\n\
             [octavia]\n{}{}",
            quoted(&self.folder.join(balancer.name())),
            quoted(&self.sealing_keys()),
            self.api_setting("dns_api", self.dns.map(|dns| dns.port)),
            self.api_setting("networks_api", self.nets.first().map(|net| net.port)),
            self.api_setting("instances_api", self.hosts.first().map(|host| host.port)),
            self.common("fiberlb", &balancer.id.to_string(), balancer.port, balancer.admin_port),
            self.metadata("fiberlb"),
            self.machine_of(balancer.id),
            balancer.workers,
            self.open_port(balancer.octavia_port),
            self.registry(balancer.id),
        )
    }
}
