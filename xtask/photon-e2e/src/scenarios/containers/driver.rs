//! The child process that drives the containers through the Docker daemon at `DOCKER_HOST`.

mod clusters;
mod nix_images;
mod plasmavmc;
mod services;
mod writers;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use metadata_store::{Backend, Namespace, SERVICES};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use xtask::image::{self, Program};

use self::{
    clusters::{Clusters, NODE_IDS},
    writers::Writers,
};
use crate::scenarios::print_note;

/// The namespace that the writers use.
const SERVICE: Namespace = SERVICES[4];
const STORES: &[Program] = &[image::CHAINFIRE, image::FLAREDB];

/// The driver's arguments.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The working directory.
    dir: PathBuf,
    /// The random seed.
    seed: u64,
    /// Run the five services instead of injecting faults.
    #[arg(long)]
    services: bool,
    /// Use the Nix-built images in the working directory.
    #[arg(long, requires = "services")]
    nix: bool,
}

/// Runs the scenario, and saves the container logs if it fails.
pub(crate) async fn run(options: Options) -> Result<()> {
    let stores = clusters::plan(&options.dir, SERVICE.name)?;
    let mut clusters =
        Clusters::prepare(if options.services { services::add_to_layout(stores)? } else { stores })?;
    let outcome = match options.services {
        true => {
            let images = match options.nix {
                true => nix_images::load(&options.dir)?,
                false => clusters.load_images(&image::ALL, "1").await?,
            };
            services::run(&mut clusters, &images).await
        }
        false => kill_and_upgrade(&mut clusters, options.seed).await,
    };
    if outcome.is_err() {
        clusters.save_logs().await;
    }
    outcome
}

async fn kill_and_upgrade(clusters: &mut Clusters, seed: u64) -> Result<()> {
    let old = clusters.load_images(STORES, "1").await?;
    let new = clusters.load_images(STORES, "2").await?;
    ensure!(
        old.iter().zip(&new).all(|(old, new)| old.id != new.id),
        "the old and new images must differ: {old:?}, {new:?}"
    );
    clusters.start(&NODE_IDS, &old).await?;
    let mut writers = Writers::default();
    for backend in [Backend::Flaredb, Backend::Chainfire] {
        writers.start(backend, clusters.store(backend, SERVICE).await?, SERVICE);
    }
    writers.wait_for_progress().await?;
    let node = NODE_IDS.choose(&mut StdRng::seed_from_u64(seed)).copied().unwrap_or_default();
    clusters.kill(&[node]).await?;
    writers.wait_for_progress().await?;
    clusters.start(&[node], &old).await?;
    for node in NODE_IDS {
        clusters.stop(node).await?;
        writers.wait_for_progress().await?;
        clusters.start(&[node], &new).await?;
    }
    writers.wait_for_progress().await?;
    clusters.wait_until_healthy().await?;
    let write_logs = writers.finish().await?;
    clusters.kill(&NODE_IDS).await?;
    clusters.start(&NODE_IDS, &new).await?;
    for write_log in &write_logs {
        write_log.verify().await?;
    }
    ensure!(clusters.load_images(STORES, "2").await? == new, "the rebuilt images differ from {new:?}");
    let sizes = new.iter().map(|image| format!("{} {} MiB", image.name, image.size_bytes >> 20));
    print_note(&sizes.collect::<Vec<_>>().join(", "));
    Ok(())
}
