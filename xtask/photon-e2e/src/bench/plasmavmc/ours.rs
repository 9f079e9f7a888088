//! PlasmaVMC on one machine, by its API.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateTemplateRequest, ImageFormat, ImageSpec, ListInstancesRequest,
    PauseInstanceRequest, State, create_instance_request::Source,
};

use super::{LISTED, Lister, PAUSED_MIB, Parts, READY_WITHIN, Starter};
use crate::{
    cloud::Layout,
    process::Process,
    scenarios::instances::{
        api::Api,
        clones::{TEMPLATE, until_ready},
        guest::{ARGUMENTS, MEMORY_MIB, READY},
        single_node::SingleNode,
    },
};

const IMAGE: &str = "small";
const DISK: &str = "small-disk";
/// Guests that are paused take no processor.
const NODE: &str = "cpus = 200\n";

#[derive(Debug)]
pub(super) struct Plasmavmc {
    pub(super) api: Api,
    alone: SingleNode,
}

impl Plasmavmc {
    /// Starts it with all that it needs, and brings the image.
    ///
    /// # Errors
    /// When something does not start.
    pub(super) async fn begin(parts: &Parts) -> Result<Self> {
        let layout = Layout { host_node: NODE, ..Layout::default() };
        let alone = SingleNode::start(&parts.folder.join("plasmavmc"), layout).await?;
        let spec = ImageSpec {
            name: IMAGE.to_owned(),
            format: ImageFormat::Kernel.into(),
            kernel_arguments: ARGUMENTS.to_owned(),
            ..ImageSpec::default()
        };
        let mut ours = Self { api: alone.api()?, alone };
        ours.api.import(spec, &[&parts.kernel, &parts.initramfs]).await??;
        // The first time, the machine fetches the image.
        ours.start(0).await?;
        ours.end(0).await?;
        Ok(ours)
    }

    /// Makes the template that clones go on from, of the same system on a disk: of a kernel, each guest has a copy in memory.
    ///
    /// # Errors
    /// When its guest does not boot.
    pub(super) async fn boot_template(&self, parts: &Parts) -> Result<()> {
        let spec = ImageSpec { name: DISK.to_owned(), ..ImageSpec::default() };
        self.api.import(spec, &[&parts.disk]).await??;
        let request = CreateTemplateRequest {
            name: TEMPLATE.to_owned(),
            image: DISK.to_owned(),
            memory_mib: MEMORY_MIB,
            ready_text: READY.to_owned(),
            ..CreateTemplateRequest::default()
        };
        self.api.templates().create_template(request).await?;
        until_ready(&self.api).await
    }

    async fn launch(&self, name: &str, memory_mib: u32) -> Result<()> {
        let request = CreateInstanceRequest {
            name: name.to_owned(),
            memory_mib,
            source: Some(Source::Image(IMAGE.to_owned())),
            has_no_interface: true,
            ..CreateInstanceRequest::default()
        };
        self.api.done(self.api.instances().create_instance(request).await).await
    }
}

impl Starter for Plasmavmc {
    async fn start(&mut self, guest: usize) -> Result<()> {
        self.launch(&format!("guest-{guest}"), MEMORY_MIB).await
    }

    async fn until_ready(&mut self, guest: usize) -> Result<()> {
        self.api.follow(&format!("guest-{guest}"), READY, READY_WITHIN).await
    }

    async fn end(&mut self, guest: usize) -> Result<()> {
        self.api.delete(&format!("guest-{guest}")).await
    }
}

impl Lister for Plasmavmc {
    async fn pause(&mut self, guest: usize) -> Result<()> {
        let instance = format!("paused-{guest}");
        self.launch(&instance, PAUSED_MIB).await?;
        let pause = PauseInstanceRequest { instance, ..PauseInstanceRequest::default() };
        self.api.done(self.api.instances().pause_instance(pause).await).await
    }

    async fn list(&mut self) -> Result<Duration> {
        let (mut instances, began) = (self.api.instances(), Instant::now());
        let listed = instances.list_instances(ListInstancesRequest::default()).await?.into_inner().instances;
        let took = began.elapsed();
        let paused = listed.iter().filter(|instance| instance.state() == State::Paused).count();
        ensure!(paused == LISTED, "of {LISTED} guests that are paused, {paused} are listed as such");
        Ok(took)
    }

    /// Of all processes, it is the last one.
    fn pid(&self) -> u32 {
        self.alone.cloud.processes().last().map_or(0, Process::pid)
    }
}
