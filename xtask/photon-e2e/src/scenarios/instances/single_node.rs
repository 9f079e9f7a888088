//! A single-node cloud in this thread's network namespace.

use std::path::Path;

use anyhow::Result;

use super::{api::Api, leaks::ProcessCleanup, testbed};
use crate::{
    cloud::{Cloud, Layout},
    namespace::Namespace,
    scenarios::networks::testbed::{mount_private_bpffs, wait_for_net_nodes},
};

/// Dropping this stops the cloud and kills any guests that are still running.
#[derive(Debug)]
pub(crate) struct SingleNode {
    pub(crate) cloud: Cloud,
    _guests: ProcessCleanup,
}

impl SingleNode {
    /// Starts the cloud. The calling thread must have private network and mount namespaces.
    pub(crate) async fn start(dir: &Path, base: Layout) -> Result<Self> {
        let guests = ProcessCleanup::new(vec![Namespace::current()?])?;
        mount_private_bpffs()?;
        let layout = Layout { dns: false, objects: 1, nets: 1, hosts: 1, has_node_agents: true, ..base };
        let node = Self { cloud: Cloud::start(dir, layout).await?, _guests: guests };
        wait_for_net_nodes(&node.cloud, 1).await?;
        testbed::wait_for_nodes(&node.api()?, 1).await?;
        Ok(node)
    }

    /// Returns an operator's client for PlasmaVMC.
    pub(crate) fn api(&self) -> Result<Api> {
        Api::new(&self.cloud, 0)
    }
}
