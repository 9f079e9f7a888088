//! Generates the configuration sections that services share.

use std::{fs, io, net::SocketAddr, path::PathBuf};

use super::{CLUSTER, Layout, list, quoted};
use crate::backends::Backends;

impl Layout {
    /// The configuration file of every process but PlasmaVMC's ([`Layout::host_configs`]), and what is to be in it.
    pub fn configs(&self) -> Vec<(PathBuf, String)> {
        let members = self.members.iter().map(|node| (node.name(), self.member_config(*node)));
        let databases = self.databases.iter().map(|node| (node.name(), self.database_config(*node)));
        let dns = self.dns.iter().map(|dns| ("flashdns".to_owned(), self.dns_config(*dns)));
        let storage = self.storage.iter().map(|storage| (storage.name(), self.storage_config(*storage)));
        let balancers = self.balancers.iter();
        let balancers = balancers.map(|balancer| (balancer.name(), self.balancer_config(*balancer)));
        let nets = self.nets.iter().map(|net| (net.name(), self.net_config(net)));
        let door = self.door.iter().map(|door| ("photon-join".to_owned(), self.door_config(*door)));
        let agent = self.agent.iter().map(|agent| ("chainfire-agent".to_owned(), self.agent_config(*agent)));
        let members = members.chain(agent).chain(door);
        let all = members.chain(databases).chain(dns).chain(storage).chain(balancers).chain(nets);
        all.map(|(process, text)| (self.config(&process), text)).collect()
    }

    /// Makes the folders of the configuration and of what it names.
    ///
    /// # Errors
    /// When one cannot be made.
    pub fn make_folders(&self) -> io::Result<()> {
        let folders = [self.config_folder.clone(), self.logs(), self.gossip()];
        folders.iter().try_for_each(fs::create_dir_all)
    }

    /// Writes all of these files, whatever is there, and makes the folders.
    ///
    /// # Errors
    /// When a folder cannot be written.
    pub fn write_configs(&self) -> io::Result<()> {
        self.make_folders()?;
        self.configs().into_iter().try_for_each(|(file, text)| fs::write(file, text))
    }

    /// The data folder of a service's process, and then its other disks, as its configuration file says now.
    pub(crate) fn data_folders(&self, process: &str) -> (PathBuf, Vec<PathBuf>) {
        let config = fs::read_to_string(self.config(process)).unwrap_or_default();
        let config: toml::Table = config.parse().unwrap_or_default();
        let own = config
            .get("data_dir")
            .or_else(|| config.get("node")?.get("data_dir"))
            .and_then(toml::Value::as_str);
        let disks = config.get("disks").and_then(|disks| disks.get("folders")?.as_array());
        let disks = disks.into_iter().flatten().filter_map(|folder| Some(folder.as_str()?.into()));
        (own.map_or_else(|| self.folder.join(process), PathBuf::from), disks.collect())
    }

    /// The sections that every process has.
    pub(super) fn common(&self, service: &str, node: &str, port: u16, admin_port: u16) -> String {
        let (cert, key) = self.certificate(service, node);
        let roster = self.machine.as_ref().map(|_| format!("machines_file = {}\n", quoted(&self.roster())));
        format!(
            "[server]\nlisten = \"{}\"\nadmin_listen = \"127.0.0.1:{admin_port}\"\n\n\
             [tls]\ncert = {}\nkey = {}\nca = {}\n\n\
             [auth]\ncluster = \"{CLUSTER}\"\ntokens_file = {}\n{}",
            SocketAddr::new(self.address, port),
            quoted(&cert),
            quoted(&key),
            quoted(&self.ca()),
            quoted(&self.pki().join("tokens.toml")),
            roster.unwrap_or_default(),
        )
    }

    /// Where an API for other clients than `photon` listens.
    pub(super) fn open_port(&self, port: u16) -> String {
        let public =
            self.is_public.then(|| format!("tls_listen = \"{}\"\n", SocketAddr::new(self.address, port)));
        format!("listen = \"127.0.0.1:{port}\"\ntls = \"off\"\n{}", public.unwrap_or_default())
    }

    /// The line that names another service's control API, if this node has it.
    pub(super) fn api_setting(&self, key: &str, port: Option<u16>) -> String {
        port.map(|port| format!("{key} = \"{}\"\n", self.endpoint(port))).unwrap_or_default()
    }

    /// By what a process on this machine is registered; nothing without ChainFire.
    pub(super) fn registry(&self, node: u64) -> String {
        let urls = self.member_urls();
        match urls.is_empty() {
            true => String::new(),
            false => {
                let urls = list(urls.into_iter());
                format!("\n[registry]\nendpoints = {urls}\nnode = \"{}\"\n", self.machine_of(node))
            }
        }
    }

    /// Where a service has its records.
    pub(super) fn metadata(&self, service: &str) -> String {
        if !self.key_ports.is_empty() {
            return cluster("chainfire", self.key_ports.iter().map(|port| self.endpoint(*port)));
        }
        let (members, databases) = (self.member_urls(), self.database_endpoints());
        // `plan` has reported a list that cannot be read.
        let on_chainfire = Backends::of(self).chainfire_services().unwrap_or_default();
        if on_chainfire.iter().any(|name| name == service) {
            return cluster("chainfire", members.into_iter());
        }
        if !databases.is_empty() && !members.is_empty() {
            return format!("backend = \"flaredb\"\nregistry = {}\n", list(members.into_iter()));
        }
        if !databases.is_empty() {
            return cluster("flaredb", databases.into_iter());
        }
        let folder = self.folder.join(format!("{service}-metadata"));
        format!("backend = \"embedded\"\ndata_dir = {}\n", quoted(&folder))
    }
}

/// The settings of a backend that is a cluster.
fn cluster(backend: &str, endpoints: impl Iterator<Item = String>) -> String {
    format!("backend = \"{backend}\"\nendpoints = {}\n", list(endpoints))
}
