//! A node's layout: folders, ports, configuration files and processes.
//!
//! It writes files only in [`Layout::write_configs`] and [`Layout::prepare_hosts`]; starting and watching processes is its callers' work: `photon up` for
//! people, `photon-e2e` for tests.

mod balancers;
mod configs;
mod credentials;
mod dns;
mod endpoints;
mod hosts;
mod join;
mod listens;
mod nets;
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
    hosts::{FIRST_USER, Host, QEMU, USERS},
    join::JoinService,
    nets::Net,
    storage::Storage,
    stores::{Agent, Database, Member},
};

// Released names.
#[doc(hidden)]
pub use self::JoinService as Door;

pub(crate) use self::stores::AGENT;

/// Name of the cloud in certificates.
pub const CLUSTER: &str = "photon";

/// A cloud on one machine.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Everything that the cloud keeps is below it.
    pub folder: PathBuf,
    /// Where its configuration files are.
    pub config_folder: PathBuf,
    /// Where its processes are reached.
    pub address: IpAddr,
    /// What this machine is called, if the cloud has several.
    pub machine: Option<String>,
    /// Addresses of the other machines that hold the data of FlareDB and ChainFire.
    pub voters: Vec<IpAddr>,
    /// The nodes of this machine join those of the others, and begin no clusters.
    pub joins: bool,
    /// S3, EC2, Neutron and Octavia are also served at its address, by TLS.
    pub is_public: bool,
    /// Keeps this machine in a cloud of several, and on a voter lets others in.
    pub door: Option<JoinService>,
    /// Port of the web console, which `photon-join` serves.
    pub console_port: Option<u16>,
    /// Gossips for a machine without a node of ChainFire.
    pub agent: Option<Agent>,
    /// ChainFire's nodes.
    pub members: Vec<Member>,
    /// FlareDB's nodes; empty when FlashDNS keeps its zones elsewhere.
    pub databases: Vec<Database>,
    /// Client ports of the cluster that speaks etcd's API and keeps FlashDNS's zones; empty when there is none.
    pub key_ports: Vec<u16>,
    /// FlashDNS, unless it is left out.
    pub dns: Option<Dns>,
    /// LightningSTOR's processes.
    pub storage: Vec<Storage>,
    /// FiberLB's processes.
    pub balancers: Vec<Balancer>,
    /// PrismNET's processes.
    pub nets: Vec<Net>,
    /// PlasmaVMC's processes.
    pub hosts: Vec<Host>,
    /// Services that get a certificate besides the two above.
    pub services: Vec<String>,
}

/// A process of the cloud, ready to be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// `flaredb-1`, `flashdns`.
    pub name: String,
    /// Name of the binary.
    pub binary: &'static str,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Where its output goes.
    pub log: PathBuf,
    /// `/readyz` is answered here.
    pub admin_port: u16,
    /// What people connect to.
    pub endpoint: String,
}

impl Layout {
    /// A cloud without any process, with all its files in one folder.
    pub fn empty(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            config_folder: folder.join("config"),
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

    /// Folder of certificates and tokens.
    pub fn pki(&self) -> PathBuf {
        self.folder.join("pki")
    }

    /// The CA's certificate.
    pub fn ca(&self) -> PathBuf {
        self.pki().join("ca.crt")
    }

    /// The file that names the machines of the cloud, if it has several.
    pub fn roster(&self) -> PathBuf {
        self.pki().join(photon_join::ROSTER)
    }

    /// The file with the operator's token.
    pub fn admin_token(&self) -> PathBuf {
        self.pki().join("admin.token")
    }

    /// Certificate and key of a process.
    pub fn certificate(&self, service: &str, node: &str) -> (PathBuf, PathBuf) {
        let file = |ending| self.pki().join(format!("{service}-{node}.{ending}"));
        (file("crt"), file("key"))
    }

    /// The key by which ChainFire's nodes begin to gossip.
    pub fn gossip_key(&self) -> PathBuf {
        self.pki().join("gossip.key")
    }

    /// The folder of the keys that ChainFire's nodes keep themselves.
    pub fn gossip(&self) -> PathBuf {
        self.pki().join("gossip")
    }

    /// The file in which a ChainFire node keeps its own keys of gossip, which that one begins.
    pub fn gossip_keys(&self, node: u64) -> PathBuf {
        self.gossip().join(format!("{node}.keys"))
    }

    /// The keys that stored secrets are sealed under.
    pub fn sealing_keys(&self) -> PathBuf {
        self.pki().join("sealing.toml")
    }

    /// Where processes write what they log.
    pub fn logs(&self) -> PathBuf {
        self.folder.join("logs")
    }

    /// The configuration file of a process.
    pub fn config(&self, process: &str) -> PathBuf {
        self.config_folder.join(format!("{process}.toml"))
    }

    /// Client URLs of ChainFire's nodes, those of this machine first.
    pub fn member_urls(&self) -> Vec<String> {
        let own = self.members.iter().map(|node| self.endpoint(node.client_port));
        own.chain(self.voters.iter().map(|voter| url(*voter, stores::CLIENT_PORT))).collect()
    }

    /// gRPC endpoints of FlareDB's nodes, those of this machine first.
    pub fn database_endpoints(&self) -> Vec<String> {
        let own = self.databases.iter().map(|node| self.endpoint(node.port));
        own.chain(self.voters.iter().map(|voter| url(*voter, stores::DATABASE_PORT))).collect()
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
        let door = self.door.iter();
        let door = door
            .map(|door| self.process("photon-join".to_owned(), "photon-join", door.admin_port, door.port));
        let first = members.chain(agent).chain(databases).chain(door).chain(dns).chain(storage);
        first.chain(balancers).chain(nets).chain(hosts).collect()
    }

    fn process(&self, name: String, binary: &'static str, admin_port: u16, port: u16) -> Process {
        let arguments = ["serve".to_owned(), "--config".to_owned(), path(&self.config(&name))].to_vec();
        let log = self.logs().join(format!("{name}.log"));
        Process { name, binary, arguments, log, admin_port, endpoint: self.endpoint(port) }
    }

    /// What gossip and the registry call the machine of a node; where there is one machine, as if each had its own.
    fn machine_of(&self, node: u64) -> String {
        self.machine.clone().unwrap_or_else(|| format!("node-{node}"))
    }

    fn endpoint(&self, port: u16) -> String {
        url(self.address, port)
    }
}

/// Where there is one process of a service, it needs no number.
fn numbered(service: &str, id: u64) -> String {
    if id == 1 { service.to_owned() } else { format!("{service}-{id}") }
}

/// Texts without quotes in them, as a TOML array.
fn list(texts: impl Iterator<Item = String>) -> String {
    let texts: Vec<_> = texts.map(|text| format!("\"{text}\"")).collect();
    format!("[{}]", texts.join(", "))
}

fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

fn path(path: &Path) -> String {
    path.display().to_string()
}

/// A path as a TOML string.
fn quoted(path: &Path) -> String {
    toml::Value::String(path.display().to_string()).to_string()
}
