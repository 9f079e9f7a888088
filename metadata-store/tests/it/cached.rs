//! Tests of the list-watch cache on the embedded backend, including crashes and compaction.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use metadata_store::{
    Cache, CacheLimits, Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch, Write,
    conformance::Harness as _,
};

use crate::harness::EmbeddedHarness;

const TIMEOUT: Duration = Duration::from_secs(20);
const PREFIX: &str = "/suite/cached/";

/// Reconnects for every call, so that it survives crashes like a cluster client. The flag simulates an
/// outage.
#[derive(Clone)]
struct ReconnectingStore(Arc<EmbeddedHarness>, Arc<Mutex<bool>>);

impl ReconnectingStore {
    async fn store(&self) -> Result<Arc<dyn MetadataStore>, StoreError> {
        if *self.1.lock().unwrap() {
            return Err(StoreError::unavailable("simulated outage"));
        }
        self.0.connect().await.map_err(StoreError::unavailable)
    }

    fn set_unavailable(&self, is_unavailable: bool) {
        *self.1.lock().unwrap() = is_unavailable;
    }
}

#[async_trait]
impl MetadataStore for ReconnectingStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.store().await?.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.store().await?.page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        self.store().await?.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.store().await?.watch(prefix, from).await
    }
}

async fn start_store() -> ReconnectingStore {
    ReconnectingStore(Arc::new(EmbeddedHarness::start().await), Arc::default())
}

fn cache(store: &ReconnectingStore, limits: CacheLimits) -> Cache {
    Cache::start(Arc::new(store.clone()), PREFIX, limits)
}

async fn write(store: &EmbeddedHarness, names: &[&str], value: &'static str) -> Version {
    let put = |name: &&str| Write::Put {
        key: format!("{PREFIX}{name}"),
        value: Bytes::from_static(value.as_bytes()),
    };
    let commit = Commit { writes: names.iter().map(put).collect(), ..Commit::default() };
    store.connect().await.unwrap().commit(commit).await.unwrap()
}

fn names(cache: &Cache) -> Vec<String> {
    cache.snapshot().under(PREFIX).map(|record| record.key.replace(PREFIX, "")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_lists_then_follows_changes() {
    let store = start_store().await;
    write(&store.0, &["a", "b"], "1").await;
    let cache = cache(&store, CacheLimits::default());
    assert!(cache.wait_for(Version::ABSENT, TIMEOUT).await, "the first list");
    assert_eq!(names(&cache), ["a", "b"]);
    let version = write(&store.0, &["c"], "1").await;
    assert!(cache.wait_for(version, TIMEOUT).await);
    assert_eq!(names(&cache), ["a", "b", "c"]);
    let deleted = store.compare_and_delete(&format!("{PREFIX}c"), version).await.unwrap();
    assert!(cache.wait_for(deleted, TIMEOUT).await);
    assert_eq!(names(&cache), ["a", "b"]);
    let staleness = cache.staleness();
    assert!(staleness.fresh_at.is_some() && staleness.problem.is_none(), "{staleness:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_never_sees_half_a_revision() {
    let store = start_store().await;
    let names = ["a", "b", "c", "d"];
    let cache = Arc::new(cache(&store, CacheLimits::default()));
    let reader_cache = Arc::clone(&cache);
    let reader = tokio::task::spawn_blocking(move || {
        while reader_cache.snapshot().get(&format!("{PREFIX}end")).is_none() {
            let snapshot = reader_cache.snapshot();
            let mut records = snapshot.under(PREFIX).filter(|record| !record.key.ends_with("end"));
            let first = records.next().map(|record| record.version);
            assert!(records.all(|record| Some(record.version) == first), "{snapshot:?}");
        }
    });
    for _ in 0..200 {
        write(&store.0, &names, "1").await;
    }
    write(&store.0, &["end"], "1").await;
    tokio::time::timeout(TIMEOUT, reader).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_reports_outage_and_resumes_after_crash() {
    let store = start_store().await;
    let first = write(&store.0, &["a"], "1").await;
    let cache = cache(&store, CacheLimits::default());
    assert!(cache.wait_for(first, TIMEOUT).await);
    store.set_unavailable(true);
    store.0.crash().await.unwrap();
    let missed = write(&store.0, &["b"], "1").await;
    while cache.staleness().problem.is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(names(&cache), ["a"], "the last snapshot is still served");
    store.set_unavailable(false);
    assert!(cache.wait_for(missed, TIMEOUT).await);
    assert_eq!(names(&cache), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_relists_after_compaction() {
    let store = start_store().await;
    let first = write(&store.0, &["a", "gone"], "1").await;
    let cache = cache(&store, CacheLimits::default());
    assert!(cache.wait_for(first, TIMEOUT).await);
    store.set_unavailable(true);
    store.0.crash().await.unwrap();
    let connection = store.0.connect().await.unwrap();
    connection.compare_and_delete(&format!("{PREFIX}gone"), first).await.unwrap();
    let missed = write(&store.0, &["b"], "1").await;
    store.0.compact(missed).await.unwrap();
    store.set_unavailable(false);
    assert!(cache.wait_for(missed, TIMEOUT).await);
    assert_eq!(names(&cache), ["a", "b"], "the relist drops deleted records");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_cache_keeps_snapshot_and_reports_limit() {
    let store = start_store().await;
    let first = write(&store.0, &["a", "b"], "1").await;
    let cache = cache(&store, CacheLimits { records_max: 2, ..CacheLimits::default() });
    assert!(cache.wait_for(first, TIMEOUT).await);
    let overflow_version = write(&store.0, &["c"], "1").await;
    let problem = loop {
        match cache.staleness().problem {
            Some(problem) => break problem,
            None => tokio::task::yield_now().await,
        }
    };
    assert!(problem.starts_with("3 records exceed") && cache.is_full(), "{problem}");
    assert_eq!(names(&cache), ["a", "b"]);
    store.compare_and_delete(&format!("{PREFIX}c"), overflow_version).await.unwrap();
    assert!(cache.wait_for(overflow_version.next(), TIMEOUT).await, "the records fit again");
    assert!(!cache.is_full());
}
