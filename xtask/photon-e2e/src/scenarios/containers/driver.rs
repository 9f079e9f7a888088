//! The child process that drives the containers, at the daemon that `DOCKER_HOST` names.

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
    clusters::{Clusters, MACHINES},
    writers::Writers,
};
use crate::scenarios::say;

/// Whose records are written.
const SERVICE: Namespace = SERVICES[4];
const STORES: &[Program] = &[image::CHAINFIRE, image::FLAREDB];

/// What the process that has the containers is told.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Where its files go.
    folder: PathBuf,
    /// Of the choices that it makes.
    seed: u64,
    /// Run the five services in place of the faults.
    #[arg(long)]
    services: bool,
    /// Use the images that Nix has built in the folder.
    #[arg(long, requires = "services")]
    nix: bool,
}

/// The scenario, at the daemon that the environment names.
///
/// # Errors
/// When something was lost, or does not work.
pub(crate) async fn run(options: Options) -> Result<()> {
    let stores = clusters::plan(&options.folder, SERVICE.name)?;
    let mut clusters = Clusters::prepare(if options.services { services::beside(stores)? } else { stores })?;
    let outcome = match options.services {
        true => {
            let images = match options.nix {
                true => nix_images::load(&options.folder)?,
                false => clusters.load(&image::ALL, "1").await?,
            };
            services::run(&mut clusters, &images).await
        }
        false => kill_and_upgrade(&mut clusters, options.seed).await,
    };
    if outcome.is_err() {
        clusters.keep_logs().await;
    }
    outcome
}

async fn kill_and_upgrade(clusters: &mut Clusters, seed: u64) -> Result<()> {
    let old = clusters.load(STORES, "1").await?;
    let new = clusters.load(STORES, "2").await?;
    ensure!(old.iter().zip(&new).all(|(old, new)| old.id != new.id), "the upgrade is none: {old:?}, {new:?}");
    clusters.start(&MACHINES, &old).await?;
    let mut writers = Writers::default();
    for backend in [Backend::Flaredb, Backend::Chainfire] {
        writers.start(backend, clusters.store(backend, SERVICE).await?, SERVICE);
    }
    writers.run_on().await?;
    let machine = MACHINES.choose(&mut StdRng::seed_from_u64(seed)).copied().unwrap_or_default();
    clusters.kill(&[machine]).await?;
    writers.run_on().await?;
    clusters.start(&[machine], &old).await?;
    for machine in MACHINES {
        clusters.stop(machine).await?;
        writers.run_on().await?;
        clusters.start(&[machine], &new).await?;
    }
    writers.run_on().await?;
    clusters.are_healthy().await?;
    let written = writers.end().await?;
    clusters.kill(&MACHINES).await?;
    clusters.start(&MACHINES, &new).await?;
    for written in &written {
        written.is_there().await?;
    }
    ensure!(clusters.load(STORES, "2").await? == new, "made again, the images are others than {new:?}");
    let sizes = new.iter().map(|image| format!("{} {} MiB", image.name, image.size_bytes >> 20));
    say(&sizes.collect::<Vec<_>>().join(", "));
    Ok(())
}
