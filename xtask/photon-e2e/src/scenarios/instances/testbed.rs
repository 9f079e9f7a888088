//! The instance testbed.
//!
//! It adds a PlasmaVMC process to each node of the network testbed. One LightningSTOR process outside the
//! nodes stores the images.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::ListMachinesRequest;

use super::{
    api::Api,
    leaks::{ProcessCleanup, ensure_has_no_files},
};
use crate::{
    cloud::{Layout, binary, is_ready},
    faults::network::{End, address},
    namespace::Namespace,
    process::Process,
    scenarios::networks::testbed::{self, NODE_COUNT},
    wait::wait_for,
};

/// LightningSTOR's index among the cloud's processes. It follows the database.
const STORAGE_PROCESS: usize = 1;
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Dropping this stops all processes and kills any guests that are still running.
#[derive(Debug)]
pub(super) struct Testbed {
    /// Each node's PlasmaVMC process.
    pub(super) processes: Vec<Process>,
    _guests: ProcessCleanup,
    pub(super) nets: testbed::Testbed,
    dir: PathBuf,
}

impl Testbed {
    /// Starts the testbed. The calling thread must have private network and mount namespaces.
    pub(super) async fn start(dir: PathBuf) -> Result<Self> {
        let layout = Layout { objects: 1, hosts: NODE_COUNT, ..Layout::default() };
        let mut nets = testbed::Testbed::start_with(&dir, layout).await?;
        nets.cloud.start_node(STORAGE_PROCESS)?;
        nets.cloud.ready().await?;
        nets.cloud.prepare_hosts()?;
        let namespaces = (0..NODE_COUNT).map(|node| Namespace::named(nets.network.namespace(node)?));
        let guests = ProcessCleanup::new(namespaces.collect::<Result<_>>()?)?;
        let mut testbed = Self { processes: Vec::new(), _guests: guests, nets, dir };
        for node in 0..NODE_COUNT {
            testbed.connect(node)?;
            let process = testbed.launch(node)?;
            testbed.processes.push(process);
        }
        for node in 0..NODE_COUNT {
            testbed.wait_until_ready(node).await?;
        }
        wait_for_nodes(&testbed.api(0)?, NODE_COUNT).await?;
        Ok(testbed)
    }

    /// Sets a node's address for volume replication, and forwards the PlasmaVMC and S3 ports to and from its
    /// namespace. PrismNET's ports are already forwarded.
    fn connect(&mut self, node: usize) -> Result<()> {
        let config = self.nets.cloud.host_config(node);
        let address = address(End::Node(node));
        let text = fs::read_to_string(&config)?;
        // The scenarios wait for failovers, so they use the shortest fencing time.
        let section = format!("[node]\naddress = \"{address}\"\nfencing_time_s = 8\n");
        fs::write(&config, text.replace("[node]\n", &section))?;
        let cloud = &self.nets.cloud;
        let others = (0..NODE_COUNT).filter(|other| *other != node);
        let remote_ports = others.flat_map(|other| cloud.host_ports(other)).chain([cloud.s3_port(0)]);
        let local_ports = cloud.host_ports(node);
        let remote_ports = remote_ports.collect::<Vec<_>>();
        self.nets.forward_ports(node, &local_ports, &remote_ports)
    }

    /// Starts a node's PlasmaVMC process.
    pub(super) fn launch(&self, node: usize) -> Result<Process> {
        let [enter, namespace] = self.nets.network.wrapper(node)?;
        let plasmavmc = binary("plasmavmc")?;
        let config = self.nets.cloud.host_config(node);
        let plasmavmc = plasmavmc.display().to_string();
        let config = config.display().to_string();
        let args = [namespace.as_str(), &plasmavmc, "serve", "--config", &config];
        Process::start(&enter, &args, &self.dir.join(format!("host-{node}.log")))
    }

    /// Waits until a node's PlasmaVMC process is ready.
    pub(super) async fn wait_until_ready(&self, node: usize) -> Result<()> {
        let [_, admin_port] = self.nets.cloud.host_ports(node);
        let ready = async || is_ready(admin_port).await.then_some(());
        let result = wait_for("PlasmaVMC to be ready", READY_TIMEOUT, ready).await;
        result.with_context(|| self.processes[node].log_tail())
    }

    /// Returns an operator's client for a node's PlasmaVMC process.
    pub(super) fn api(&self, node: usize) -> Result<Api> {
        Api::new(&self.nets.cloud, node)
    }

    /// Checks that a node has no guest processes, TAP devices or disks left.
    pub(super) fn ensure_is_empty(&self, node: usize) -> Result<()> {
        let service_pids = [self.processes[node].pid(), self.nets.processes[node].pid()];
        let mut others = Namespace::named(self.nets.network.namespace(node)?)?.processes()?;
        others.retain(|pid| !service_pids.contains(pid));
        ensure!(others.is_empty(), "processes {others:?} are left on node {node}");
        let devices = self.nets.run_on_node(node, "ip -brief link show type tun")?;
        ensure!(devices.trim().is_empty(), "devices are left on node {node}: {devices}");
        ensure_has_no_files(&self.nets.cloud.host_dir(node))
    }
}

/// Waits until `count` nodes have registered with PlasmaVMC.
pub(super) async fn wait_for_nodes(api: &Api, count: usize) -> Result<()> {
    let are_registered = async || {
        let response = api.machines().list_machines(ListMachinesRequest {}).await.ok()?;
        (response.into_inner().machines.len() == count).then_some(())
    };
    wait_for("the nodes to register", READY_TIMEOUT, are_registered).await
}
