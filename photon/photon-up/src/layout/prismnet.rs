//! Ports and configuration of PrismNET.

use super::{Layout, process_name, toml_path};

/// A PrismNET process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Net {
    /// Process number, starting at 1.
    pub id: u64,
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// Neutron API port, served in plaintext on loopback.
    pub neutron_port: u16,
    /// True if the process attaches ports on its node, which requires root. Otherwise it only serves the API.
    pub has_machine: bool,
}

impl Net {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        process_name("prismnet", self.id)
    }
}

impl Layout {
    pub(super) fn net_config(&self, net: &Net) -> String {
        // PrismNET serves instance metadata to guests from the PlasmaVMC process on the same node.
        let host = self.hosts.iter().find(|host| host.id == net.id && host.has_machine);
        let instances = host.map(|host| format!("instances = \"{}\"\n", self.endpoint(host.port)));
        let address = self.machine.as_ref().map(|_| format!("address = \"{}\"\n", self.address));
        let zones = self.dns.map(|dns| format!("zones = \"127.0.0.1:{}\"\n", dns.dns_port));
        let s3 = self.storage.first().map(|storage| format!("s3 = \"127.0.0.1:{}\"\n", storage.s3_port));
        let settings: String = [address, instances, zones, s3].into_iter().flatten().collect();
        let node = format!("[node]\nname = \"{}\"\n{settings}\n", self.node_name(net.id));
        format!(
            "data_dir = {}\n{}\n{}\n[metadata]\n{}\n{}[neutron]\n{}{}",
            toml_path(&self.folder.join(net.name())),
            self.api_setting("dns_api", self.dns.map(|dns| dns.port)),
            self.common_sections("prismnet", &net.id.to_string(), net.port, net.admin_port),
            self.metadata_settings("prismnet"),
            if net.has_machine { node.as_str() } else { "" },
            self.compat_api_listener(net.neutron_port),
            self.registry_section(net.id),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::layout::{FIRST_USER, Host};

    #[test]
    fn api_only_process_has_no_node_section() {
        let net = Net { id: 2, port: 1, admin_port: 2, neutron_port: 9696, has_machine: true };
        let layout = Layout { nets: vec![net], ..Layout::empty(Path::new("/cloud")) };
        let config = |net: &Net| layout.net_config(net).parse::<toml::Table>().unwrap();
        assert_eq!(config(&net)["node"]["name"].as_str(), Some("node-2"));
        assert!(config(&net)["node"].get("instances").is_none());
        assert_eq!(config(&net)["neutron"]["listen"].as_str(), Some("127.0.0.1:9696"));
        assert!(config(&Net { has_machine: false, ..net }).get("node").is_none());
        assert_eq!(layout.processes()[0].name, "prismnet-2");
    }

    #[test]
    fn instance_metadata_comes_from_plasmavmc_on_same_node() {
        let net = |id| Net { id, port: 1, admin_port: 2, neutron_port: 9696, has_machine: true };
        let host = |id, port| Host {
            id,
            port,
            admin_port: 2,
            ec2_port: 8773,
            has_machine: true,
            first_user: FIRST_USER,
        };
        let hosts = vec![host(1, 7205), host(2, 7215)];
        let layout = Layout { nets: vec![net(1), net(2)], hosts, ..Layout::empty(Path::new("/cloud")) };
        let config = layout.net_config(&net(2)).parse::<toml::Table>().unwrap();
        assert_eq!(config["node"]["instances"].as_str(), Some("https://127.0.0.1:7215"));
    }
}
