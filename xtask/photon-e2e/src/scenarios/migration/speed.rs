//! How fast much data moves, and what `etcdctl make-mirror` makes of the same data, which is what people have.

use std::{
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use chainfire_client::Client;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest},
};
use metadata_store::{
    Namespace, SERVICES, Version,
    migrate::{Moment, Phase, Step},
};
use tokio::time::sleep;

use super::{
    House,
    crash_point::MigratorAction,
    fill,
    kills::{killed, verified},
    service::Service,
    start, until,
};
use crate::{
    etcd::Etcd,
    process::Process,
    scenarios::{Run, say},
    wait::Timeout,
};

const RECORDS: usize = 100_000;
const VALUE_BYTES: usize = 512;
const WRITES: u64 = 2_000;
/// The mirror writes one record after the other.
const MIRRORED_AT_MOST: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Records of another service, and how many of them are deleted while nobody copies them.
const FEW: usize = 500;
const DELETED: usize = 10;

/// A service writes meanwhile. By name only: it is a measurement.
pub(in super::super) async fn hundred_thousand_records_move_beside_a_mirror_of_etcdctls(
    run: Run,
) -> Result<()> {
    let (house, namespace) = (House::start(&run.folder, 3).await?, SERVICES[0]);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, VALUE_BYTES).await?;
    let mut service = Service::start(&house, namespace, run.seed).await?;
    service.run_on(WRITES).await?;
    let before = service.waits();
    let (looking, started) = (house.migration(namespace).await?, Instant::now());
    let mut migrator = start(house.migration(namespace).await?);
    until(&looking, Phase::Moved, &mut migrator).await?;
    let (took, meanwhile) = (started.elapsed(), service.waits());
    service.run_on(WRITES).await?;
    service.end().await?;
    say(&format!(
        "{RECORDS} records of {VALUE_BYTES} bytes were copied, compared and served by FlareDB after {:.1} s; a write waited \
         {} ms at p99, {} ms before, and the longest {} ms",
        took.as_secs_f64(),
        meanwhile.p99.as_millis(),
        before.p99.as_millis(),
        meanwhile.longest.as_millis()
    ));
    let other = run.folder.join("mirror");
    std::fs::create_dir(&other)?;
    let etcd = Etcd::start(&other, 3, None).await?;
    // ChainFire is kept up to date, so what there is to mirror is the same.
    mirror(&run.folder, &house.keys, &etcd, namespace).await?;
    deletions(&run.folder, &house, &etcd, SERVICES[1]).await
}

/// The same records by `etcdctl make-mirror`, to etcd of as many nodes, for as long as somebody has patience.
async fn mirror(folder: &Path, keys: &Etcd, etcd: &Etcd, namespace: Namespace) -> Result<()> {
    let wanted = count(&keys.client().await?, namespace).await?;
    let (target, started) = (etcd.client().await?, Instant::now());
    let mut running = start_mirror(folder, keys, etcd, namespace)?;
    let mut copied = 0;
    while copied < wanted && started.elapsed() < MIRRORED_AT_MOST {
        sleep(LOOK_EVERY).await;
        copied = count(&target, namespace).await?;
    }
    let seconds = started.elapsed().as_secs_f64();
    running.kill_9()?;
    say(&format!("etcdctl make-mirror had copied {copied} of {wanted} records after {seconds:.1} s"));
    Ok(())
}

/// Records are deleted while the mirror is stopped, and again while our migrator is; both go on. How many of them are there
/// after that is shown, and is none for ours.
async fn deletions(folder: &Path, house: &House, etcd: &Etcd, namespace: Namespace) -> Result<()> {
    let (source, target) = (house.keys.client().await?, etcd.client().await?);
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, FEW, VALUE_BYTES).await?;
    let mut running = start_mirror(folder, &house.keys, etcd, namespace)?;
    until_mirrored(&source, &target, namespace, "z1").await?;
    running.kill_9()?;
    delete(&source, namespace, 0..DELETED).await?;
    running = start_mirror(folder, &house.keys, etcd, namespace)?;
    until_mirrored(&source, &target, namespace, "z2").await?;
    running.kill_9()?;
    let theirs = count(&target, namespace).await? - count(&source, namespace).await?;

    killed(house, MigratorAction::Run, namespace, (Step::Compare, Moment::After)).await?;
    delete(&source, namespace, DELETED..2 * DELETED).await?;
    let (looking, mut migrator) =
        (house.migration(namespace).await?, start(house.migration(namespace).await?));
    until(&looking, Phase::Moved, &mut migrator).await?;
    verified(&looking).await?;
    let mut ours = 0;
    for number in 0..2 * DELETED {
        ours += usize::from(store.get(&old(namespace, number), Version::ABSENT).await?.is_some());
    }
    ensure!(ours == 0, "{ours} deleted records are in FlareDB");
    say(&format!(
        "of {DELETED} records that were deleted while it was stopped, etcdctl make-mirror left {theirs}, and a move none"
    ));
    Ok(())
}

fn old(namespace: Namespace, number: usize) -> String {
    format!("{}old/{number:06}", namespace.prefix)
}

async fn delete(source: &Client, namespace: Namespace, numbers: Range<usize>) -> Result<()> {
    for number in numbers {
        let key = old(namespace, number).into();
        source.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
    }
    Ok(())
}

/// Puts a record that comes behind all others, and waits until the mirror has it, and so all others.
async fn until_mirrored(source: &Client, target: &Client, namespace: Namespace, name: &str) -> Result<()> {
    let key = Bytes::from(format!("{}{name}", namespace.prefix));
    source.put(PutRequest { key: key.clone(), value: "{}".into(), ..PutRequest::default() }).await?;
    let patience = Timeout::new("the mirror", MIRRORED_AT_MOST);
    while target.range(RangeRequest { key: key.clone(), ..RangeRequest::default() }).await?.kvs.is_empty() {
        patience.look_again().await?;
    }
    Ok(())
}

fn start_mirror(folder: &Path, from: &Etcd, to: &Etcd, namespace: Namespace) -> Result<Process> {
    let plain = |etcd: &Etcd| etcd.urls().join(",").replace("http://", "");
    let (from, to) = (plain(from), to.urls().remove(0).replace("http://", ""));
    let words = ["--endpoints", &from, "make-mirror", "--prefix", namespace.prefix, &to];
    let words = ["ETCDCTL_API=3", "etcdctl"].into_iter().chain(words).collect::<Vec<_>>();
    Process::start("env", &words, &folder.join("mirror.log"))
}

async fn count(client: &Client, namespace: Namespace) -> Result<i64> {
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    Ok(client.range(request).await?.count)
}
