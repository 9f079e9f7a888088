//! Object storage on several machines, some of which die.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{Bench, CLIENT_LOG, Run, end, say, written};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    wait::wait_for,
};

const MACHINES: usize = 8;
/// How long it may take until the others have what dead disks had.
const RESTORED_AT_MOST: Duration = Duration::from_secs(90);
/// How much slower requests may be once machines have died.
const SLOWER_AT_MOST: f64 = 5.0;
/// Milliseconds that a request may take anyway where this machine has other work.
const USUAL_MS: f64 = 1_000.0;

/// A disk, as `photon storage disk list` shows it.
#[derive(Debug, Deserialize)]
struct Disk {
    id: String,
    state: String,
    slots: u32,
    filling_slots: u32,
}

fn disks(cloud: &Cloud) -> Result<Vec<Disk>> {
    let listed = cloud.photon(&["--output", "json", "storage", "disk", "list"])?;
    serde_json::from_str(&listed).with_context(|| listed.clone())
}

/// Waits until so many disks have all data, and no other has any.
async fn until_complete(cloud: &Cloud, used: usize) -> Result<()> {
    let complete = async || {
        let disks = disks(cloud).ok()?;
        let (with, without): (Vec<_>, Vec<_>) = disks.iter().partition(|disk| disk.state == "used");
        let is_complete = with.len() == used
            && with.iter().all(|disk| disk.slots > 0 && disk.filling_slots == 0)
            && without.iter().all(|disk| disk.slots == 0);
        is_complete.then_some(())
    };
    let waited = wait_for("all data to be on the disks that are left", RESTORED_AT_MOST, complete).await;
    waited.with_context(|| format!("{:?}", disks(cloud)))
}

/// Two of eight machines die under load: no request fails, and the six that are left bear the loss of two more.
pub(in crate::scenarios) async fn two_of_eight_machines_die_for_good(run: Run) -> Result<()> {
    lose_two(run, 200, USUAL_MS).await
}

/// The same with more objects and no allowance for other work: for a release build on a quiet machine.
pub(in crate::scenarios) async fn requests_stay_quick_when_two_of_eight_machines_die(run: Run) -> Result<()> {
    lose_two(run, 1_000, 0.0).await
}

/// So many objects are written before the loss, and after its repair. A p99 below `usual_ms` counts as that.
async fn lose_two(run: Run, objects: usize, usual_ms: f64) -> Result<()> {
    let layout = Layout {
        backend: Backend::Flaredb,
        dns: false,
        objects: MACHINES,
        objects_config: "\n[disks]\naway_after_s = 3\n",
        ..Layout::default()
    };
    let mut bench = Bench::with(&run.folder, layout).await?;
    until_complete(&bench.cloud, MACHINES).await?;
    let disk = disks(&bench.cloud)?.remove(0).id;
    bench.cloud.photon(&["storage", "disk", "drain", &disk, "--no-wait"])?;
    bench.cloud.photon(&["storage", "disk", "drain", &disk, "--cancel"])?;
    until_complete(&bench.cloud, MACHINES).await?;
    let refused = bench.cloud.photon(&["storage", "disk", "remove", &disk, "--yes"]);
    ensure!(refused.is_err(), "a disk that is used was removed");
    let mut client = bench.start_client("steady")?;
    written(&run.folder, objects, &client).await?;
    // Behind the database's only node; the client asks the first process.
    bench.cloud.kill_9(3)?;
    bench.cloud.kill_9(6)?;
    fs::write(run.folder.join("killed"), "")?;
    until_complete(&bench.cloud, MACHINES - 2).await?;
    for dead in disks(&bench.cloud)?.iter().filter(|disk| disk.state == "away") {
        bench.cloud.photon(&["storage", "disk", "remove", &dead.id, "--yes"])?;
    }
    written(&run.folder, objects, &client).await?;
    end(&run.folder, &mut client).await?;
    let told = fs::read_to_string(run.folder.join(CLIENT_LOG))?;
    let took: Vec<f64> = told.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [before, after] = took[..] else { anyhow::bail!("a request failed: {told}") };
    budget::check(
        after <= SLOWER_AT_MOST * before.max(usual_ms),
        &format!("{before} ms at p99 before, {after} ms after two had died"),
    )?;
    bench.cloud.kill_9(4)?;
    bench.cloud.kill_9(8)?;
    // Four machines are too few for 4+2.
    bench.client("write_more")?;
    let verified = bench.client("verify")?;
    say(&format!(
        "p99 {before} ms, and {after} ms after two had died; then, without two more, {}",
        verified.trim()
    ));
    Ok(())
}
