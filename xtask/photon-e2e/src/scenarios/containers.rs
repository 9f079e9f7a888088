//! Our images in Docker, run as `docs/operations/containers.md` describes.
//!
//! The driver uses `testcontainers`, and is compiled only with the feature `containers`.

#[cfg(feature = "containers")]
pub(crate) mod driver;

use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::image;

use super::{
    Run,
    nixos::store::{Binary, Nix},
    print_note,
};
use crate::docker::Docker;

const DRIVER_TIMEOUT: Duration = Duration::from_secs(300);

/// No acknowledged write is lost when one node dies, during a rolling upgrade, or when all nodes die at once.
pub(super) async fn clusters_in_containers_survive_kills_and_an_upgrade(run: Run) -> Result<()> {
    with_docker(run, &[]).await
}

/// The images of all five services work on FlareDB, each in its own namespace and below its own prefix.
pub(super) async fn five_services_in_containers_keep_to_their_namespaces(run: Run) -> Result<()> {
    with_docker(run, &["--services"]).await
}

/// The eight images that Nix builds work on FlareDB, and each contains only its declared programs.
pub(super) async fn nix_images_run_healthy_and_keep_records_in_flaredb(run: Run) -> Result<()> {
    require_driver()?;
    let nix = Nix::new(&run.dir, Binary::Copy)?;
    for program in image::ALL {
        let name = format!("{}-image", program.name);
        nix.on_flake(&["build", "--out-link", &name], &format!("#{name}"))?;
    }
    with_docker(run, &["--services", "--nix"]).await
}

fn require_driver() -> Result<()> {
    ensure!(
        cfg!(feature = "containers"),
        "photon-e2e was built without its feature `containers`; run this scenario with `cargo xtask e2e --tier full`"
    );
    Ok(())
}

async fn with_docker(run: Run, options: &[&str]) -> Result<()> {
    require_driver()?;
    let docker = Docker::start(&run.dir).await?;
    let dir = run.dir.display().to_string();
    let seed = run.seed.to_string();
    let output = docker
        .run(&[&["containers", &dir, &seed], options].concat(), &run.dir.join("clusters.log"), DRIVER_TIMEOUT)
        .await?;
    output.lines().filter(|line| line.starts_with(' ')).for_each(|figure| print_note(figure.trim_start()));
    Ok(())
}
