//! The instance testbed.
//!
//! Machines that have instances: those of networks, each with a process of PlasmaVMC's as well. One LightningSTOR, which is not at any of them, has the
//! images.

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
    scenarios::networks::testbed::{self, MACHINES},
    wait::wait_for,
};

/// LightningSTOR among the processes of the cloud: the one behind the database.
const STORAGE: usize = 1;
const READY_AT_MOST: Duration = Duration::from_secs(30);

/// Everything ends with this value, also guests that nobody has switched off.
#[derive(Debug)]
pub(super) struct Testbed {
    /// PlasmaVMC's of each machine.
    pub(super) processes: Vec<Process>,
    _guests: ProcessCleanup,
    pub(super) nets: testbed::Testbed,
    folder: PathBuf,
}

impl Testbed {
    /// Starts all of it. That takes namespaces of this thread's own, for the network and for mounts.
    ///
    /// # Errors
    /// When something does not start.
    pub(super) async fn start(folder: PathBuf) -> Result<Self> {
        let wanted = Layout { objects: 1, hosts: MACHINES, ..Layout::default() };
        let mut nets = testbed::Testbed::start_with(&folder, wanted).await?;
        nets.cloud.start_node(STORAGE)?;
        nets.cloud.ready().await?;
        nets.cloud.prepare_hosts()?;
        let places = (0..MACHINES).map(|machine| Namespace::named(nets.network.namespace(machine)?));
        let guests = ProcessCleanup::new(places.collect::<Result<_>>()?)?;
        let mut site = Self { processes: Vec::new(), _guests: guests, nets, folder };
        for machine in 0..MACHINES {
            site.connect(machine)?;
            let process = site.launch(machine)?;
            site.processes.push(process);
        }
        for machine in 0..MACHINES {
            site.until_ready(machine).await?;
        }
        until_known(&site.api(0)?, MACHINES).await?;
        Ok(site)
    }

    /// Opens the doors between a machine and the rest, and tells it where others write to copies of their volumes. PrismNET is there already.
    fn connect(&mut self, machine: usize) -> Result<()> {
        let (config, address) = (self.nets.cloud.host_config(machine), address(End::Node(machine)));
        let text = fs::read_to_string(&config)?;
        fs::write(&config, text.replace("[node]\n", &format!("[node]\naddress = \"{address}\"\n")))?;
        let cloud = &self.nets.cloud;
        let others = (0..MACHINES).filter(|other| *other != machine);
        let others = others.flat_map(|other| cloud.host_ports(other)).chain([cloud.s3_port(0)]);
        let (own, others) = (cloud.host_ports(machine), others.collect::<Vec<_>>());
        self.nets.open_doors(machine, &own, &others)
    }

    /// Starts PlasmaVMC's process of a machine.
    ///
    /// # Errors
    /// When its binary cannot be run.
    pub(super) fn launch(&self, machine: usize) -> Result<Process> {
        let [enter, namespace] = self.nets.network.wrapper(machine)?;
        let (plasmavmc, config) = (binary("plasmavmc")?, self.nets.cloud.host_config(machine));
        let (plasmavmc, config) = (plasmavmc.display().to_string(), config.display().to_string());
        let words = [namespace.as_str(), &plasmavmc, "serve", "--config", &config];
        Process::start(&enter, &words, &self.folder.join(format!("host-{machine}.log")))
    }

    /// Waits until PlasmaVMC's process of a machine is ready.
    ///
    /// # Errors
    /// When it is not in time; with its last words.
    pub(super) async fn until_ready(&self, machine: usize) -> Result<()> {
        let [_, admin_port] = self.nets.cloud.host_ports(machine);
        let ready = async || is_ready(admin_port).await.then_some(());
        let waited = wait_for("a machine to be ready for instances", READY_AT_MOST, ready).await;
        waited.with_context(|| self.processes[machine].last_words())
    }

    /// PlasmaVMC's API at a machine.
    ///
    /// # Errors
    /// When the operator's credentials cannot be read.
    pub(super) fn api(&self, machine: usize) -> Result<Api> {
        Api::new(&self.nets.cloud, machine)
    }

    /// Makes sure that nothing runs at a machine but what the machine itself needs, and that it has no devices and no disks of guests.
    ///
    /// # Errors
    /// When there is something.
    pub(super) fn ensure_is_empty(&self, machine: usize) -> Result<()> {
        let known = [self.processes[machine].pid(), self.nets.processes[machine].pid()];
        let mut others = Namespace::named(self.nets.network.namespace(machine)?)?.processes()?;
        others.retain(|pid| !known.contains(pid));
        ensure!(others.is_empty(), "processes {others:?} are left at machine {machine}");
        let devices = self.nets.on(machine, "ip -brief link show type tun")?;
        ensure!(devices.trim().is_empty(), "devices are left at machine {machine}: {devices}");
        ensure_has_no_files(&self.nets.cloud.host_folder(machine))
    }
}

/// Waits until so many machines have said that they take instances.
///
/// # Errors
/// When some do not in time.
pub(super) async fn until_known(api: &Api, machines: usize) -> Result<()> {
    let are_known = async || {
        let listed = api.machines().list_machines(ListMachinesRequest {}).await.ok()?;
        (listed.into_inner().machines.len() == machines).then_some(())
    };
    wait_for("the machines to take instances", READY_AT_MOST, are_known).await
}
