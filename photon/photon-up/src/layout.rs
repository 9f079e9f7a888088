//! A node's layout: directories, ports, configuration files and processes.
//!
//! Methods such as [`Layout::write_configs`] and [`Layout::prepare_hosts`] write the files. Starting and
//! supervising the processes is left to the callers: `photon up` and the `photon-e2e` tests.

mod balancers;
mod configs;
mod credentials;
mod dns;
mod endpoints;
mod join;
mod listen_addresses;
mod plasmavmc;
mod prismnet;
mod storage;
mod stores;
#[cfg(test)]
mod tests;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

pub use self::{
    balancers::Balancer,
    dns::Dns,
    join::JoinService,
    plasmavmc::{FIRST_USER, Host, QEMU, USERS},
    prismnet::Net,
    storage::Storage,
    stores::{Agent, Database, Member},
};

// Alias for a name from earlier releases.
#[doc(hidden)]
pub use self::JoinService as Door;

pub(crate) use self::stores::AGENT_ID;

/// Name of the cloud in certificates.
pub const CLUSTER: &str = "photon";

/// The processes, ports and files of a cloud on one node.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The data directory, which holds all persistent state.
    pub folder: PathBuf,
    /// The directory of the configuration files.
    pub config_folder: PathBuf,
    /// The address that the processes listen on.
    pub address: IpAddr,
    /// This node's name, or `None` in a standalone cloud without a roster.
    pub machine: Option<String>,
    /// Addresses of the other voters, which replicate FlareDB and ChainFire.
    pub voters: Vec<IpAddr>,
    /// True if the local database nodes join existing clusters instead of bootstrapping new ones.
    pub joins: bool,
    /// True if S3, EC2, Neutron and Octavia are also served over TLS at `address`.
    pub is_public: bool,
    /// The `photon-join` service, which maintains this node's credentials and, on a voter, admits new nodes.
    pub door: Option<JoinService>,
    /// Port of the web console, which `photon-join` serves.
    pub console_port: Option<u16>,
    /// The gossip agent, on a node without a ChainFire member.
    pub agent: Option<Agent>,
    /// ChainFire's nodes.
    pub members: Vec<Member>,
    /// FlareDB's nodes; empty when FlashDNS keeps its zones elsewhere.
    pub databases: Vec<Database>,
    /// Client ports of an etcd-compatible cluster to use as the metadata backend. Empty for the default
    /// backend.
    pub key_ports: Vec<u16>,
    /// The FlashDNS process, if enabled.
    pub dns: Option<Dns>,
    /// LightningSTOR's processes.
    pub storage: Vec<Storage>,
    /// FiberLB's processes.
    pub balancers: Vec<Balancer>,
    /// PrismNET's processes.
    pub nets: Vec<Net>,
    /// PlasmaVMC's processes.
    pub hosts: Vec<Host>,
    /// Additional services to issue certificates for.
    pub services: Vec<String>,
}

/// A process of the cloud, ready to be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Process name, such as `flaredb-1` or `flashdns`.
    pub name: String,
    /// Name of the binary.
    pub binary: &'static str,
    /// Command-line arguments.
    pub arguments: Vec<String>,
    /// Path of the log file.
    pub log: PathBuf,
    /// Port that serves `/readyz`.
    pub admin_port: u16,
    /// URL that clients connect to.
    pub endpoint: String,
}

impl Layout {
    /// Returns a layout with no processes and all files under `dir`.
    pub fn empty(dir: &Path) -> Self {
        Self {
            folder: dir.to_owned(),
            config_folder: dir.join("config"),
            address: Ipv4Addr::LOCALHOST.into(),
            machine: None,
            voters: Vec::new(),
            joins: false,
            is_public: false,
            door: None,
            console_port: None,
            agent: None,
            members: Vec::new(),
            databases: Vec::new(),
            key_ports: Vec::new(),
            dns: None,
            storage: Vec::new(),
            balancers: Vec::new(),
            nets: Vec::new(),
            hosts: Vec::new(),
            services: Vec::new(),
        }
    }

    /// The directory of certificates and tokens.
    pub fn pki(&self) -> PathBuf {
        self.folder.join("pki")
    }

    /// The CA's certificate.
    pub fn ca(&self) -> PathBuf {
        self.pki().join("ca.crt")
    }

    /// The roster file, which lists the nodes of a multi-node cloud.
    pub fn roster(&self) -> PathBuf {
        self.pki().join(photon_cluster::ROSTER)
    }

    /// The file with the operator's token.
    pub fn admin_token(&self) -> PathBuf {
        self.pki().join("admin.token")
    }

    /// Certificate and key of a process.
    pub fn certificate(&self, service: &str, node: &str) -> (PathBuf, PathBuf) {
        let file = |extension| self.pki().join(format!("{service}-{node}.{extension}"));
        (file("crt"), file("key"))
    }

    /// The file with ChainFire's initial gossip key.
    pub fn gossip_key(&self) -> PathBuf {
        self.pki().join("gossip.key")
    }

    /// The directory of the gossip key files that ChainFire nodes maintain.
    pub fn gossip(&self) -> PathBuf {
        self.pki().join("gossip")
    }

    /// A ChainFire node's own gossip key file, initially a copy of [`Self::gossip_key`].
    pub fn gossip_keys(&self, node: u64) -> PathBuf {
        self.gossip().join(format!("{node}.keys"))
    }

    /// The file with the keys that encrypt stored secrets.
    pub fn sealing_keys(&self) -> PathBuf {
        self.pki().join("sealing.toml")
    }

    /// The log directory.
    pub fn logs(&self) -> PathBuf {
        self.folder.join("logs")
    }

    /// The configuration file of a process.
    pub fn config(&self, process: &str) -> PathBuf {
        self.config_folder.join(format!("{process}.toml"))
    }

    /// Whether this node was completely set up by an earlier start.
    pub(crate) fn has_run(&self) -> bool {
        self.config("plasmavmc").exists()
    }

    /// Client URLs of the ChainFire nodes, local ones first.
    pub fn member_urls(&self) -> Vec<String> {
        let local = self.members.iter().map(|node| self.endpoint(node.client_port));
        local.chain(self.voters.iter().map(|voter| url(*voter, stores::CLIENT_PORT))).collect()
    }

    /// gRPC endpoints of the FlareDB nodes, local ones first.
    pub fn database_endpoints(&self) -> Vec<String> {
        let local = self.databases.iter().map(|node| self.endpoint(node.port));
        local.chain(self.voters.iter().map(|voter| url(*voter, stores::DATABASE_PORT))).collect()
    }

    /// FlashDNS's gRPC endpoint.
    pub fn dns_endpoint(&self) -> Option<String> {
        self.dns.map(|dns| self.endpoint(dns.port))
    }

    /// Every process, in the order in which they start. PlasmaVMC's come last.
    pub fn processes(&self) -> Vec<Process> {
        let members = self.members.iter();
        let members =
            members.map(|node| self.process(node.name(), "chainfire", node.admin_port, node.client_port));
        let databases = self.databases.iter();
        let databases =
            databases.map(|node| self.process(node.name(), "flaredb", node.admin_port, node.port));
        let dns = self.dns.iter();
        let dns = dns.map(|dns| self.process("flashdns".to_owned(), "flashdns", dns.admin_port, dns.port));
        let storage = self.storage.iter();
        let storage =
            storage.map(|node| self.process(node.name(), "lightningstor", node.admin_port, node.port));
        let balancers = self.balancers.iter();
        let balancers =
            balancers.map(|node| self.process(node.name(), "fiberlb", node.admin_port, node.port));
        let nets = self.nets.iter();
        let nets = nets.map(|node| self.process(node.name(), "prismnet", node.admin_port, node.port));
        let hosts = self.hosts.iter();
        let hosts = hosts.map(|node| self.process(node.name(), "plasmavmc", node.admin_port, node.port));
        let agent = self.agent.iter().map(|agent| self.agent_process(*agent));
        let join_service = self.door.iter();
        let join_service = join_service.map(|join_service| {
            self.process("photon-join".to_owned(), "photon-join", join_service.admin_port, join_service.port)
        });
        let first = members.chain(agent).chain(databases).chain(join_service).chain(dns).chain(storage);
        first.chain(balancers).chain(nets).chain(hosts).collect()
    }

    fn process(&self, name: String, binary: &'static str, admin_port: u16, port: u16) -> Process {
        let arguments =
            ["serve".to_owned(), "--config".to_owned(), path_string(&self.config(&name))].to_vec();
        let log = self.logs().join(format!("{name}.log"));
        Process { name, binary, arguments, log, admin_port, endpoint: self.endpoint(port) }
    }

    /// Returns the node name used in gossip and the registry. In a standalone cloud, each ID gets its own
    /// name, as if on a separate node.
    fn node_name(&self, node: u64) -> String {
        self.machine.clone().unwrap_or_else(|| format!("node-{node}"))
    }

    fn endpoint(&self, port: u16) -> String {
        url(self.address, port)
    }
}

/// Returns a process name: `service` for ID 1, otherwise `service-ID`.
fn process_name(service: &str, id: u64) -> String {
    if id == 1 { service.to_owned() } else { format!("{service}-{id}") }
}

/// Formats strings as a TOML array. They must not contain quotes.
fn toml_array(items: impl Iterator<Item = String>) -> String {
    let items: Vec<_> = items.map(|text| format!("\"{text}\"")).collect();
    format!("[{}]", items.join(", "))
}

fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

fn path_string(path: &Path) -> String {
    path.display().to_string()
}

/// A path as a TOML string.
fn toml_path(path: &Path) -> String {
    toml::Value::String(path.display().to_string()).to_string()
}
