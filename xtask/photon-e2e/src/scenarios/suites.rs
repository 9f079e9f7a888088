//! Runs the unmodified test suites of third-party etcd clients against three nodes.
//!
//! The suites expect the first node on port 2379, so they run in a private network namespace. Their
//! dependencies are fetched and built once, into the `cargo xtask` cache.

mod aetcd;
mod etcd_client;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use xtask::cache;

use super::{Run, print_note};
use crate::{
    etcd::{Etcd, Ports},
    isolated::Isolated,
    process::{Process, install_hint},
    wait::Timeout,
};

const SUITE_TIMEOUT: Duration = Duration::from_secs(400);
/// The ports that the suites expect. They are always free in a private network namespace.
const PORTS: [Ports; 3] = [
    Ports { client: 2379, peer: 2380, admin: 2381 },
    Ports { client: 22_379, peer: 22_380, admin: 22_381 },
    Ports { client: 32_379, peer: 32_380, admin: 32_381 },
];

/// Requires the known number of passes on etcd 3.4, which detects a suite that does not run at all.
pub(super) async fn etcd_client_suites_pass_on_etcd(run: Run) -> Result<()> {
    run_suites(run, aetcd::PASS_ON_ETCD, async |dir| Etcd::launch(dir, &PORTS, None)).await
}

pub(super) async fn etcd_client_suites_pass_on_chainfire(run: Run) -> Result<()> {
    run_suites(run, aetcd::PASS_ON_CHAINFIRE, async |dir| Etcd::start_chainfire(dir, &PORTS).await).await
}

async fn run_suites(
    run: Run,
    aetcd_expected: usize,
    start: impl AsyncFnOnce(&Path) -> Result<Etcd> + Send + 'static,
) -> Result<()> {
    let aetcd = aetcd::Suite::prepare()?;
    let etcd_client = etcd_client::Suite::prepare()?;
    let dir = run.dir;
    let task = Isolated::start(move || async move {
        let cluster = start(&dir).await?;
        cluster.leader().await?;
        Ok([aetcd.run(&dir).await?, etcd_client.run(&dir).await?])
    });
    let [aetcd, etcd_client] = task.outcome().await?;
    print_note(&format!("aetcd: {} passed, etcd-client: {} passed", aetcd.len(), etcd_client.len()));
    ensure!(aetcd.len() >= aetcd_expected, "of aetcd's tests only {aetcd:?} passed");
    let expected = etcd_client::EXPECTED_PASSES;
    ensure!(etcd_client.len() >= expected, "of etcd-client's tests only {etcd_client:?} passed");
    Ok(())
}

/// Returns the cache directory `name`, calling `populate` to fill it on first use.
pub(crate) fn cached_dir(name: &str, populate: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    cache::suite(name, |dir| {
        tracing::info!(name, "fetching a suite");
        populate(dir)
    })
}

/// Runs a command in `dir` and returns its stdout. Fails on a non-zero exit status.
pub(crate) fn run_in_dir(dir: &Path, command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.current_dir(dir).output();
    let output = output.with_context(|| format!("{program} cannot be run{}", install_hint(&program)))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a test suite and returns its output, ignoring its exit status.
pub(super) async fn suite_output(program: &Path, arguments: &[&str], log: &Path) -> Result<String> {
    let mut process = Process::start(&program.display().to_string(), arguments, log)?;
    let timeout = Timeout::new("the suite to finish", SUITE_TIMEOUT);
    while process.ended()?.is_none() {
        timeout.tick().await.with_context(|| process.log_tail())?;
    }
    Ok(fs::read_to_string(log)?)
}
