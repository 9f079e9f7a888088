//! Drives a single-node PlasmaVMC through its API.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateTemplateRequest, ImageFormat, ImageSpec, ListInstancesRequest,
    PauseInstanceRequest, State, UpdateInstanceRequest, create_instance_request::Source,
};

use super::{BootFiles, LISTED_GUESTS, PAUSED_MIB, READY_TIMEOUT, Starter, lists::Lister};
use crate::{
    cloud::Layout,
    process::Process,
    scenarios::instances::{
        api::Api,
        clones::{TEMPLATE, wait_for_template},
        guest::{ARGUMENTS, MEMORY_MIB, READY},
        single_node::SingleNode,
    },
};

const IMAGE: &str = "small";
const DISK: &str = "small-disk";
/// Overcommits CPUs, because paused guests use none.
const NODE_CONFIG: &str = "cpus = 200\n";

#[derive(Debug)]
pub(super) struct Plasmavmc {
    pub(super) api: Api,
    node: SingleNode,
}

impl Plasmavmc {
    /// Starts PlasmaVMC with its dependencies and imports the image.
    pub(super) async fn set_up(boot_files: &BootFiles) -> Result<Self> {
        let layout = Layout { host_node_config: NODE_CONFIG, ..Layout::default() };
        let node = SingleNode::start(&boot_files.dir.join("plasmavmc"), layout).await?;
        let spec = ImageSpec {
            name: IMAGE.to_owned(),
            format: ImageFormat::Kernel.into(),
            kernel_arguments: ARGUMENTS.to_owned(),
            ..ImageSpec::default()
        };
        let mut plasmavmc = Self { api: node.api()?, node };
        plasmavmc.api.import(spec, &[&boot_files.kernel, &boot_files.initramfs]).await??;
        // Warm up: the node downloads the image on the first start.
        plasmavmc.start(0).await?;
        plasmavmc.destroy(0).await?;
        Ok(plasmavmc)
    }

    /// Creates the template for the clones. It boots from a disk, because with direct kernel boot every guest
    /// would hold its own copy of the kernel in memory.
    pub(super) async fn boot_template(&self, disk: &Path) -> Result<()> {
        let spec = ImageSpec { name: DISK.to_owned(), ..ImageSpec::default() };
        self.api.import(spec, &[disk]).await??;
        let request = CreateTemplateRequest {
            name: TEMPLATE.to_owned(),
            image: DISK.to_owned(),
            memory_mib: MEMORY_MIB,
            ready_text: READY.to_owned(),
            ..CreateTemplateRequest::default()
        };
        self.api.templates().create_template(request).await?;
        wait_for_template(&self.api).await
    }

    async fn launch(&self, name: &str, memory_mib: u32) -> Result<()> {
        let request = CreateInstanceRequest {
            name: name.to_owned(),
            memory_mib,
            source: Some(Source::Image(IMAGE.to_owned())),
            has_no_interface: true,
            ..CreateInstanceRequest::default()
        };
        self.api.wait_for_operation(self.api.instances().create_instance(request).await).await
    }
}

impl Starter for Plasmavmc {
    async fn start(&mut self, guest: usize) -> Result<()> {
        self.launch(&format!("guest-{guest}"), MEMORY_MIB).await
    }

    async fn wait_until_ready(&mut self, guest: usize) -> Result<()> {
        self.api.follow_console_until(&format!("guest-{guest}"), READY, READY_TIMEOUT).await
    }

    async fn destroy(&mut self, guest: usize) -> Result<()> {
        self.api.delete(&format!("guest-{guest}")).await
    }
}

impl Lister for Plasmavmc {
    async fn add_paused_guest(&mut self, guest: usize) -> Result<()> {
        let instance = format!("paused-{guest}");
        self.launch(&instance, PAUSED_MIB).await?;
        let pause = PauseInstanceRequest { instance, ..PauseInstanceRequest::default() };
        self.api.wait_for_operation(self.api.instances().pause_instance(pause).await).await
    }

    async fn describe(&mut self, guest: usize) -> Result<()> {
        let request = UpdateInstanceRequest {
            instance: format!("paused-{guest}"),
            description: Some(rand::random::<u64>().to_string()),
            ..UpdateInstanceRequest::default()
        };
        self.api.instances().update_instance(request).await?;
        Ok(())
    }

    async fn list(&mut self) -> Result<Duration> {
        let mut instances = self.api.instances();
        let started = Instant::now();
        let listed = instances.list_instances(ListInstancesRequest::default()).await?.into_inner().instances;
        let elapsed = started.elapsed();
        let paused = listed.iter().filter(|instance| instance.state() == State::Paused).count();
        ensure!(paused == LISTED_GUESTS, "expected {LISTED_GUESTS} paused guests, found {paused}");
        Ok(elapsed)
    }

    fn pids(&self) -> Vec<u32> {
        self.node.cloud.processes().map(Process::pid).collect()
    }
}
