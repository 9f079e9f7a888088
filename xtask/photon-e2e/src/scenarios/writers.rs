//! Closed-loop FlareDB writers that create sequential keys and track which were acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::RdbClient;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::timeout};

use super::print_note;
use crate::{cloud::Cloud, wait::wait_for};

pub(super) const NAMESPACE: &str = "writers";
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);

/// A set of running writers.
pub(super) struct Writers {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<()>>,
}

struct Shared {
    started: Instant,
    stop: AtomicBool,
    count: AtomicU64,
    /// When the latest acknowledged write was sent.
    sent_us: AtomicU64,
    /// The largest revision that was acknowledged.
    revision: AtomicU64,
    acknowledged: Mutex<BTreeMap<String, u64>>,
}

impl Writers {
    /// Creates the namespace and starts `writers` writers, each with its own client.
    pub(super) async fn start(cloud: &Cloud, writers: u64, seed: u64) -> Result<Self> {
        cloud.create_namespace(NAMESPACE).await?;
        let shared = Arc::new(Shared {
            started: Instant::now(),
            stop: AtomicBool::new(false),
            count: AtomicU64::new(0),
            sent_us: AtomicU64::new(0),
            revision: AtomicU64::new(0),
            acknowledged: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let client = cloud.rdb().await?;
            let shared = Arc::clone(&shared);
            tasks.spawn(async move { shared.write(&client, &format!("{seed:x}/{writer}")).await });
        }
        Ok(Self { shared, tasks })
    }

    /// How many writes were acknowledged so far.
    pub(super) fn acknowledged(&self) -> u64 {
        self.shared.count.load(Ordering::SeqCst)
    }

    /// Waits until `writes` more writes are acknowledged.
    pub(super) async fn wait_for_writes(&self, writes: u64) -> Result<()> {
        let target = self.acknowledged() + writes;
        let is_reached = async || (self.acknowledged() >= target).then_some(());
        wait_for("more acknowledged writes", PROGRESS_TIMEOUT, is_reached).await
    }

    /// Returns the time until a write that is sent after this call is acknowledged.
    pub(super) async fn time_to_next_write(&self) -> Result<Duration> {
        let since_us = self.shared.now_us();
        let has_new_write = async || (self.shared.sent_us.load(Ordering::SeqCst) > since_us).then_some(());
        wait_for("an acknowledged write", PROGRESS_TIMEOUT, has_new_write).await?;
        Ok(Duration::from_micros(self.shared.now_us() - since_us))
    }

    /// Stops the writers. Checks that each acknowledged key is at its acknowledged revision and has exactly
    /// one event in the history.
    pub(super) async fn stop_and_verify(mut self, cloud: &Cloud) -> Result<()> {
        self.shared.stop.store(true, Ordering::SeqCst);
        while let Some(result) = self.tasks.join_next().await {
            result??;
        }
        let acknowledged = std::mem::take(&mut *self.shared.acknowledged.lock());
        read_back(cloud, &acknowledged).await
    }
}

impl Shared {
    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    async fn write(&self, client: &RdbClient, prefix: &str) -> Result<()> {
        let mut number = 0_u64;
        while !self.stop.load(Ordering::SeqCst) {
            number += 1;
            let key = format!("{prefix}/{number}");
            let sent_us = self.now_us();
            let last_revision = self.revision.load(Ordering::SeqCst);
            match client.create(NAMESPACE, key.as_str(), key.as_str()).await {
                Ok(revision) => {
                    ensure!(
                        revision > last_revision,
                        "{key} got revision {revision}, after {last_revision} was acknowledged"
                    );
                    self.record_ack(key, revision, sent_us);
                }
                Err(error) if error.is_definite() => {
                    return Err(error).with_context(|| format!("the write of {key} was refused"));
                }
                Err(_unavailable_or_unknown) => {}
            }
        }
        Ok(())
    }

    fn record_ack(&self, key: String, revision: u64, sent_us: u64) {
        self.acknowledged.lock().insert(key, revision);
        self.revision.fetch_max(revision, Ordering::SeqCst);
        self.sent_us.fetch_max(sent_us, Ordering::SeqCst);
        self.count.fetch_add(1, Ordering::SeqCst);
    }
}

async fn read_back(cloud: &Cloud, acknowledged: &BTreeMap<String, u64>) -> Result<()> {
    let client = cloud.rdb().await?;
    let mut versions = BTreeMap::new();
    let mut records = client.scan_prefix(NAMESPACE, b"");
    while let Some(record) = records.next().await {
        let record = record?;
        ensure!(record.key == record.value, "a value belongs to another key: {record:?}");
        versions.insert(String::from_utf8(record.key.to_vec())?, record.version);
    }
    for (key, revision) in acknowledged {
        let version =
            versions.get(key).with_context(|| format!("the acknowledged write of {key} is lost"))?;
        ensure!(version == revision, "{key} was acknowledged at {revision} but is at {version}");
    }
    print_note(&format!("{} writes were acknowledged, {} exist", acknowledged.len(), versions.len()));
    let writes = history(&client, versions.values().max().copied().unwrap_or(0)).await?;
    ensure!(writes == versions, "the history differs from the database");
    Ok(())
}

/// Replays the history up to `until`, and returns each key's revision. Fails if a key was written twice.
async fn history(client: &RdbClient, until: u64) -> Result<BTreeMap<String, u64>> {
    let mut writes = BTreeMap::new();
    let mut revisions = client.watch(NAMESPACE, b"", 1).await?;
    let mut last_revision = 0;
    while last_revision < until {
        let next = timeout(WATCH_TIMEOUT, revisions.next()).await.context("the watch timed out")?;
        let revision = next.context("the watch ended")??;
        last_revision = revision.revision;
        for event in revision.events {
            let key = String::from_utf8(event.key.to_vec())?;
            let earlier = writes.insert(key.clone(), last_revision);
            ensure!(earlier.is_none(), "{key} was written twice, at {earlier:?} and at {last_revision}");
        }
    }
    Ok(writes)
}
