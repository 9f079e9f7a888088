//! The network testbed.
//!
//! Machines of PrismNET, each a network namespace on one bridge with a process of its own, and guests that are plugged in there.
//!
//! The database is on loopback in this process's namespace, as ever. [`PortForwards`] lead there from the machines, and from here to the machines' APIs,
//! so that no program has to know of several places.

mod addressing;
mod echo;
mod guest;
mod port_forwards;
mod traffic;
mod wire;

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
    addressing::{Mac, Station},
    echo::{Echo, Voice},
    guest::Guest,
    traffic::Traffic,
    wire::{Wire, holds},
};
use crate::{
    cloud::{Cloud, Layout, binary, is_ready},
    faults::network::{End, Network, address},
    namespace::Namespace,
    process::{Process, output},
    wait::wait_for,
};

pub(crate) const MACHINES: usize = 3;
/// Who has networks where no project is named.
pub(in crate::scenarios) const PROJECT: &str = "default";
/// The first process of the cloud.
pub(in crate::scenarios) const DATABASE: usize = 0;
/// Where `ip netns` keeps namespaces.
const NAMESPACES: &str = "/run/netns";
const READY_AT_MOST: Duration = Duration::from_secs(30);

/// Everything ends with this value, the machines first.
#[derive(Debug)]
pub(crate) struct Testbed {
    /// Of each machine.
    pub(crate) processes: Vec<Process>,
    pub(crate) cloud: Cloud,
    doors: PortForwards,
    pub(crate) network: Network,
    folder: PathBuf,
}

impl Testbed {
    /// Starts the database and the machines. That takes namespaces of this thread's own, for the network and for mounts.
    ///
    /// # Errors
    /// When something does not start.
    pub(crate) async fn start(folder: &Path) -> Result<Self> {
        Self::start_with(folder, Layout::default()).await
    }

    /// The same in a cloud that has more. The machines and the database alone are started.
    ///
    /// # Errors
    /// When something does not start.
    pub(in crate::scenarios) async fn start_with(folder: &Path, wanted: Layout) -> Result<Self> {
        keep_programs()?;
        let network = Network::new(MACHINES)?;
        let layout = Layout { dns: false, nets: MACHINES, net_machines: true, ..wanted };
        let mut cloud = Cloud::prepare(folder, layout)?;
        cloud.start_node(DATABASE)?;
        cloud.ready().await?;
        let (processes, doors, folder) = (Vec::new(), PortForwards::default(), folder.to_owned());
        let mut site = Self { processes, cloud, doors, network, folder };
        for machine in 0..MACHINES {
            site.connect(machine)?;
            let process = site.launch(machine)?;
            site.processes.push(process);
        }
        for machine in 0..MACHINES {
            site.until_ready(machine).await?;
        }
        until_known(&site.cloud, MACHINES).await?;
        Ok(site)
    }

    /// Tells a machine where the others reach it, and opens the doors between it and the rest.
    fn connect(&mut self, machine: usize) -> Result<()> {
        let (config, address) = (self.cloud.net_config(machine), address(End::Node(machine)));
        let text = fs::read_to_string(&config)?;
        fs::write(&config, text.replace("[node]\n", &format!("[node]\naddress = \"{address}\"\n")))?;
        // Machines ask each other what has become of packets.
        let others = (0..MACHINES).filter(|other| *other != machine);
        let others = others.flat_map(|other| self.cloud.net_ports(other));
        let others: Vec<_> = others.chain([self.cloud.database_port(DATABASE)]).collect();
        self.open_doors(machine, &self.cloud.net_ports(machine), &others)
    }

    /// Has the others reach a machine at some ports, and the machine reach the others at some.
    ///
    /// # Errors
    /// When somebody listens there already.
    pub(in crate::scenarios) fn open_doors(
        &mut self,
        machine: usize,
        own: &[u16],
        others: &[u16],
    ) -> Result<()> {
        let here = Arc::new(Namespace::here()?);
        let there = Arc::new(Namespace::named(self.network.namespace(machine)?)?);
        self.doors.open(own, &here, &there)?;
        self.doors.open(others, &there, &here)
    }

    /// Starts a process of a machine, also beside one that runs.
    ///
    /// # Errors
    /// When its binary cannot be run.
    pub(super) fn launch(&self, machine: usize) -> Result<Process> {
        let [enter, namespace] = self.network.wrapper(machine)?;
        let (prismnet, config) = (binary("prismnet")?, self.cloud.net_config(machine));
        let (prismnet, config) = (prismnet.display().to_string(), config.display().to_string());
        let words = [namespace.as_str(), &prismnet, "serve", "--config", &config];
        Process::start(&enter, &words, &self.log(machine))
    }

    /// Where the processes of a machine write their log, one behind the other.
    pub(super) fn log(&self, machine: usize) -> PathBuf {
        self.folder.join(format!("machine-{machine}.log"))
    }

    /// Waits until the process of a machine is ready.
    ///
    /// # Errors
    /// When it is not in time; with its last words.
    pub(super) async fn until_ready(&self, machine: usize) -> Result<()> {
        let [.., admin_port] = self.cloud.net_ports(machine);
        let ready = async || is_ready(admin_port).await.then_some(());
        let waited = wait_for("a machine to be ready", READY_AT_MOST, ready).await;
        waited.with_context(|| self.processes[machine].last_words())
    }

    /// What a command says on a machine.
    ///
    /// # Errors
    /// When it fails.
    pub(in crate::scenarios) fn on(&self, machine: usize, words: &str) -> Result<String> {
        let [enter, namespace] = self.network.wrapper(machine)?;
        output(Command::new(enter).arg(namespace).args(words.split_whitespace()))
    }

    /// Runs `photon` with arguments that have no spaces, as they are typed.
    ///
    /// # Errors
    /// When it fails, with what it said.
    pub(crate) fn photon(&self, words: &str) -> Result<String> {
        self.cloud.photon(&words.split_whitespace().collect::<Vec<_>>())
    }

    /// Creates a network of [`Station`]s. `more` is typed behind the command.
    ///
    /// # Errors
    /// When `photon` refuses.
    pub(in crate::scenarios) fn create_network(&self, project: &str, number: u8, more: &str) -> Result<()> {
        let subnets = format!("10.0.{number}.0/24,fd00:{number:x}::/64");
        self.photon(&format!("net create net-{number} --project {project} --subnet {subnets} {more}"))
            .map(drop)
    }

    /// Makes a guest, and has a machine plug it in. `more` is typed behind the creation of its port.
    ///
    /// # Errors
    /// When `photon` refuses, or says that the port does not work everywhere.
    pub(in crate::scenarios) fn guest(
        &mut self,
        project: &str,
        machine: usize,
        station: Station,
        more: &str,
    ) -> Result<Guest> {
        Guest::plug_in(&self.cloud, &mut self.network, (project, machine), station, more)
    }

    /// Has a machine make a device for a virtual machine. `more` is typed behind the creation of its port.
    ///
    /// # Errors
    /// When `photon` refuses, or says that the port does not work everywhere.
    pub(super) fn tap(&self, machine: usize, station: Station, device: &str, more: &str) -> Result<()> {
        let (port, words) = (station.port(), station.words());
        let create = format!("net port create net-{} --no-wait --name {port}", station.network);
        self.photon(&format!("{create} {words} {more}"))?;
        self.photon(&format!("net plug {port} --tap {device} --machine node-{}", machine + 1)).map(drop)
    }

    /// A port of the project that networks have by themselves.
    ///
    /// # Errors
    /// When there is none.
    pub(super) async fn port(&self, station: Station) -> Result<Port> {
        let (channel, token) = self.cloud.net_api(0)?;
        let request = GetPortRequest { port: station.port(), ..GetPortRequest::default() };
        Ok(PortsClient::with_interceptor(channel, token).get_port(request).await?.into_inner())
    }
}

/// Waits until so many machines have said that they are there. Ports are plugged in only where one has.
///
/// # Errors
/// When some do not in time.
pub(in crate::scenarios) async fn until_known(cloud: &Cloud, machines: usize) -> Result<()> {
    let (channel, token) = cloud.net_api(0)?;
    let client = MachinesClient::with_interceptor(channel, token);
    let are_known = async || {
        let listed = client.clone().list_machines(ListMachinesRequest {}).await.ok()?;
        (listed.into_inner().machines.len() == machines).then_some(())
    };
    wait_for("the machines to be known", READY_AT_MOST, are_known).await
}

/// Gives the network namespaces that `ip netns` makes from now on a place that is this thread's own, as its mounts are.
///
/// # Errors
/// When this is not root.
pub(in crate::scenarios) fn keep_namespaces() -> Result<()> {
    output(Command::new("mkdir").args(["-p", NAMESPACES]))?;
    output(Command::new("mount").args(["-t", "tmpfs", "tmpfs", NAMESPACES])).map(drop)
}

/// Has the kernel keep programs and tables for as long as this thread's mounts are there.
///
/// # Errors
/// When this is not root.
pub(in crate::scenarios) fn keep_programs() -> Result<()> {
    output(Command::new("mount").args(["-t", "bpf", "bpf", "/sys/fs/bpf"])).map(drop)
}
