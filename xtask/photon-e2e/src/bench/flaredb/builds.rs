//! The builds of FlareDB that a benchmark compares.

use std::path::{Path, PathBuf};

use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use flaredb_client::idempotency_id;

use super::{NAMESPACE, native::IdGenerator};
use crate::{
    cloud::{Cloud, Layout, binary},
    scenarios::mixed_versions::fifth_release_flaredb,
};

/// Selects the builds.
#[derive(Debug, Args)]
pub(crate) struct BuildOptions {
    /// Measure this `flaredb` binary instead of the checkout's.
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// Compare with this `flaredb` binary instead of release 0.4.0, which is built on first use.
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    /// Compare with no other build.
    #[arg(long, conflicts_with = "previous")]
    no_previous: bool,
}

/// The measured build, and the one that is its peer.
#[derive(Debug)]
pub(crate) struct Builds {
    pub(super) current: Build,
    pub(super) previous: Option<Build>,
}

/// A `flaredb` binary. All builds are driven by the checkout's client.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) name: &'static str,
    pub(super) binary: PathBuf,
    /// Generates ids as this build's own client does.
    pub(super) new_id: IdGenerator,
}

impl BuildOptions {
    /// Finds the binaries. Blocks while the release is built.
    pub(crate) fn resolve(self) -> Result<Builds> {
        let binary = self.server.map_or_else(|| binary("flaredb"), Ok)?;
        let current = Build { name: "FlareDB", binary, new_id: idempotency_id };
        let previous = match self.previous {
            Some(binary) => Some(Build { name: "previous build", binary, new_id: idempotency_id }),
            None if self.no_previous => None,
            None => Some(Build { name: "0.4.0", binary: fifth_release_flaredb()?, new_id: random_id }),
        };
        Ok(Builds { current, previous })
    }
}

fn random_id() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}

impl Build {
    /// Starts a cluster under `dir` and creates the benchmark's namespace. `config` is extra TOML.
    pub(super) async fn start(&self, dir: &Path, nodes: usize, config: &'static str) -> Result<Cloud> {
        let layout = Layout { nodes, dns: false, flaredb_config: config, ..Layout::default() };
        let mut cloud = Cloud::prepare(dir, layout)?;
        self.start_nodes(&mut cloud, nodes).await?;
        cloud.create_namespace(NAMESPACE).await?;
        Ok(cloud)
    }

    /// Starts the nodes of a stopped cluster, and waits until they are ready.
    pub(super) async fn start_nodes(&self, cloud: &mut Cloud, nodes: usize) -> Result<()> {
        for node in 0..nodes {
            cloud.start_node_from(node, &self.binary)?;
        }
        cloud.ready().await
    }
}
