//! `cargo xtask up`: builds the cloud, and has `photon up` start it.

use std::{fs, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use clap::Args;

use crate::{binaries, setup, workspace};

/// How to start the cloud.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Nodes of FlareDB and of ChainFire. Chosen when the data folder is made; later starts keep the number.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// Where the five services keep their records. Chosen when the data folder is made. Default: flaredb.
    #[arg(long, value_name = "BACKEND", value_parser = ["flaredb", "chainfire"])]
    metadata: Option<String>,
    /// Build with optimizations.
    #[arg(long)]
    release: bool,
    /// Where the cloud keeps its data.
    #[arg(long, value_name = "FOLDER", default_value = ".photon")]
    data: PathBuf,
}

/// Sets up and builds. `photon` takes the place of this process then, so that Ctrl-C and signals are its own.
///
/// # Errors
/// When anything of that fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    setup::run(setup::Scope::Build)?;
    setup::add_virtual_machines();
    workspace::enter_mirror()?;
    // The cloud runs its own copy: a server that restarts must not become what another clone has built since.
    let folder = binaries::output_folder(options.release)?.join("up");
    fs::create_dir_all(&folder)?;
    let (unfinished, program) = (folder.join("photon.new"), folder.join("photon"));
    fs::copy(binaries::build_photon(options.release)?, &unfinished)?;
    fs::rename(unfinished, &program)?;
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
