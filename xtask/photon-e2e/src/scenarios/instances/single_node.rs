//! A single-node cloud in this thread's network namespace.

use std::path::Path;

use anyhow::Result;

use super::{api::Api, leaks::ProcessCleanup, testbed};
use crate::{
    cloud::{Cloud, Layout},
    namespace::Namespace,
    scenarios::networks::testbed::{keep_programs, until_known},
};

/// Everything ends with this value, also guests that nobody has switched off.
#[derive(Debug)]
pub(crate) struct SingleNode {
    pub(crate) cloud: Cloud,
    _guests: ProcessCleanup,
}

impl SingleNode {
    /// Starts it. That takes namespaces of this thread's own, for the network and for mounts.
    ///
    /// # Errors
    /// When something does not start.
    pub(crate) async fn start(folder: &Path, wanted: Layout) -> Result<Self> {
        let guests = ProcessCleanup::new(vec![Namespace::here()?])?;
        keep_programs()?;
        let layout = Layout { dns: false, objects: 1, nets: 1, hosts: 1, net_machines: true, ..wanted };
        let alone = Self { cloud: Cloud::start(folder, layout).await?, _guests: guests };
        until_known(&alone.cloud, 1).await?;
        testbed::until_known(&alone.api()?, 1).await?;
        Ok(alone)
    }

    /// PlasmaVMC's API.
    ///
    /// # Errors
    /// When the operator's credentials cannot be read.
    pub(crate) fn api(&self) -> Result<Api> {
        Api::new(&self.cloud, 0)
    }
}
