//! A simulated service that writes and watches its metadata. It is the only writer, so it can verify every
//! record.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_proto::limits::REVISION_GAP;
use metadata_store::{Conflict, Follow, MetadataStore, Namespace, Revision, StoreError, Update, Version};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::Clusters;
use crate::wait::wait_for;

/// The number of writers. Each has its own keys.
const WRITERS: u64 = 8;
const KEYS: u64 = 12;
/// The interval per writer, which gives about 400 writes per second in total.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Version and value of a record.
type VersionedValue = (Version, String);
type Records = BTreeMap<String, VersionedValue>;

/// The running writers and watcher.
pub(super) struct Service {
    shared: Arc<Shared>,
    writers: JoinSet<Result<Records>>,
    watcher: JoinSet<Result<usize>>,
}

/// The totals of a finished run.
pub(super) struct ServiceStats {
    pub(super) writes: u64,
    /// The number of full listings that the watcher needed.
    pub(super) lists: usize,
}

#[derive(Debug, Default)]
pub(super) struct WriteLatency {
    pub(super) p99: Duration,
    pub(super) longest: Duration,
}

struct Shared {
    store: Arc<dyn MetadataStore>,
    /// A separate handle for the watcher, so that it learns of a migration only through its watch.
    watch_store: Arc<dyn MetadataStore>,
    namespace: Namespace,
    stop: AtomicBool,
    writes: AtomicU64,
    /// The write latencies since they were last taken.
    latencies: Mutex<Vec<Duration>>,
    /// The store's contents, set once all writers have stopped.
    final_records: Mutex<Option<Records>>,
}

impl Service {
    pub(super) async fn start(clusters: &Clusters, namespace: Namespace, seed: u64) -> Result<Service> {
        let store = clusters.store(namespace).await?;
        let watch_store = clusters.store(namespace).await?;
        let stop = AtomicBool::new(false);
        let writes = AtomicU64::new(0);
        let latencies = Mutex::default();
        let final_records = Mutex::default();
        let shared =
            Arc::new(Shared { store, watch_store, namespace, stop, writes, latencies, final_records });
        let mut writers = JoinSet::new();
        let mut watcher = JoinSet::new();
        for writer in 0..WRITERS {
            let shared = Arc::clone(&shared);
            let rng = StdRng::seed_from_u64(seed ^ writer);
            writers.spawn(async move { shared.write(writer, rng).await });
        }
        let follow = Arc::clone(&shared);
        watcher.spawn(async move { follow.follow().await });
        Ok(Service { shared, writers, watcher })
    }

    /// Waits until `writes` more writes are acknowledged. Fails if any write does.
    pub(super) async fn wait_for_writes(&mut self, writes: u64) -> Result<()> {
        let target = self.shared.writes.load(Ordering::SeqCst) + writes;
        let shared = &self.shared;
        let writers = &mut self.writers;
        let progress = wait_for("more acknowledged writes", PROGRESS_TIMEOUT, async || {
            if let Some(result) = writers.try_join_next() {
                return Some(result.map_err(anyhow::Error::from).flatten().map(drop));
            }
            (shared.writes.load(Ordering::SeqCst) >= target).then_some(Ok(()))
        });
        progress.await?
    }

    /// Summarizes the write latencies since the previous call.
    pub(super) fn take_latency(&self) -> WriteLatency {
        let mut latencies = std::mem::take(&mut *self.shared.latencies.lock());
        latencies.sort();
        let percentile =
            |percent: usize| latencies.get(latencies.len().saturating_sub(1) * percent / 100).copied();
        WriteLatency { p99: percentile(99).unwrap_or_default(), longest: percentile(100).unwrap_or_default() }
    }

    /// Stops the writers. Checks that no record was lost or resurrected, and that the watcher has seen the
    /// final state.
    pub(super) async fn finish(mut self) -> Result<ServiceStats> {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut expected = Records::new();
        while let Some(result) = self.writers.join_next().await {
            expected.extend(result??);
        }
        let stored_records = self.shared.scan().await?;
        let writer_records = || stored_records.iter().filter(|(key, _)| key.contains("/own/"));
        let revived: Vec<_> = writer_records().filter(|(key, _)| !expected.contains_key(*key)).collect();
        ensure!(revived.is_empty(), "deleted records have reappeared: {revived:?}");
        let is_lost = |(key, expected_record): &(&String, &VersionedValue)| {
            !stored_records.get(*key).is_some_and(|actual| is_same_record(expected_record, actual))
        };
        let lost: Vec<_> = expected
            .iter()
            .filter(is_lost)
            .map(|(key, expected_record)| (key, expected_record, stored_records.get(key)))
            .collect();
        ensure!(lost.is_empty(), "acknowledged writes were lost: {lost:?}");
        *self.shared.final_records.lock() = Some(stored_records);
        let result = timeout(CATCH_UP_TIMEOUT, self.watcher.join_next()).await;
        let lists = result.context("the watcher did not catch up")?;
        let writes = self.shared.writes.load(Ordering::SeqCst);
        Ok(ServiceStats { writes, lists: lists.context("the watcher task is missing")??? })
    }
}

impl Shared {
    /// Creates, updates and deletes one writer's keys with version checks. Returns their final state.
    async fn write(&self, writer: u64, mut rng: StdRng) -> Result<Records> {
        let mut records = Records::new();
        let mut ticker = interval(WRITE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::SeqCst) {
            ticker.tick().await;
            let key = format!("{}own/{writer}/{}", self.namespace.prefix, rng.random_range(0..KEYS));
            let value = format!("{{\"written\":{}}}", rng.random::<u32>());
            let known_version = records.get(&key).map_or(Version::ABSENT, |(version, _)| *version);
            let is_delete = known_version > Version::ABSENT && rng.random_ratio(1, 4);
            let start = Instant::now();
            let result = match is_delete {
                true => self.store.compare_and_delete(&key, known_version).await,
                false => self.store.compare_and_set(&key, known_version, value.clone().into()).await,
            };
            let version = match result {
                Err(StoreError::Conflict(conflict)) => {
                    records.insert(key.clone(), resolve_rollback_conflict(&records, &key, conflict)?);
                    continue;
                }
                result => result.with_context(|| format!("{key} at {known_version}"))?,
            };
            ensure!(version > Version::ABSENT, "a write without a version");
            self.record_write(start.elapsed());
            if is_delete {
                records.remove(&key);
            } else {
                records.insert(key, (version, value));
            }
        }
        Ok(records)
    }

    fn record_write(&self, latency: Duration) {
        self.writes.fetch_add(1, Ordering::SeqCst);
        self.latencies.lock().push(latency);
    }

    async fn scan(&self) -> Result<Records> {
        let mut records = Records::new();
        let mut stream = self.store.stream_under(self.namespace.prefix);
        while let Some(record) = stream.try_next().await? {
            records.insert(record.key, (record.version, String::from_utf8(record.value.to_vec())?));
        }
        Ok(records)
    }

    /// Mirrors the records through a watch, checking that no change is skipped, until the mirror reaches the
    /// final state. Returns the number of full listings.
    async fn follow(&self) -> Result<usize> {
        let mut follow = Follow::new(Arc::clone(&self.watch_store), self.namespace.prefix);
        let mut records = Records::new();
        let mut listing = Records::new();
        let mut lists = 0;
        loop {
            match follow.next().await {
                Update::Page(page) => {
                    for record in page.records {
                        let value = String::from_utf8(record.value.to_vec())?;
                        listing.insert(record.key, (record.version, value));
                    }
                    if page.next.is_none() {
                        records = std::mem::take(&mut listing);
                        lists += 1;
                    }
                }
                Update::Revision(revision) => apply_revision(&mut records, revision)?,
                Update::Lost(_) => listing.clear(),
            }
            if self.final_records.lock().as_ref() == Some(&records) {
                return Ok(lists);
            }
        }
    }
}

/// Applies a revision, checking that each event follows the last known version of its key.
fn apply_revision(records: &mut Records, revision: Revision) -> Result<()> {
    for event in revision.events {
        let known_version = records.get(&event.key).map_or(Version::ABSENT, |known_version| known_version.0);
        ensure!(
            known_version == event.previous,
            "{}: the last known version is {known_version}, but got {event:?}",
            event.key
        );
        match event.value {
            Some(value) => {
                records.insert(event.key, (revision.version, String::from_utf8(value.to_vec())?));
            }
            None => drop(records.remove(&event.key)),
        }
    }
    Ok(())
}

/// Resolves a conflict caused by a rollback, which keeps a record's value but gives it a ChainFire version.
/// Each key has one writer, so any other conflict means a lost write.
fn resolve_rollback_conflict(records: &Records, key: &str, conflict: Conflict) -> Result<VersionedValue> {
    let record = conflict.found.into_iter().next().and_then(|record| record.actual);
    let record = record.with_context(|| format!("{key} is gone"))?;
    let actual = (record.version, String::from_utf8(record.value.to_vec())?);
    let expected = records.get(key).with_context(|| format!("{key} has reappeared"))?;
    ensure!(
        expected.0 != actual.0 && is_same_record(expected, &actual),
        "{key} was {expected:?}, and is {actual:?}"
    );
    Ok(actual)
}

/// Whether `actual` is the record that was written. A rollback replaces FlareDB versions with ChainFire
/// versions.
fn is_same_record(expected: &VersionedValue, actual: &VersionedValue) -> bool {
    let was_rolled_back = expected.0.0 >= REVISION_GAP && actual.0.0 < REVISION_GAP;
    expected.1 == actual.1 && (expected.0 == actual.0 || was_rolled_back)
}
