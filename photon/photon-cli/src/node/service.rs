//! The `photon node` commands that concern one service's view of the nodes.

use anyhow::Result;
use clap::ValueEnum;
use photon_runtime::operator::{NonInteractive, confirm};

use crate::{
    connect::{FiberLb, PlasmaVmc, PrismNet},
    context::Context,
    lb, net,
    output::Output,
    service::Session,
    vm,
};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Service {
    /// PlasmaVMC: capacity, instances and CPU accelerator.
    Vm,
    /// FiberLB: failed listeners and members, addresses and BGP routers.
    Lb,
    /// PrismNET: tunnel address, ports and dropped packets.
    Net,
}

pub(super) struct Services<'a> {
    pub(super) context: &'a Context,
    pub(super) output: Output,
    pub(super) timeout_s: u64,
}

impl Services<'_> {
    pub(super) async fn list(&self, service: Service) -> Result<()> {
        match service {
            Service::Vm => self.vm(vm::node::NodeCommand::List).await,
            Service::Lb => self.lb(lb::node::NodeCommand::List).await,
            Service::Net => self.net(net::node::NodeCommand::List).await,
        }
    }

    pub(super) async fn remove(&self, service: Service, node: String, yes: bool) -> Result<()> {
        confirm(&format!("This makes the service forget node {node}."), yes, NonInteractive::Done)?;
        match service {
            Service::Vm => self.vm(vm::node::NodeCommand::Remove { node }).await,
            Service::Lb => self.lb(lb::node::NodeCommand::Remove { node }).await,
            Service::Net => self.net(net::node::NodeCommand::Remove { node }).await,
        }
    }

    pub(super) async fn vm(&self, command: vm::node::NodeCommand) -> Result<()> {
        let session = Session::new(PlasmaVmc::from_context(self.context, self.timeout_s)?, self.output);
        Box::pin(vm::node::run(command, &session)).await
    }

    async fn lb(&self, command: lb::node::NodeCommand) -> Result<()> {
        let session = Session::new(FiberLb::from_context(self.context, self.timeout_s)?, self.output);
        Box::pin(lb::node::run(command, &session)).await
    }

    async fn net(&self, command: net::node::NodeCommand) -> Result<()> {
        let session = Session::new(PrismNet::from_context(self.context, self.timeout_s)?, self.output);
        Box::pin(net::node::run(command, &session)).await
    }
}
