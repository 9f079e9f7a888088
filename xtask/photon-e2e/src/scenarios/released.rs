//! Checks that this version opens the data of earlier releases intact: data directories after a crash, and
//! snapshots.
//!
//! Each release wrote its fixtures itself, and they are never regenerated.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use photon_up::layout::CLUSTER;
use serde_json::Value;

use super::{Run, etcdctl::Etcdctl};
use crate::{
    cloud::{Cloud, Layout, binary},
    etcd::{Etcd, free_ports},
    process::output,
    wait::wait_for,
};

/// The fixtures written by commit 4d2782a. The path is relative to the workspace root, where `cargo xtask`
/// runs this program.
const FIRST_RELEASE_DIR: &str = "xtask/photon-e2e/released/4d2782a";
/// The time allowed for a cluster to adopt the newest format once all its nodes support it.
const FORMAT_UPGRADE_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens the directories of killed FlareDB and ChainFire nodes, and FlashDNS's checkpoint. The stores must
/// upgrade their format automatically and keep their contents.
pub(super) async fn first_release_data_opens_intact(run: Run) -> Result<()> {
    let mut cloud = Cloud::prepare(&run.dir, Layout::default())?;
    unpack(&run.dir)?;
    cloud.start_node(0)?;
    cloud.start_node(1)?;
    cloud.ready().await?;
    verify_flaredb(&cloud)?;
    let zone = cloud.photon(&["dns", "zone", "export", "example.org"])?;
    ensure!(
        normalized_records(&zone) == normalized_records(&read_fixture("example.org.zone")?),
        "the zone is now:\n{zone}"
    );
    wait_for_format_upgrade(&run.dir.join("flaredb-1")).await?;
    cloud.kill_9(0)?;
    cloud.restart(0).await?;
    verify_flaredb(&cloud)?;

    let cluster = Etcd::start_chainfire(&run.dir, &free_ports(1)?).await?;
    verify_chainfire(&Etcdctl::new(&run.dir, &cluster))?;
    wait_for_format_upgrade(&run.dir.join("chainfire-1")).await
}

/// Restores the snapshots into new clusters.
pub(super) async fn snapshots_of_the_first_release_are_restored(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { dns: false, ..Layout::default() }).await?;
    flaredb(&cloud, &["snapshot", "restore", &fixture_path("flaredb.snapshot").display().to_string()])?;
    verify_flaredb(&cloud)?;

    let ports = free_ports(1)?;
    let snapshot = fixture_path("chainfire.snapshot");
    let data = run.dir.join("chainfire-1");
    let mut restore = Command::new(binary("chainfire")?);
    restore.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(data);
    restore.args(["--cluster", CLUSTER, "--node-id", "1"]);
    output(restore.arg(format!("--member=1=https://127.0.0.1:{}", ports[0].peer)))?;
    let cluster = Etcd::start_chainfire(&run.dir, &ports).await?;
    verify_chainfire(&Etcdctl::new(&run.dir, &cluster))
}

/// Checks that FlareDB has the fixture's records, at the same versions.
fn verify_flaredb(cloud: &Cloud) -> Result<()> {
    for namespace in ["fiberlb", "cache"] {
        let actual: Value = serde_json::from_str(&flaredb(cloud, &["scan", namespace, "-o", "json"])?)?;
        let expected: Value = serde_json::from_str(&read_fixture(&format!("flaredb-{namespace}.json"))?)?;
        ensure!(actual == expected, "{namespace} holds {actual}, expected {expected}");
    }
    Ok(())
}

/// Checks that ChainFire has the fixture's keys at the same revisions, its lease and its role.
fn verify_chainfire(ctl: &Etcdctl) -> Result<()> {
    let actual = ctl.json(&["get", "/app/", "--prefix"])?;
    let expected: Value = serde_json::from_str(&read_fixture("chainfire-app.json")?)?;
    ensure!(actual["kvs"] == expected["kvs"], "found {}, expected {}", actual["kvs"], expected["kvs"]);
    let lease = expected["kvs"].as_array().into_iter().flatten().find_map(|record| record["lease"].as_i64());
    let lease = format!("{:x}", lease.context("no record has a lease")?);
    let leases = ctl.run(&["lease", "list"])?;
    ensure!(leases.contains(&lease), "no lease {lease} in: {leases}");
    let roles = ctl.run(&["role", "list"])?;
    ensure!(roles.contains("reader"), "no role reader in: {roles}");
    Ok(())
}

/// Waits until the data directory records a format newer than the first release's.
async fn wait_for_format_upgrade(data: &Path) -> Result<()> {
    let file = data.join("identity.json");
    let is_upgraded =
        async || fs::read_to_string(&file).ok().filter(|text| text.contains("\"format\"")).map(drop);
    wait_for("the newest format", FORMAT_UPGRADE_TIMEOUT, is_upgraded).await
}

fn flaredb(cloud: &Cloud, args: &[&str]) -> Result<String> {
    let mut command = Command::new(binary("flaredb")?);
    command.args(args).env("FLAREDB_ENDPOINTS", format!("https://127.0.0.1:{}", cloud.database_port(0)));
    let token = fs::read_to_string(cloud.token_file())?;
    output(command.env("FLAREDB_CA", cloud.ca()).env("FLAREDB_TOKEN", token.trim()))
}

fn fixture_path(name: &str) -> PathBuf {
    let file = Path::new(FIRST_RELEASE_DIR).join(name);
    // Child processes read the file from other working directories.
    std::path::absolute(&file).unwrap_or(file)
}

fn read_fixture(name: &str) -> Result<String> {
    fs::read_to_string(fixture_path(name)).with_context(|| format!("{name} cannot be read"))
}

fn unpack(dir: &Path) -> Result<()> {
    output(Command::new("tar").arg("-xzf").arg(fixture_path("data.tar.gz")).arg("-C").arg(dir)).map(drop)
}

/// Returns a zone file's records, sorted and with whitespace normalized.
fn normalized_records(zone: &str) -> Vec<String> {
    let records = zone.lines().filter(|line| !line.trim().is_empty() && !line.starts_with([';', '$']));
    let mut records: Vec<_> =
        records.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    records.sort();
    records
}
