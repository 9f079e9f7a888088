//! Ports and configuration of FiberLB.

use super::{Layout, process_name, toml_path};

/// A FiberLB process. Each one acts as a separate load balancer node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balancer {
    /// Process number, starting at 1.
    pub id: u64,
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// Octavia API port, served in plaintext on loopback.
    pub octavia_port: u16,
    /// Number of proxy threads, or 0 for one per core.
    pub workers: usize,
}

impl Balancer {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        process_name("fiberlb", self.id)
    }
}

impl Layout {
    pub(super) fn balancer_config(&self, balancer: Balancer) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n{}{}{}{}\n{}\n[metadata]\n{}\n[node]\nname = \"{}\"\nworkers = {}\n\n\
             [octavia]\n{}{}",
            toml_path(&self.folder.join(balancer.name())),
            toml_path(&self.sealing_keys()),
            self.api_setting("dns_api", self.dns.map(|dns| dns.port)),
            self.api_setting("networks_api", self.nets.first().map(|net| net.port)),
            self.api_setting("instances_api", self.hosts.first().map(|host| host.port)),
            self.api_setting("storage_api", self.storage.first().map(|storage| storage.port)),
            self.common_sections("fiberlb", &balancer.id.to_string(), balancer.port, balancer.admin_port),
            self.metadata_settings("fiberlb"),
            self.node_name(balancer.id),
            balancer.workers,
            self.compat_api_listener(balancer.octavia_port),
            self.registry_section(balancer.id),
        )
    }
}
