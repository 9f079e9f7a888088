//! FlareDB and ChainFire in containers of our own images, as `docs/operations/containers.md` has people run them: killed, started
//! again on their volumes, and upgraded while clients write.

mod clusters;
mod services;
mod writers;

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::Args;
use metadata_store::{Backend, Namespace, SERVICES};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use self::{
    clusters::{Clusters, MACHINES},
    writers::Writers,
};
use super::{Run, say};
use crate::docker::Docker;

/// Whose records are written.
const SERVICE: Namespace = SERVICES[4];
const ENDS_AT_MOST: Duration = Duration::from_secs(300);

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
}

/// Nothing that was acknowledged is lost when a machine dies, when all are upgraded in turn, and when all die at once.
pub(super) async fn clusters_in_containers_survive_kills_and_an_upgrade(run: Run) -> Result<()> {
    with_docker(run, &[]).await
}

/// The images of all five services work on FlareDB, each in the namespace and below the prefix of its row in [`SERVICES`].
pub(super) async fn five_services_in_containers_keep_to_their_namespaces(run: Run) -> Result<()> {
    with_docker(run, &["--services"]).await
}

async fn with_docker(run: Run, options: &[&str]) -> Result<()> {
    let docker = Docker::start(&run.folder).await?;
    let (folder, seed) = (run.folder.display().to_string(), run.seed.to_string());
    let told = docker
        .run(
            &[&["containers", &folder, &seed], options].concat(),
            &run.folder.join("clusters.log"),
            ENDS_AT_MOST,
        )
        .await?;
    told.lines().filter(|line| line.starts_with(' ')).for_each(|figure| say(figure.trim_start()));
    Ok(())
}

/// The scenario, at the daemon that the environment names.
///
/// # Errors
/// When something was lost, or does not work.
pub(crate) async fn run(options: Options) -> Result<()> {
    let stores = clusters::plan(&options.folder, SERVICE.name)?;
    let mut clusters = Clusters::prepare(if options.services { services::beside(stores)? } else { stores })?;
    let outcome = match options.services {
        true => services::run(&mut clusters).await,
        false => kill_and_upgrade(&mut clusters, options.seed).await,
    };
    if outcome.is_err() {
        clusters.keep_logs().await;
    }
    outcome
}

async fn kill_and_upgrade(clusters: &mut Clusters, seed: u64) -> Result<()> {
    let (old, new) = (clusters.load("1").await?, clusters.load("2").await?);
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
    ensure!(clusters.load("2").await? == new, "made again, the images are others than {new:?}");
    let sizes = new.iter().map(|image| format!("{} {} MiB", image.name, image.size_bytes >> 20));
    say(&sizes.collect::<Vec<_>>().join(", "));
    Ok(())
}
