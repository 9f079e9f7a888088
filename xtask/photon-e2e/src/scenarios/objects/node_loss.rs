//! Object storage on several nodes, some of which die.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{CLIENT_LOG, Run, S3Fixture, print_note, stop_client, wait_for_writes};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    wait::wait_for,
};

const NODES: usize = 8;
/// The time allowed for rebuilding the data of dead disks.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(90);
/// The factor by which requests may slow down after nodes die.
const SLOWDOWN_MAX: f64 = 5.0;
/// The request latency that is always acceptable on a busy host.
const LATENCY_FLOOR_MS: f64 = 1_000.0;

/// A disk, as `photon storage disk list` shows it.
#[derive(Debug, Deserialize)]
struct Disk {
    id: String,
    state: String,
    slots: u32,
    filling_slots: u32,
}

fn disks(cloud: &Cloud) -> Result<Vec<Disk>> {
    let json = cloud.photon(&["--output", "json", "storage", "disk", "list"])?;
    serde_json::from_str(&json).with_context(|| json.clone())
}

/// Waits until exactly `disk_count` disks are in use and fully populated, and the others hold no data.
async fn wait_until_rebalanced(cloud: &Cloud, disk_count: usize) -> Result<()> {
    let complete = async || {
        let disks = disks(cloud).ok()?;
        let (active, inactive): (Vec<_>, Vec<_>) = disks.iter().partition(|disk| disk.state == "used");
        let is_complete = active.len() == disk_count
            && active.iter().all(|disk| disk.slots > 0 && disk.filling_slots == 0)
            && inactive.iter().all(|disk| disk.slots == 0);
        is_complete.then_some(())
    };
    let result = wait_for("all data to be on the disks that are left", REBUILD_TIMEOUT, complete).await;
    result.with_context(|| format!("{:?}", disks(cloud)))
}

/// Two of eight nodes die under load. No request fails, and the remaining six then tolerate two more
/// failures.
pub(in crate::scenarios) async fn storage_survives_losing_two_of_eight_nodes(run: Run) -> Result<()> {
    lose_two(run, 200, LATENCY_FLOOR_MS).await
}

/// Uses more objects and no latency floor, so it needs a release build and a quiet host.
pub(in crate::scenarios) async fn requests_stay_fast_when_two_of_eight_nodes_die(run: Run) -> Result<()> {
    lose_two(run, 1_000, 0.0).await
}

/// Writes `objects` objects before the failure and again after the rebuild. The baseline p99 is raised to at
/// least `floor_ms`.
async fn lose_two(run: Run, objects: usize, floor_ms: f64) -> Result<()> {
    let layout = Layout {
        backend: Backend::Flaredb,
        dns: false,
        objects: NODES,
        objects_config: "\n[disks]\naway_after_s = 3\n",
        ..Layout::default()
    };
    let mut fixture = S3Fixture::with_layout(&run.dir, layout).await?;
    wait_until_rebalanced(&fixture.cloud, NODES).await?;
    let disk = disks(&fixture.cloud)?.remove(0).id;
    fixture.cloud.photon(&["storage", "disk", "drain", &disk, "--no-wait"])?;
    fixture.cloud.photon(&["storage", "disk", "drain", &disk, "--cancel"])?;
    wait_until_rebalanced(&fixture.cloud, NODES).await?;
    let result = fixture.cloud.photon(&["storage", "disk", "remove", &disk, "--yes"]);
    ensure!(result.is_err(), "a disk that is used was removed");
    let mut client = fixture.start_client("steady")?;
    wait_for_writes(&run.dir, objects, &client).await?;
    // Process 0 is the database, and the client uses process 1.
    fixture.cloud.kill_9(3)?;
    fixture.cloud.kill_9(6)?;
    fs::write(run.dir.join("killed"), "")?;
    wait_until_rebalanced(&fixture.cloud, NODES - 2).await?;
    for dead in disks(&fixture.cloud)?.iter().filter(|disk| disk.state == "away") {
        fixture.cloud.photon(&["storage", "disk", "remove", &dead.id, "--yes"])?;
    }
    wait_for_writes(&run.dir, objects, &client).await?;
    stop_client(&run.dir, &mut client).await?;
    let log = fs::read_to_string(run.dir.join(CLIENT_LOG))?;
    let latencies: Vec<f64> = log.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [before, after] = latencies[..] else { anyhow::bail!("a request failed: {log}") };
    budget::check(
        after <= SLOWDOWN_MAX * before.max(floor_ms),
        &format!("{before} ms at p99 before, {after} ms after two had died"),
    )?;
    fixture.cloud.kill_9(4)?;
    fixture.cloud.kill_9(8)?;
    // Four nodes are too few for 4+2 erasure coding.
    fixture.run_client("write_more")?;
    let summary = fixture.run_client("verify")?;
    print_note(&format!(
        "p99 {before} ms, and {after} ms after two had died; then, without two more, {}",
        summary.trim()
    ));
    Ok(())
}
