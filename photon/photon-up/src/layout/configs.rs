//! Generates the configuration sections that services share.

use std::{fs, io, net::SocketAddr, path::PathBuf};

use super::{CLUSTER, Layout, toml_array, toml_path};
use crate::backends::Backends;

impl Layout {
    /// Returns the path and contents of each configuration file, except PlasmaVMC's (see
    /// [`Layout::host_configs`]).
    pub fn configs(&self) -> Vec<(PathBuf, String)> {
        let members = self.members.iter().map(|node| (node.name(), self.member_config(*node)));
        let databases = self.databases.iter().map(|node| (node.name(), self.database_config(*node)));
        let dns = self.dns.iter().map(|dns| ("flashdns".to_owned(), self.dns_config(*dns)));
        let storage = self.storage.iter().map(|storage| (storage.name(), self.storage_config(*storage)));
        let balancers = self.balancers.iter();
        let balancers = balancers.map(|balancer| (balancer.name(), self.balancer_config(*balancer)));
        let nets = self.nets.iter().map(|net| (net.name(), self.net_config(net)));
        let join_service =
            self.door.iter().map(|join_service| ("photon-join".to_owned(), self.join_config(*join_service)));
        let agent = self.agent.iter().map(|agent| ("chainfire-agent".to_owned(), self.agent_config(*agent)));
        let members = members.chain(agent).chain(join_service);
        let configs = members.chain(databases).chain(dns).chain(storage).chain(balancers).chain(nets);
        configs.map(|(process, text)| (self.config(&process), text)).collect()
    }

    /// Creates the configuration, log and gossip key directories.
    pub fn make_folders(&self) -> io::Result<()> {
        let dirs = [self.config_folder.clone(), self.logs(), self.gossip()];
        dirs.iter().try_for_each(fs::create_dir_all)
    }

    /// Creates the directories and writes the files of [`Self::configs`], overwriting existing ones.
    pub fn write_configs(&self) -> io::Result<()> {
        self.make_folders()?;
        self.configs().into_iter().try_for_each(|(file, text)| fs::write(file, text))
    }

    /// Reads a process's data directory and additional disks from its current configuration file.
    pub(crate) fn data_dirs(&self, process: &str) -> (PathBuf, Vec<PathBuf>) {
        let config = fs::read_to_string(self.config(process)).unwrap_or_default();
        let config: toml::Table = config.parse().unwrap_or_default();
        let data_dir = config
            .get("data_dir")
            .or_else(|| config.get("node")?.get("data_dir"))
            .and_then(toml::Value::as_str);
        let disks = config.get("disks").and_then(|disks| disks.get("folders")?.as_array());
        let disks = disks.into_iter().flatten().filter_map(|dir| Some(dir.as_str()?.into()));
        (data_dir.map_or_else(|| self.folder.join(process), PathBuf::from), disks.collect())
    }

    /// Returns the directories that hold the node's data, including its object disks and storage pools.
    pub fn all_data_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = vec![self.folder.clone()];
        for process in self.processes() {
            let (data_dir, disks) = self.data_dirs(&process.name);
            dirs.extend(disks.into_iter().chain([data_dir]).chain(self.pool_paths(&process.name)));
        }
        dirs
    }

    /// The sections that every process has.
    pub(super) fn common_sections(&self, service: &str, node: &str, port: u16, admin_port: u16) -> String {
        let (cert, key) = self.certificate(service, node);
        let roster =
            self.machine.as_ref().map(|_| format!("machines_file = {}\n", toml_path(&self.roster())));
        format!(
            "[server]\nlisten = \"{}\"\nadmin_listen = \"127.0.0.1:{admin_port}\"\n\n\
             [tls]\ncert = {}\nkey = {}\nca = {}\n\n\
             [auth]\ncluster = \"{CLUSTER}\"\ntokens_file = {}\n{}",
            SocketAddr::new(self.address, port),
            toml_path(&cert),
            toml_path(&key),
            toml_path(&self.ca()),
            toml_path(&self.pki().join("tokens.toml")),
            roster.unwrap_or_default(),
        )
    }

    /// Returns the listener settings of a compatibility API, such as S3.
    pub(super) fn compat_api_listener(&self, port: u16) -> String {
        let tls_listen =
            self.is_public.then(|| format!("tls_listen = \"{}\"\n", SocketAddr::new(self.address, port)));
        format!("listen = \"127.0.0.1:{port}\"\ntls = \"off\"\n{}", tls_listen.unwrap_or_default())
    }

    /// The line that names another service's control API, if this node has it.
    pub(super) fn api_setting(&self, key: &str, port: Option<u16>) -> String {
        port.map(|port| format!("{key} = \"{}\"\n", self.endpoint(port))).unwrap_or_default()
    }

    /// Returns the `[registry]` section, or an empty string without ChainFire.
    pub(super) fn registry_section(&self, node: u64) -> String {
        let urls = self.member_urls();
        match urls.is_empty() {
            true => String::new(),
            false => {
                let urls = toml_array(urls.into_iter());
                format!("\n[registry]\nendpoints = {urls}\nnode = \"{}\"\n", self.node_name(node))
            }
        }
    }

    /// Returns the body of a service's `[metadata]` section.
    pub(super) fn metadata_settings(&self, service: &str) -> String {
        if !self.key_ports.is_empty() {
            return cluster_backend("chainfire", self.key_ports.iter().map(|port| self.endpoint(*port)));
        }
        let members = self.member_urls();
        let databases = self.database_endpoints();
        // `plan` has already failed if this list is unreadable.
        let on_chainfire = Backends::of(self).chainfire_services().unwrap_or_default();
        if on_chainfire.iter().any(|name| name == service) {
            return cluster_backend("chainfire", members.into_iter());
        }
        if !databases.is_empty() && !members.is_empty() {
            return format!("backend = \"flaredb\"\nregistry = {}\n", toml_array(members.into_iter()));
        }
        if !databases.is_empty() {
            return cluster_backend("flaredb", databases.into_iter());
        }
        let dir = self.folder.join(format!("{service}-metadata"));
        format!("backend = \"embedded\"\ndata_dir = {}\n", toml_path(&dir))
    }
}

/// Returns the `[metadata]` settings for a clustered backend.
fn cluster_backend(backend: &str, endpoints: impl Iterator<Item = String>) -> String {
    format!("backend = \"{backend}\"\nendpoints = {}\n", toml_array(endpoints))
}
