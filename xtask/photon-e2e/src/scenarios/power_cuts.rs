//! Object storage in a VM whose power is cut repeatedly. Killing a process leaves its writes in the page
//! cache, whereas a power cut loses whatever was not flushed to disk.

mod client;
mod outage;
mod recording;
mod vm;

use std::{cell::Cell, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use rand::{SeedableRng as _, rngs::StdRng};

use self::{
    client::{BUCKET, Client, send_ok},
    vm::RecordedVm,
};
use super::{Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout},
    s3::{Key, S3Request},
    wait::wait_for,
};

const CUTS: u32 = 20;
const CLIENTS: u64 = 4;
/// The number of writes acknowledged before QEMU is killed. The simulated cut is at a random earlier point.
const WRITES: u32 = 64;
const WRITE_TIMEOUT: Duration = Duration::from_secs(180);

/// Every object acknowledged before a cut survives it, with intact data and metadata.
pub(super) async fn acknowledged_objects_survive_power_cuts(run: Run) -> Result<()> {
    let home = run.dir.join("home");
    fs::create_dir(&home)?;
    let layout = Layout { backend: Backend::Embedded, dns: false, objects: 1, ..Layout::default() };
    let cloud = Cloud::prepare(&home, layout)?;
    let mut vm = RecordedVm::build(&run.dir, &home, ports(&home)?)?;
    vm.start().await?;
    let key: Key = serde_json::from_str(&cloud.photon(&["--output", "json", "storage", "key", "create"])?)?;
    send_ok(&key, &S3Request::new("PUT", BUCKET)).await?;
    let mut clients: Vec<_> = (0..CLIENTS).map(Client::new).collect();
    let mut rng = StdRng::seed_from_u64(run.seed);
    let mut lost = 0;
    // The first cut must follow the creation of the key and the bucket. Later cuts may come at any time after
    // boot.
    let mut since = vm.recording_len()?;
    for cut in 1..=CUTS {
        write(&mut clients, &key, &vm).await?;
        let outage = vm.cut(since, &mut rng)?;
        since = 0;
        clients.iter_mut().for_each(|client| client.on_power_cut(outage.offset));
        lost += outage.lost;
        let describe = || format!("power cut {cut}, in which the disk lost {} writes", outage.lost);
        vm.start().await.with_context(describe)?;
        verify_objects(&clients, &key).await.with_context(describe)?;
    }
    let errors = vm.errors()?;
    ensure!(errors.is_empty(), "the service logged errors: {}", errors.join("\n"));
    let objects: usize = clients.iter().map(Client::object_count).sum();
    print_note(&format!("{CUTS} power cuts lost {lost} disk writes, and none of {objects} objects"));
    Ok(())
}

/// Runs the clients until [`WRITES`] writes are acknowledged.
async fn write(clients: &mut [Client], key: &Key, vm: &RecordedVm) -> Result<()> {
    let count = Cell::new(0);
    let writers = try_join_all(clients.iter_mut().map(|client| client.write(key, vm, &count)));
    let enough = async || (count.get() >= WRITES).then_some(());
    tokio::select! {
        result = writers => result.map(drop),
        progress = wait_for("objects to be written", WRITE_TIMEOUT, enough) => progress,
    }
}

async fn verify_objects(clients: &[Client], key: &Key) -> Result<()> {
    let lost = join_all(clients.iter().map(|client| client.find_lost(key))).await.concat();
    ensure!(lost.is_empty(), "{} objects are lost or torn: {}", lost.len(), lost.join("; "));
    Ok(())
}

/// Reads LightningSTOR's control API, admin and S3 ports from its configuration.
fn ports(home: &Path) -> Result<[u16; 3]> {
    let config = fs::read_to_string(home.join("config/lightningstor.toml"))?;
    let addresses = config.split("listen = \"127.0.0.1:").skip(1);
    let ports: Vec<_> = addresses.filter_map(|rest| rest.split('"').next()?.parse().ok()).collect();
    ports.try_into().ok().context("expected three ports in the configuration")
}
