//! Checks that the release tarball, unpacked into an empty directory, runs a whole cloud.
//!
//! `photon up` runs as on a dedicated host: in its own network and mount namespaces, and without other build
//! output.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::{
    Run,
    networks::testbed::{mount_private_bpffs, mount_private_netns_dir},
    print_note,
};
use crate::{
    cloud::binary,
    isolated::Isolated,
    process::{Process, output},
    wait::{Timeout, wait_for},
};

/// Startup takes ten seconds on an idle host.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(40);
/// What `photon up` prints once everything is ready.
const READY_MESSAGE: &str = "PhotonCloud is up after ";

/// The single binary serves DNS and object storage, and restarts a service that is killed.
pub(super) async fn unpacked_tarball_is_a_whole_cloud(run: Run) -> Result<()> {
    let tarball = make_package("gz")?;
    let install_dir = run.dir.join("photon");
    fs::create_dir(&install_dir)?;
    let unpack = ["--extract", "--strip-components=1", "--directory"];
    output(Command::new("tar").args(unpack).arg(&install_dir).arg("--file").arg(tarball))?;
    for file in ["share/man/man1/photon.1.gz", "share/bash-completion/completions/flaredb"] {
        ensure!(install_dir.join(file).exists(), "the tarball has no {file}");
    }
    Isolated::start(move || check_installation(install_dir)).outcome().await
}

/// Runs `cargo xtask package` with this program's profile, and returns the package with the given file extension.
pub(super) fn make_package(extension: &str) -> Result<PathBuf> {
    let xtask = env::var_os("XTASK").context("XTASK is not set; run `cargo xtask e2e`")?;
    output(Command::new(xtask).arg("package").args(cfg!(debug_assertions).then_some("--debug")))?;
    let entries = fs::read_dir(binary("photon")?.with_file_name("package"))?;
    let files = entries.filter_map(|file| Some(file.ok()?.path()));
    // Packages of earlier versions may remain in the directory.
    let files = files.filter(|file| file.to_string_lossy().contains(env!("CARGO_PKG_VERSION")));
    let mut packages = files.filter(|file| file.extension().is_some_and(|actual| actual == extension));
    packages.next().context("package not found")
}

async fn check_installation(install_dir: PathBuf) -> Result<()> {
    mount_private_bpffs()?;
    mount_private_netns_dir()?;
    let up = start(&install_dir).await?;
    let photon = |args: &[&str]| photon(&install_dir, args);
    photon(&["dns", "zone", "create", "example.org"])?;
    photon(&["dns", "record", "create", "example.org", "www", "A", "192.0.2.1"])?;
    photon(&["storage", "bucket", "create", "backups"])?;
    ensure!(photon(&["storage", "bucket", "list"])?.contains("backups"), "the bucket is not listed");
    wait_until_resolvable().await?;

    crash_and_recover(&up, "flashdns", || photon(&["--output", "json", "status"])).await?;
    wait_until_resolvable().await?;
    shut_down(up).await
}

/// Kills a service of `photon up`, and waits until `status`, the JSON of `photon status`, shows it restarted.
pub(super) async fn crash_and_recover(
    up: &Process,
    service: &str,
    status: impl Fn() -> Result<String>,
) -> Result<()> {
    kill(pid_of(up, service)?, Signal::SIGKILL)?;
    let is_restarted = async || has_restarted(&status().ok()?, service);
    wait_for(&format!("{service} to restart"), RESTART_TIMEOUT, is_restarted)
        .await
        .with_context(|| format!("{:?}", status()))
}

/// Stops `photon up`, which must exit with 0.
pub(super) async fn shut_down(mut up: Process) -> Result<()> {
    up.send_sigterm()?;
    let status =
        wait_for("the cloud to shut down", SHUTDOWN_TIMEOUT, async || up.ended().ok().flatten()).await?;
    ensure!(status.success(), "`photon up` exited with {status}: {}", up.log_tail());
    Ok(())
}

async fn start(install_dir: &Path) -> Result<Process> {
    let log = install_dir.join("up.log");
    let home = format!("HOME={}", install_dir.display());
    let [program, data] = ["bin/photon", "data"].map(|name| install_dir.join(name).display().to_string());
    let path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin";
    let args = ["--ignore-environment", path, &home, &program, "up", "--data", &data];
    wait_until_up(Process::start("env", &args, &log)?, &log).await
}

/// Waits until `photon up` logs that the cloud is ready.
pub(super) async fn wait_until_up(mut up: Process, log: &Path) -> Result<Process> {
    let timeout = Timeout::new("the cloud to be up", START_TIMEOUT);
    loop {
        let log_text = fs::read_to_string(log)?;
        if let Some((_, rest)) = log_text.split_once(READY_MESSAGE) {
            print_note(&format!("the cloud was up after {}", rest.lines().next().unwrap_or_default()));
            return Ok(up);
        }
        ensure!(up.ended()?.is_none(), "`photon up` has exited: {}", up.log_tail());
        timeout.tick().await.with_context(|| log_text)?;
    }
}

/// Runs the installed `photon` with the same `$HOME` as `photon up`.
fn photon(install_dir: &Path, args: &[&str]) -> Result<String> {
    output(Command::new(install_dir.join("bin/photon")).args(args).env_clear().env("HOME", install_dir))
}

/// Waits until `www.example.org` resolves at the default port.
pub(super) async fn wait_until_resolvable() -> Result<()> {
    let dig = ["@127.0.0.1", "-p", "5300", "+short", "+tries=1", "+timeout=1", "www.example.org"];
    let lookup =
        async || output(Command::new("dig").args(dig)).ok().filter(|stdout| stdout.trim() == "192.0.2.1");
    wait_for("the name to resolve", RESTART_TIMEOUT, lookup).await.map(drop)
}

/// Finds a service among the children of `photon up`. Its process name comes from its link to the single
/// binary.
fn pid_of(up: &Process, service: &str) -> Result<Pid> {
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", up.pid()))?;
    let is_service =
        |pid: &&str| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == service);
    let pid = children
        .split_whitespace()
        .find(is_service)
        .with_context(|| format!("no process is called {service}"))?;
    Ok(Pid::from_raw(pid.parse()?))
}

/// Returns `Some` if `status` shows the service as ready after exactly one exit, by SIGKILL.
fn has_restarted(status: &str, service: &str) -> Option<()> {
    let rows: Vec<Value> = serde_json::from_str(status).ok()?;
    let is_service = |row: &&Value| row["process"].as_str().is_some_and(|name| name.starts_with(service));
    let row = rows.iter().find(is_service)?;
    let was_killed = row["why"].as_str().is_some_and(|why| why.contains("SIGKILL"));
    (row["health"] == "ready" && row["ends"] == 1 && was_killed).then_some(())
}
