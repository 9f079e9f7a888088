//! Concurrent puts, deletes, version deletes, reads and listings of the same keys, checked against a model.
//!
//! Each round runs several operations at once. Their results and the state afterwards must match some order
//! of those operations in the model. A store with seeded delays spreads the reads of each operation over the
//! commits of the others.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use metadata_store::{Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;

use super::*;
use crate::metadata::ServiceStore;

const ROUNDS: usize = 40;
const CLIENTS: usize = 4;
const OPERATIONS_PER_CLIENT: usize = 3;

/// Delays reads, both before and after they take effect.
struct SlowStore {
    store: ServiceStore,
    random: Mutex<StdRng>,
}

impl SlowStore {
    async fn pause(&self) {
        let delay_ms = [0, 0, 0, 0, 0, 1, 3, 12][self.random.lock().random_range(0..8)];
        if delay_ms > 0 {
            sleep(Duration::from_millis(delay_ms)).await;
        }
    }
}

#[async_trait]
impl MetadataStore for SlowStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        let result = self.store.get(key, at_least).await;
        self.pause().await;
        result
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        let result = self.store.page(scan, token).await;
        self.pause().await;
        result
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        self.store.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.store.watch(prefix, from).await
    }
}

/// An operation on the key, with its result.
#[derive(Debug, Clone)]
enum Operation {
    Write(Entry),
    DeleteVersion { version: VersionId, existed: bool },
    Read { version: Option<VersionId>, content: Option<u8> },
    List(Vec<Entry>),
}

impl Operation {
    /// Returns the key's versions after the operation, or `None` if its result is impossible for `versions`.
    fn apply(&self, versions: &[Entry]) -> Option<Vec<Entry>> {
        let find = |version: VersionId| versions.iter().find(|(id, _)| *id == version);
        let without = |version: VersionId| versions.iter().copied().filter(move |(id, _)| *id != version);
        match self {
            Self::Write(entry) => Some(std::iter::once(*entry).chain(without(entry.0)).collect()),
            Self::DeleteVersion { version, existed } => {
                (find(*version).is_some() == *existed).then(|| without(*version).collect())
            }
            Self::Read { version, content } => {
                let entry = version.map_or(versions.first(), find);
                (entry.and_then(|(_, content)| *content) == *content).then(|| versions.to_vec())
            }
            Self::List(listed) => (listed == versions).then(|| versions.to_vec()),
        }
    }
}

/// Whether some interleaving of the clients' operations leads from `versions` to `outcome`.
fn is_serializable(versions: &[Entry], clients: &mut [&[Operation]], outcome: &[Entry]) -> bool {
    if clients.iter().all(|operations| operations.is_empty()) {
        return versions == outcome;
    }
    (0..clients.len()).any(|index| {
        let operations = clients[index];
        let Some(next) = operations.first().and_then(|operation| operation.apply(versions)) else {
            return false;
        };
        clients[index] = &operations[1..];
        let is_possible = is_serializable(&next, clients, outcome);
        clients[index] = operations;
        is_possible
    })
}

/// Lists a key's versions. An object's content is its size.
async fn list(objects: &Objects, bucket: &Bucket, key: &str) -> Vec<Entry> {
    let query = VersionQuery { prefix: key.to_owned(), limit: 1_000, ..VersionQuery::default() };
    let versions = objects.list_versions(bucket, &query).await.unwrap().versions;
    let sequences: Vec<_> = versions.iter().map(|(_, summary, _)| summary.sequence).collect();
    assert!(sequences.is_sorted_by(|newer, older| newer > older), "{sequences:?}");
    versions.iter().map(|(_, summary, _)| (summary.version(), content(summary))).collect()
}

fn content(summary: &HeadSummary) -> Option<u8> {
    (!summary.is_marker).then(|| u8::try_from(summary.bytes).unwrap())
}

/// Runs random operations in sequence. Those on a version choose from the newest ones that the client knows.
async fn run_client(
    objects: &Objects,
    bucket: &Bucket,
    key: &str,
    mut known: Vec<Entry>,
    seed: u64,
) -> Vec<Operation> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut operations = Vec::new();
    for _ in 0..OPERATIONS_PER_CLIENT {
        let version =
            known.get(random.random_range(0..3)).or_else(|| known.last()).map(|(version, _)| *version);
        let operation = match (random.random_range(0..12), version) {
            (0..5, Some(version)) => {
                let deleted = objects.delete_version(bucket, key, version, false, &Condition::None).await;
                Operation::DeleteVersion { version, existed: deleted.unwrap().is_some() }
            }
            (5, _) => Operation::List(list(objects, bucket, key).await),
            (choice @ (6 | 7), _) => {
                let version = version.filter(|_| choice == 6);
                let head = objects.version(bucket, key, version).await;
                assert!(head.as_ref().err().is_none_or(ObjectError::is_not_found), "{head:?}");
                Operation::Read { version, content: head.ok().and_then(|head| content(&head.summary)) }
            }
            (choice, _) if choice % 2 == 0 => {
                let marker = objects.delete(bucket.clone(), key, &Condition::None).await.unwrap();
                Operation::Write((marker.unwrap(), None))
            }
            _ => {
                let size: u8 = random.random();
                let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![0; size.into()]))]);
                let received = objects.receive(body, None, Digests::new(None, None), None).await.unwrap();
                let summary =
                    objects.put(bucket.clone(), key, received, Details::default(), &Condition::None).await;
                Operation::Write((summary.unwrap().version(), Some(size)))
            }
        };
        if let Operation::Write(entry) = operation {
            known.insert(0, entry);
        }
        operations.push(operation);
    }
    operations
}

/// Runs one round on a key, and sometimes empties it, so that its first version is raced for too.
async fn run_round(objects: &Objects, bucket: &Bucket, key: &str, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let before = list(objects, bucket, key).await;
    let clients = (0..CLIENTS).map(|_| run_client(objects, bucket, key, before.clone(), random.random()));
    let histories = join_all(clients.collect::<Vec<_>>()).await;
    let after = list(objects, bucket, key).await;
    let mut clients: Vec<_> = histories.iter().map(Vec::as_slice).collect();
    let is_explained = is_serializable(&before, &mut clients, &after);
    assert!(is_explained, "seed {seed}: {before:?}\nbecame {after:?}\nafter {histories:#?}");
    let current = objects.head(bucket, key).await.ok().map(|head| head.summary.version());
    assert_eq!(
        current,
        after.first().filter(|(_, content)| content.is_some()).map(|(id, _)| *id),
        "seed {seed}"
    );
    if random.random_range(0..3) == 0 {
        empty(objects, bucket, key).await;
    }
}

/// Deletes all versions of a key at once, as `DeleteObjects` does.
async fn empty(objects: &Objects, bucket: &Bucket, key: &str) {
    let versions = list(objects, bucket, key).await;
    let deletes = versions
        .iter()
        .map(|(version, _)| objects.delete_version(bucket, key, *version, false, &Condition::None));
    for deleted in join_all(deletes.collect::<Vec<_>>()).await {
        assert!(deleted.unwrap().is_some(), "a version of {versions:?} was not found");
    }
    assert_eq!(list(objects, bucket, key).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_and_version_deletes_agree_with_the_model() {
    let first_seed =
        std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0_u64);
    for case in 0..photon_testkit::cases(1_u64, 10) {
        let mut random = StdRng::seed_from_u64(first_seed.wrapping_add(case));
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let store = SlowStore {
            store: cluster.store.clone(),
            random: Mutex::new(StdRng::seed_from_u64(random.random())),
        };
        let objects = Objects { store: ServiceStore::over(Arc::new(store)), ..cluster.objects() };
        objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
        let keys: Vec<_> = ('a'..='p').map(String::from).collect();
        for round in 0..ROUNDS {
            let versioning = if round % 8 < 6 { Versioning::Enabled } else { Versioning::Suspended };
            set_versioning(&objects, versioning).await;
            let bucket = bucket(&objects).await;
            join_all(
                keys.iter().map(|key| run_round(&objects, &bucket, key, random.random())).collect::<Vec<_>>(),
            )
            .await;
        }
        let bucket = bucket(&objects).await;
        join_all(keys.iter().map(|key| empty(&objects, &bucket, key))).await;
        assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage::default());
        for prefix in [keys::null_version(bucket.record.id, ""), keys::version_gap(bucket.record.id, "")] {
            assert_eq!(cluster.store.scan(&prefix, 0, None).await.unwrap().records, []);
        }
    }
}

/// Tools that empty a bucket delete each page before they request the next.
#[tokio::test(flavor = "multi_thread")]
async fn listing_resumes_at_a_version_that_has_become_current() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    put(&objects, "a", 0).await;
    set_versioning(&objects, Versioning::Enabled).await;
    for content in 1..5 {
        put(&objects, "a", content).await;
    }
    let bucket = bucket(&objects).await;
    let mut query = VersionQuery { limit: 2, ..VersionQuery::default() };
    loop {
        let page = objects.list_versions(&bucket, &query).await.unwrap();
        for (key, summary, _) in page.versions {
            objects.delete_version(&bucket, &key, summary.version(), false, &Condition::None).await.unwrap();
        }
        query.start_after = page.last;
        if query.start_after.is_none() {
            break;
        }
    }
    assert_eq!(list(&objects, &bucket, "a").await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_deletes_nothing_once_its_evidence_is_outdated() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    let evaluated = bucket(&objects).await;
    let oldest = try_put(&objects, "a", 1).await.unwrap();
    let current = try_put(&objects, "a", 2).await.unwrap();
    let tagged = Evidence { tags: Some(vec![("old".to_owned(), "yes".to_owned())]), kept_versions: 0 };
    for evidence in [&tagged, &Evidence { tags: None, kept_versions: 1 }] {
        objects.delete_expired_version(&evaluated, "a", &oldest, evidence).await.unwrap();
    }
    objects.expire_object(&evaluated, "a", &current, &tagged).await.unwrap_err();

    objects.configure(&evaluated, |record| record.lifecycle.push(Default::default())).await.unwrap();
    objects.expire_object(&evaluated, "a", &current, &Evidence::default()).await.unwrap_err();
    objects.delete_expired_version(&evaluated, "a", &oldest, &Evidence::default()).await.unwrap_err();
    assert_eq!(list(&objects, &evaluated, "a").await.len(), 2);

    put(&objects, "a", 3).await;
    let evidence = Evidence { tags: None, kept_versions: 1 };
    objects.delete_expired_version(&bucket(&objects).await, "a", &oldest, &evidence).await.unwrap();
    assert!(objects.find_version(&evaluated, "a", oldest.version()).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_does_not_share_an_object_that_replaced_its_source() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let bucket = bucket(&objects).await;
    let checked = try_put(&objects, "a", 1).await.unwrap();
    put(&objects, "a", 2).await;
    let copy =
        objects.share((&bucket, "a", &checked), &bucket, "b", &Details::default(), &Condition::None).await;
    assert_eq!(copy.unwrap(), None);
}
