//! Large data sets on one node. The memory for scans and the time for restarts must not grow with the data.
//! The long versions are best run on a release build.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::RdbClient;
use futures::StreamExt as _;
use tokio::task::JoinSet;

use super::{Run, print_note};
use crate::{
    budget,
    bulk_load::{BulkLoad, commit, key, put, value},
    cloud::{Cloud, Layout},
    process,
    wait::wait_for,
};

const NAMESPACE: &str = "scale";
const VALUE_BYTES: usize = 64;
/// Warm-up writes, so that the writer's memory use is not attributed to the scan.
const WRITES_BEFORE: u64 = 500;
/// The distance between consecutively written keys. It is prime, so that the writes cover the whole scanned
/// range.
const STRIDE: u64 = 7_919;
const SCAN_GROWTH_BYTES_MAX: u64 = 64 << 20;
const LARGE_VALUE_BYTES: usize = 4 << 10;
const LARGE_BATCH: u64 = 64;
const RESIDENT_BYTES_MAX: u64 = 2 << 30;
const RESTART_TIME_MAX: Duration = Duration::from_secs(10);

/// The short version, with 100,000 keys.
pub(super) async fn scan_under_writes_is_consistent_and_memory_bounded(run: Run) -> Result<()> {
    scan_under_writes(run, 100_000).await
}

pub(super) async fn scan_of_two_million_keys_is_consistent_and_memory_bounded(run: Run) -> Result<()> {
    scan_under_writes(run, 2_000_000).await
}

/// The short version, with 64 MiB of values.
pub(super) async fn killed_node_recovers_within_ten_seconds(run: Run) -> Result<()> {
    fill_kill_and_open(run, 16 << 10).await
}

pub(super) async fn node_with_10_gib_fits_2_gib_of_memory_and_recovers_in_ten_seconds(
    run: Run,
) -> Result<()> {
    fill_kill_and_open(run, 2_560 << 10).await
}

/// The keys have not been read before, so the measured growth includes the caches that the scan fills.
async fn scan_under_writes(run: Run, keys: u64) -> Result<()> {
    let (cloud, client) = start_with_data(&run, 0..keys, VALUE_BYTES, 1000).await?;
    let writer = Writer::start(client.clone(), keys);
    writer.wait_for_writes(WRITES_BEFORE).await?;
    let node = cloud.processes().next().context("there is no node")?;
    let before = process::resident_bytes(node.pid())?;
    process::reset_resident_bytes_max(node)?;
    let started = Instant::now();
    let first = writer.count();
    let versions = scan(&client).await?;
    let elapsed = started.elapsed();
    let concurrent_writes = writer.count() - first;
    let peak = process::resident_bytes_max(node)?;
    let write_log = writer.stop().await?;
    print_note(&format!(
        "{} records in {:.1} s during {concurrent_writes} writes; {} MiB resident before (VmRSS), at most {} MiB meanwhile (VmHWM)",
        versions.len(),
        elapsed.as_secs_f64(),
        before >> 20,
        peak >> 20
    ));
    ensure!(u64::try_from(versions.len())? == keys, "{} records were found of {keys}", versions.len());
    ensure!(concurrent_writes > 0, "nothing was written during the scan");
    check_snapshot_consistency(&versions, &write_log)?;
    let growth = peak.saturating_sub(before);
    ensure!(growth <= SCAN_GROWTH_BYTES_MAX, "the node grew by {} MiB", growth >> 20);
    Ok(())
}

/// Checks that the scan is a snapshot: it must include every write up to the newest version that it returned.
fn check_snapshot_consistency(versions: &[u64], write_log: &[(u64, u64)]) -> Result<()> {
    let newest = versions.iter().max().copied().unwrap_or_default();
    for &(number, revision) in write_log.iter().filter(|(_, revision)| *revision <= newest) {
        let actual = versions.get(usize::try_from(number)?).copied().unwrap_or_default();
        ensure!(
            actual >= revision,
            "the scan includes revision {newest}, but key {number} has version {actual}, not {revision}"
        );
    }
    Ok(())
}

/// Scans all records, checks that no key is missing, and returns their versions.
async fn scan(client: &RdbClient) -> Result<Vec<u64>> {
    let mut versions = Vec::new();
    let mut records = client.scan_prefix(NAMESPACE, b"");
    while let Some(record) = records.next().await {
        let record = record?;
        let expected = key(u64::try_from(versions.len())?);
        ensure!(record.key == expected.as_bytes(), "{:?} was found instead of {expected}", record.key);
        versions.push(record.version);
    }
    Ok(versions)
}

async fn fill_kill_and_open(run: Run, records: u64) -> Result<()> {
    let started = Instant::now();
    let (mut cloud, client) = start_with_data(&run, 0..records, LARGE_VALUE_BYTES, LARGE_BATCH).await?;
    let mib = (records * u64::try_from(LARGE_VALUE_BYTES)?) >> 20;
    print_note(&format!(
        "{mib} MiB were written in {} s; {}",
        started.elapsed().as_secs(),
        check_memory(&cloud)?
    ));
    cloud.kill_9(0)?;
    let started = Instant::now();
    cloud.restart(0).await?;
    verify_sample(&client, records).await?;
    let elapsed = started.elapsed();
    print_note(&format!(
        "after kill -9, sampled records were served {:.1} s after the start; {}",
        elapsed.as_secs_f64(),
        check_memory(&cloud)?
    ));
    budget::time("serving after a kill", elapsed, RESTART_TIME_MAX)?;
    Ok(())
}

/// Checks the node's peak memory against the limit, and returns a summary.
fn check_memory(cloud: &Cloud) -> Result<String> {
    let node = cloud.processes().next().context("there is no node")?;
    let current = process::resident_bytes(node.pid())?;
    let peak = process::resident_bytes_max(node)?;
    let summary = format!("{} MiB resident (VmRSS), at most {} MiB (VmHWM)", current >> 20, peak >> 20);
    ensure!(peak <= RESIDENT_BYTES_MAX, "{summary}");
    Ok(summary)
}

async fn verify_sample(client: &RdbClient, records: u64) -> Result<()> {
    for number in (0..records).step_by(usize::try_from(records / 16)?) {
        let read = client.get(NAMESPACE, key(number)).await?;
        let actual = read.record.with_context(|| format!("record {number} is lost"))?;
        ensure!(actual.value == value(number, LARGE_VALUE_BYTES), "record {number} has the wrong value");
    }
    Ok(())
}

async fn start_with_data(
    run: &Run,
    numbers: Range<u64>,
    value_bytes: usize,
    batch: u64,
) -> Result<(Cloud, RdbClient)> {
    let layout = Layout { nodes: 1, dns: false, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let client = cloud.rdb().await?;
    BulkLoad { namespace: NAMESPACE, numbers, value_bytes, batch }.write(&client).await?;
    Ok((cloud, client))
}

/// A background client that keeps overwriting the keys.
struct Writer {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    /// Returns the key number and revision of each write.
    task: JoinSet<Result<Vec<(u64, u64)>>>,
}

impl Writer {
    fn start(client: RdbClient, keys: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        let stop_flag = Arc::clone(&stop);
        let counter = Arc::clone(&count);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut write_log = Vec::new();
            while !stop_flag.load(Ordering::SeqCst) {
                let number = counter.load(Ordering::SeqCst) * STRIDE % keys;
                let writes = vec![put(key(number), value(number, VALUE_BYTES))];
                write_log.push((number, commit(&client, NAMESPACE, writes).await?.revision));
                counter.fetch_add(1, Ordering::SeqCst);
            }
            Ok(write_log)
        });
        Self { stop, count, task }
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    async fn wait_for_writes(&self, writes: u64) -> Result<()> {
        let is_reached = async || (self.count() >= writes).then_some(());
        wait_for("the writer", Duration::from_secs(60), is_reached).await
    }

    async fn stop(mut self) -> Result<Vec<(u64, u64)>> {
        self.stop.store(true, Ordering::SeqCst);
        self.task.join_next().await.context("the writer task is missing")??
    }
}
