//! What people install: the tarball, unpacked into an empty folder, is a whole cloud.
//!
//! `photon up` runs there as it does on a machine of its own: with its network, its mounts, and nothing built beside it.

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
    networks::testbed::{keep_namespaces, keep_programs},
    say,
};
use crate::{
    cloud::binary,
    isolated::Isolated,
    process::{Process, output},
    wait::{Timeout, wait_for},
};

/// Ten seconds on a machine that does nothing else.
const UP_AT_MOST: Duration = Duration::from_secs(60);
const BACK_AT_MOST: Duration = Duration::from_secs(20);
const ENDED_AT_MOST: Duration = Duration::from_secs(40);
/// What `photon up` prints once everything is ready.
const UP: &str = "PhotonCloud is up after ";

/// Names resolve and buckets are made from the one file, and a process that is killed comes back by itself.
pub(super) async fn unpacked_tarball_is_a_whole_cloud(run: Run) -> Result<()> {
    let tarball = make_package("gz")?;
    let place = run.folder.join("photon");
    fs::create_dir(&place)?;
    let unpack = ["--extract", "--strip-components=1", "--directory"];
    output(Command::new("tar").args(unpack).arg(&place).arg("--file").arg(tarball))?;
    for file in ["share/man/man1/photon.1.gz", "share/bash-completion/completions/flaredb"] {
        ensure!(place.join(file).exists(), "the tarball has no {file}");
    }
    Isolated::start(move || serve(place)).outcome().await
}

/// Has `cargo xtask package` make the file with this ending.
pub(super) fn make_package(wanted: &str) -> Result<PathBuf> {
    let xtask = env::var_os("XTASK").context("`cargo xtask e2e` says where xtask is")?;
    output(Command::new(xtask).args(["package", "--debug"]))?;
    let made = fs::read_dir(binary("photon")?.with_file_name("package"))?;
    let files = made.filter_map(|file| Some(file.ok()?.path()));
    // Packages of earlier versions may remain in the directory.
    let files = files.filter(|file| file.to_string_lossy().contains(env!("CARGO_PKG_VERSION")));
    let mut packages = files.filter(|file| file.extension().is_some_and(|ending| ending == wanted));
    packages.next().context("there is no such package")
}

async fn serve(place: PathBuf) -> Result<()> {
    keep_programs()?;
    keep_namespaces()?;
    let up = start(&place).await?;
    let photon = |words: &[&str]| photon(&place, words);
    photon(&["dns", "zone", "create", "example.org"])?;
    photon(&["dns", "record", "create", "example.org", "www", "A", "192.0.2.1"])?;
    photon(&["storage", "bucket", "create", "backups"])?;
    ensure!(photon(&["storage", "bucket", "list"])?.contains("backups"), "the bucket is not there");
    resolves().await?;

    crash_and_recover(&up, "flashdns", || photon(&["--output", "json", "status"])).await?;
    resolves().await?;
    shut_down(up).await
}

/// Kills a service of `photon up`, and waits until `status`, the JSON of `photon status`, shows it restarted.
pub(super) async fn crash_and_recover(
    up: &Process,
    service: &str,
    status: impl Fn() -> Result<String>,
) -> Result<()> {
    kill(pid_of(up, service)?, Signal::SIGKILL)?;
    let is_back = async || is_back(&status().ok()?, service);
    wait_for(&format!("{service} to be back"), BACK_AT_MOST, is_back)
        .await
        .with_context(|| format!("{:?}", status()))
}

/// Stops `photon up`, which must exit with 0.
pub(super) async fn shut_down(mut up: Process) -> Result<()> {
    up.ask_to_end()?;
    let ended = wait_for("the cloud to end", ENDED_AT_MOST, async || up.ended().ok().flatten()).await?;
    ensure!(ended.success(), "it ended with {ended}: {}", up.last_words());
    Ok(())
}

async fn start(place: &Path) -> Result<Process> {
    let log = place.join("up.log");
    let home = format!("HOME={}", place.display());
    let [program, data] = ["bin/photon", "data"].map(|name| place.join(name).display().to_string());
    let path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin";
    let words = ["--ignore-environment", path, &home, &program, "up", "--data", &data];
    until_up(Process::start("env", &words, &log)?, &log).await
}

/// Waits until `photon up` says in its log that the cloud is up.
pub(super) async fn until_up(mut up: Process, log: &Path) -> Result<Process> {
    let patience = Timeout::new("the cloud to be up", UP_AT_MOST);
    loop {
        let said = fs::read_to_string(log)?;
        if let Some((_, rest)) = said.split_once(UP) {
            say(&format!("the cloud was up after {}", rest.lines().next().unwrap_or_default()));
            return Ok(up);
        }
        ensure!(up.ended()?.is_none(), "it has ended: {}", up.last_words());
        patience.look_again().await.with_context(|| said)?;
    }
}

/// Runs the installed `photon` as the person who has started the cloud.
fn photon(place: &Path, words: &[&str]) -> Result<String> {
    output(Command::new(place.join("bin/photon")).args(words).env_clear().env("HOME", place))
}

/// Waits until `www.example.org` resolves at the default port.
pub(super) async fn resolves() -> Result<()> {
    let dig = ["@127.0.0.1", "-p", "5300", "+short", "+tries=1", "+timeout=1", "www.example.org"];
    let answer =
        async || output(Command::new("dig").args(dig)).ok().filter(|answer| answer.trim() == "192.0.2.1");
    wait_for("the name to resolve", BACK_AT_MOST, answer).await.map(drop)
}

/// The process that has its name from a link to the one file.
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

/// Whether a service is ready again, and `photon status` knows that it has ended once.
fn is_back(status: &str, service: &str) -> Option<()> {
    let rows: Vec<Value> = serde_json::from_str(status).ok()?;
    let is_service = |row: &&Value| row["process"].as_str().is_some_and(|name| name.starts_with(service));
    let row = rows.iter().find(is_service)?;
    let is_told = row["why"].as_str().is_some_and(|why| why.contains("SIGKILL"));
    (row["health"] == "ready" && row["ends"] == 1 && is_told).then_some(())
}
