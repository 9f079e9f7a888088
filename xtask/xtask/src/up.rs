//! `cargo xtask up`: builds the cloud and starts it with `photon up`.

use std::{fs, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use clap::Args;

use crate::{binaries, setup, workspace};

/// How to start the cloud.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The number of FlareDB and ChainFire nodes. It is fixed when the data directory is created.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// The metadata backend of the five services. It is fixed when the data directory is created. Default:
    /// flaredb.
    #[arg(long, value_name = "BACKEND", value_parser = ["flaredb", "chainfire"])]
    metadata: Option<String>,
    /// Build with optimizations.
    #[arg(long)]
    release: bool,
    /// The cloud's data directory.
    #[arg(long, value_name = "DIR", default_value = ".photon")]
    data: PathBuf,
}

/// Sets up and builds, then replaces this process with `photon up`, so that it receives Ctrl-C and other
/// signals directly.
pub(crate) fn run(options: &Options) -> Result<()> {
    setup::run(setup::Scope::Build)?;
    setup::install_qemu();
    workspace::enter_mirror()?;
    // Run a private copy, so that a restarted server does not pick up another clone's later build.
    let dir = binaries::output_dir(options.release)?.join("up");
    fs::create_dir_all(&dir)?;
    let temp_file = dir.join("photon.new");
    let program = dir.join("photon");
    fs::copy(binaries::build_photon(options.release)?, &temp_file)?;
    fs::rename(temp_file, &program)?;
    let mut photon = Command::new(program);
    photon.arg("up").arg("--data").arg(workspace::checkout().join(&options.data));
    if let Some(nodes) = options.nodes {
        photon.arg("--nodes").arg(nodes.to_string());
    }
    if let Some(backend) = &options.metadata {
        photon.arg("--metadata").arg(backend);
    }
    Err(photon.exec()).context("photon cannot be started")
}
