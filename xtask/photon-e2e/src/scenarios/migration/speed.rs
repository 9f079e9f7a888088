//! Measures migration speed, and compares it with the existing alternative, `etcdctl make-mirror`.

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
    Clusters,
    crash_point::MigratorAction,
    fill,
    kills::{run_until_crash, verify_copy},
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::{
    etcd::Etcd,
    process::Process,
    scenarios::{Run, print_note},
    wait::Timeout,
};

const RECORDS: usize = 100_000;
const VALUE_BYTES: usize = 512;
const WRITES: u64 = 2_000;
/// `make-mirror` is slow, because it writes one record at a time.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of records in the deletion test, and how many are deleted while copying is stopped.
const DELETION_TEST_RECORDS: usize = 500;
const DELETED: usize = 10;

/// Migrates under write load. This is a measurement, so it is not in the gate.
pub(in super::super) async fn hundred_thousand_records_migrate_versus_make_mirror(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 3).await?;
    let namespace = SERVICES[0];
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, VALUE_BYTES).await?;
    let mut service = Service::start(&clusters, namespace, run.seed).await?;
    service.wait_for_writes(WRITES).await?;
    let baseline = service.take_latency();
    let migration = clusters.migration(namespace).await?;
    let started = Instant::now();
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    let elapsed = started.elapsed();
    let latency = service.take_latency();
    service.wait_for_writes(WRITES).await?;
    service.finish().await?;
    print_note(&format!(
        "{RECORDS} records of {VALUE_BYTES} bytes were copied, compared and served by FlareDB after {:.1} s; a write waited \
         {} ms at p99, {} ms before, and the longest {} ms",
        elapsed.as_secs_f64(),
        latency.p99.as_millis(),
        baseline.p99.as_millis(),
        latency.longest.as_millis()
    ));
    let mirror_dir = run.dir.join("mirror");
    std::fs::create_dir(&mirror_dir)?;
    let etcd = Etcd::start(&mirror_dir, 3, None).await?;
    // The migrator keeps ChainFire in sync, so `make-mirror` copies the same data.
    measure_mirror(&run.dir, &clusters.chainfire, &etcd, namespace).await?;
    compare_missed_deletions(&run.dir, &clusters, &etcd, SERVICES[1]).await
}

/// Reports how far `etcdctl make-mirror` gets within the timeout, copying to an etcd cluster of the same
/// size.
async fn measure_mirror(dir: &Path, chainfire: &Etcd, etcd: &Etcd, namespace: Namespace) -> Result<()> {
    let total = count(&chainfire.client().await?, namespace).await?;
    let target = etcd.client().await?;
    let started = Instant::now();
    let mut process = start_mirror(dir, chainfire, etcd, namespace)?;
    let mut copied = 0;
    while copied < total && started.elapsed() < MIRROR_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        copied = count(&target, namespace).await?;
    }
    let seconds = started.elapsed().as_secs_f64();
    process.kill_9()?;
    print_note(&format!("etcdctl make-mirror had copied {copied} of {total} records after {seconds:.1} s"));
    Ok(())
}

/// Deletes records while `make-mirror` is stopped, and again while the migrator is, then resumes each.
/// Reports how many deleted records survive in the target. The migrator must leave none.
async fn compare_missed_deletions(
    dir: &Path,
    clusters: &Clusters,
    etcd: &Etcd,
    namespace: Namespace,
) -> Result<()> {
    let source = clusters.chainfire.client().await?;
    let target = etcd.client().await?;
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, DELETION_TEST_RECORDS, VALUE_BYTES).await?;
    let mut process = start_mirror(dir, &clusters.chainfire, etcd, namespace)?;
    wait_until_mirrored(&source, &target, namespace, "z1").await?;
    process.kill_9()?;
    delete(&source, namespace, 0..DELETED).await?;
    process = start_mirror(dir, &clusters.chainfire, etcd, namespace)?;
    wait_until_mirrored(&source, &target, namespace, "z2").await?;
    process.kill_9()?;
    let stale_in_etcd = count(&target, namespace).await? - count(&source, namespace).await?;

    run_until_crash(clusters, MigratorAction::Run, namespace, (Step::Compare, Moment::After)).await?;
    delete(&source, namespace, DELETED..2 * DELETED).await?;
    let migration = clusters.migration(namespace).await?;
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    wait_for_phase(&migration, Phase::Moved, &mut migrator).await?;
    verify_copy(&migration).await?;
    let mut stale_in_flaredb = 0;
    for number in 0..2 * DELETED {
        stale_in_flaredb +=
            usize::from(store.get(&record_key(namespace, number), Version::ABSENT).await?.is_some());
    }
    ensure!(stale_in_flaredb == 0, "{stale_in_flaredb} deleted records are in FlareDB");
    print_note(&format!(
        "of {DELETED} records that were deleted while it was stopped, etcdctl make-mirror left {stale_in_etcd}, and the migrator none"
    ));
    Ok(())
}

fn record_key(namespace: Namespace, number: usize) -> String {
    format!("{}old/{number:06}", namespace.prefix)
}

async fn delete(source: &Client, namespace: Namespace, numbers: Range<usize>) -> Result<()> {
    for number in numbers {
        let key = record_key(namespace, number).into();
        source.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
    }
    Ok(())
}

/// Writes a sentinel key that sorts last, and waits until it is mirrored, which implies that all other keys
/// are.
async fn wait_until_mirrored(
    source: &Client,
    target: &Client,
    namespace: Namespace,
    name: &str,
) -> Result<()> {
    let key = Bytes::from(format!("{}{name}", namespace.prefix));
    source.put(PutRequest { key: key.clone(), value: "{}".into(), ..PutRequest::default() }).await?;
    let timeout = Timeout::new("the mirror", MIRROR_TIMEOUT);
    while target.range(RangeRequest { key: key.clone(), ..RangeRequest::default() }).await?.kvs.is_empty() {
        timeout.tick().await?;
    }
    Ok(())
}

fn start_mirror(dir: &Path, from: &Etcd, to: &Etcd, namespace: Namespace) -> Result<Process> {
    let addresses = |etcd: &Etcd| etcd.urls().join(",").replace("http://", "");
    let from = addresses(from);
    let to = to.urls().remove(0).replace("http://", "");
    let args = ["--endpoints", &from, "make-mirror", "--prefix", namespace.prefix, &to];
    let args = ["ETCDCTL_API=3", "etcdctl"].into_iter().chain(args).collect::<Vec<_>>();
    Process::start("env", &args, &dir.join("mirror.log"))
}

async fn count(client: &Client, namespace: Namespace) -> Result<i64> {
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    Ok(client.range(request).await?.count)
}
