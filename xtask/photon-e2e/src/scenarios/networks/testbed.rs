//! The network testbed.
//!
//! Each node is a network namespace on a shared bridge, with its own PrismNET process. Guests are plugged
//! into the nodes.
//!
//! The database listens on loopback in this process's namespace. [`PortForwards`] connect the nodes to it,
//! and this namespace to the nodes' APIs, so that every program can use the same loopback addresses.

mod addressing;
mod echo;
mod guest;
mod packet_socket;
mod port_forwards;
mod traffic;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use prismnet_proto::v1::{
    GetPortRequest, ListMachinesRequest, Port, machines_client::MachinesClient, ports_client::PortsClient,
};

use self::port_forwards::PortForwards;
pub(in crate::scenarios) use self::{
    addressing::{Mac, NetIdentity},
    echo::{Echo, TrafficTag},
    guest::Guest,
    packet_socket::{PacketSocket, contains_bytes},
    traffic::Traffic,
};
use crate::{
    cloud::{Cloud, Layout, binary, is_ready},
    faults::network::{End, Network, address},
    namespace::Namespace,
    process::{Process, output},
    wait::wait_for,
};

pub(crate) const NODE_COUNT: usize = 3;
/// The project that is used when a command names none.
pub(in crate::scenarios) const PROJECT: &str = "default";
/// The database's index among the cloud's processes.
pub(in crate::scenarios) const DATABASE: usize = 0;
/// Where `ip netns` keeps namespaces.
const NAMESPACES: &str = "/run/netns";
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Dropping this stops everything, starting with the nodes' processes.
#[derive(Debug)]
pub(crate) struct Testbed {
    /// Each node's PrismNET process.
    pub(crate) processes: Vec<Process>,
    pub(crate) cloud: Cloud,
    forwards: PortForwards,
    pub(crate) network: Network,
    dir: PathBuf,
}

impl Testbed {
    /// Starts the database and the nodes. The calling thread must have private network and mount namespaces.
    pub(crate) async fn start(dir: &Path) -> Result<Self> {
        Self::start_with(dir, Layout::default()).await
    }

    /// Prepares a cloud with the additional services in `base`, but starts only the database and the nodes.
    pub(in crate::scenarios) async fn start_with(dir: &Path, base: Layout) -> Result<Self> {
        mount_private_bpffs()?;
        let network = Network::new(NODE_COUNT)?;
        let layout = Layout { dns: false, nets: NODE_COUNT, has_node_agents: true, ..base };
        let mut cloud = Cloud::prepare(dir, layout)?;
        cloud.start_node(DATABASE)?;
        cloud.ready().await?;
        let processes = Vec::new();
        let forwards = PortForwards::default();
        let dir = dir.to_owned();
        let mut testbed = Self { processes, cloud, forwards, network, dir };
        for node in 0..NODE_COUNT {
            testbed.connect(node)?;
            let process = testbed.launch(node)?;
            testbed.processes.push(process);
        }
        for node in 0..NODE_COUNT {
            testbed.wait_until_ready(node).await?;
        }
        wait_for_net_nodes(&testbed.cloud, NODE_COUNT).await?;
        Ok(testbed)
    }

    /// Sets a node's underlay address, and forwards ports to and from its namespace.
    fn connect(&mut self, node: usize) -> Result<()> {
        let config = self.cloud.net_config(node);
        let address = address(End::Node(node));
        let text = fs::read_to_string(&config)?;
        fs::write(&config, text.replace("[node]\n", &format!("[node]\naddress = \"{address}\"\n")))?;
        // Nodes call each other for traces and flow logs.
        let peers = (0..NODE_COUNT).filter(|other| *other != node);
        let remote_ports = peers.flat_map(|other| self.cloud.net_ports(other));
        let remote_ports: Vec<_> = remote_ports.chain([self.cloud.database_port(DATABASE)]).collect();
        self.forward_ports(node, &self.cloud.net_ports(node), &remote_ports)
    }

    /// Forwards `local_ports` into a node's namespace, and `remote_ports` out of it.
    pub(in crate::scenarios) fn forward_ports(
        &mut self,
        node: usize,
        local_ports: &[u16],
        remote_ports: &[u16],
    ) -> Result<()> {
        let host_namespace = Arc::new(Namespace::current()?);
        let node_namespace = Arc::new(Namespace::named(self.network.namespace(node)?)?);
        self.forwards.open(local_ports, &host_namespace, &node_namespace)?;
        self.forwards.open(remote_ports, &node_namespace, &host_namespace)
    }

    /// Starts a PrismNET process on a node, even if one is already running.
    pub(super) fn launch(&self, node: usize) -> Result<Process> {
        let [enter, namespace] = self.network.wrapper(node)?;
        let prismnet = binary("prismnet")?;
        let config = self.cloud.net_config(node);
        let prismnet = prismnet.display().to_string();
        let config = config.display().to_string();
        let args = [namespace.as_str(), &prismnet, "serve", "--config", &config];
        Process::start(&enter, &args, &self.log(node))
    }

    /// Returns the log file that all of a node's processes append to.
    pub(super) fn log(&self, node: usize) -> PathBuf {
        self.dir.join(format!("machine-{node}.log"))
    }

    /// Waits until a node's PrismNET process is ready.
    pub(super) async fn wait_until_ready(&self, node: usize) -> Result<()> {
        let [.., admin_port] = self.cloud.net_ports(node);
        let ready = async || is_ready(admin_port).await.then_some(());
        let result = wait_for("a node to be ready", READY_TIMEOUT, ready).await;
        result.with_context(|| self.processes[node].log_tail())
    }

    /// Runs a command on a node and returns its stdout.
    pub(in crate::scenarios) fn run_on_node(&self, node: usize, args: &str) -> Result<String> {
        let [enter, namespace] = self.network.wrapper(node)?;
        output(Command::new(enter).arg(namespace).args(args.split_whitespace()))
    }

    /// Runs `photon` with whitespace-separated arguments.
    pub(crate) fn photon(&self, args: &str) -> Result<String> {
        self.cloud.photon(&args.split_whitespace().collect::<Vec<_>>())
    }

    /// Creates the network `net-{number}`, with subnets that match [`NetIdentity`]. `options` is appended to
    /// the command.
    pub(in crate::scenarios) fn create_network(
        &self,
        project: &str,
        number: u8,
        options: &str,
    ) -> Result<()> {
        let subnets = format!("10.0.{number}.0/24,fd00:{number:x}::/64");
        self.photon(&format!("net create net-{number} --project {project} --subnet {subnets} {options}"))
            .map(drop)
    }

    /// Creates a guest and plugs it in on a node. `options` is appended to `net port create`.
    pub(in crate::scenarios) fn add_guest(
        &mut self,
        project: &str,
        node: usize,
        identity: NetIdentity,
        options: &str,
    ) -> Result<Guest> {
        Guest::plug_in(&self.cloud, &mut self.network, (project, node), identity, options)
    }

    /// Creates a port and a TAP device for a virtual machine. `options` is appended to `net port create`.
    pub(super) fn add_tap(
        &self,
        node: usize,
        identity: NetIdentity,
        device: &str,
        options: &str,
    ) -> Result<()> {
        let port = identity.port_name();
        let args = identity.port_options();
        let create = format!("net port create net-{} --no-wait --name {port}", identity.network);
        self.photon(&format!("{create} {args} {options}"))?;
        self.photon(&format!("net plug {port} --tap {device} --machine node-{}", node + 1)).map(drop)
    }

    /// Fetches a port of the default project.
    pub(super) async fn port(&self, identity: NetIdentity) -> Result<Port> {
        let (channel, token) = self.cloud.net_api(0)?;
        let request = GetPortRequest { port: identity.port_name(), ..GetPortRequest::default() };
        Ok(PortsClient::with_interceptor(channel, token).get_port(request).await?.into_inner())
    }
}

/// Waits until `count` nodes have registered. Ports can be plugged in only on registered nodes.
pub(in crate::scenarios) async fn wait_for_net_nodes(cloud: &Cloud, count: usize) -> Result<()> {
    let (channel, token) = cloud.net_api(0)?;
    let client = MachinesClient::with_interceptor(channel, token);
    let are_registered = async || {
        let response = client.clone().list_machines(ListMachinesRequest {}).await.ok()?;
        (response.into_inner().machines.len() == count).then_some(())
    };
    wait_for("the nodes to register", READY_TIMEOUT, are_registered).await
}

/// Mounts a tmpfs on `/run/netns`, so that new named namespaces are private to this thread's mount namespace.
/// Requires root.
pub(in crate::scenarios) fn mount_private_netns_dir() -> Result<()> {
    output(Command::new("mkdir").args(["-p", NAMESPACES]))?;
    output(Command::new("mount").args(["-t", "tmpfs", "tmpfs", NAMESPACES])).map(drop)
}

/// Mounts a BPF file system whose pinned objects live as long as this thread's mount namespace. Requires
/// root.
pub(in crate::scenarios) fn mount_private_bpffs() -> Result<()> {
    output(Command::new("mount").args(["-t", "bpf", "bpf", "/sys/fs/bpf"])).map(drop)
}
