//! Object tests, including a check of versioning against an in-memory model.

mod concurrency;
mod restore;
mod rollback;
mod safety;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{TryStreamExt as _, future::join_all, stream};
use metadata_store::{MetadataStore as _, Write};
use photon_projects::DEFAULT_PROJECT;
use proptest::prelude::*;

use super::{Condition, Evidence, ObjectError, Objects, RequestedObject, RequestedPart, VersionQuery};
use crate::{
    accounting::{
        quotas::Quota,
        usage::{Row, Usage},
    },
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        head::{Details, Head, HeadSummary, VersionId},
        keys,
        records::{BucketRecord, UploadRecord, Versioning},
    },
    rules::locks::{BucketLock, Lock, Mode, Period, Retention},
    storage::{
        blocks::Blocks,
        data::DataStore,
        digests::Digests,
        disks::{Disks, Peers},
        hashing::Hashing,
        placement::ErasureCode,
    },
    test_cluster::TestCluster,
};

const BUCKET: &str = "versions";
const KEYS: [&str; 5] = ["a", "a\0b", "a/1", "a/2", "b"];

/// A version's ID and content. Delete markers have no content.
type Entry = (VersionId, Option<u8>);

#[derive(Debug, Default)]
struct Model {
    versioning: Option<Versioning>,
    keys: BTreeMap<&'static str, Vec<Entry>>,
}

impl Model {
    /// Applies a write or delete with S3's versioning semantics.
    fn write(&mut self, key: &'static str, entry: Entry) {
        let entries = self.keys.entry(key).or_default();
        if entry.0 == VersionId::Null {
            entries.retain(|(id, _)| *id != VersionId::Null);
        }
        if self.versioning.is_some() || entry.1.is_some() {
            entries.insert(0, entry);
        }
    }

    fn all(&self) -> Vec<(String, Entry, bool)> {
        let versions_of_key = |(key, entries): (&&str, &Vec<Entry>)| {
            let key = (*key).to_owned();
            let listing = entries.iter().enumerate().map(|(index, entry)| (key.clone(), *entry, index == 0));
            listing.collect::<Vec<_>>()
        };
        self.keys.iter().flat_map(versions_of_key).collect()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put(usize, u8),
    Delete(usize),
    DeleteVersion(prop::sample::Index),
    Configure(Versioning),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (0..KEYS.len(), any::<u8>()).prop_map(|(key, content)| Step::Put(key, content)),
        3 => (0..KEYS.len()).prop_map(Step::Delete),
        4 => any::<prop::sample::Index>().prop_map(Step::DeleteVersion),
        1 => prop_oneof![Just(Versioning::Enabled), Just(Versioning::Suspended)].prop_map(Step::Configure),
    ]
}

async fn bucket(objects: &Objects) -> Bucket {
    objects.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap()
}

async fn set_versioning(objects: &Objects, versioning: Versioning) {
    let change = |record: &mut BucketRecord| record.versioning = Some(versioning);
    objects.configure(&bucket(objects).await, change).await.unwrap();
}

async fn put(objects: &Objects, key: &str, content: u8) -> VersionId {
    try_put(objects, key, content).await.unwrap().version()
}

async fn try_put(objects: &Objects, key: &str, content: u8) -> Result<HeadSummary, ObjectError> {
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![content]))]);
    let received = objects.receive(body, None, Digests::new(None, None), None).await.unwrap();
    objects.put(bucket(objects).await, key, received, Details::default(), &Condition::None).await
}

async fn apply_step(objects: &Objects, model: &mut Model, step: Step) {
    match step {
        Step::Put(key, content) => {
            let version = put(objects, KEYS[key], content).await;
            assert_eq!(version == VersionId::Null, model.versioning != Some(Versioning::Enabled));
            model.write(KEYS[key], (version, Some(content)));
        }
        Step::Delete(key) => {
            let marker = objects.delete(bucket(objects).await, KEYS[key], &Condition::None).await.unwrap();
            assert_eq!(marker.is_some(), model.versioning.is_some());
            model.write(KEYS[key], (marker.unwrap_or(VersionId::Null), None));
        }
        Step::DeleteVersion(choice) => {
            let all = model.all();
            let Some((key, (version, content), _)) = all.get(choice.index(all.len().max(1))) else { return };
            let deleted = objects
                .delete_version(&bucket(objects).await, key, *version, false, &Condition::None)
                .await
                .unwrap()
                .unwrap();
            assert_eq!(deleted.is_marker, content.is_none());
            let entries = model.keys.iter_mut().find(|(name, _)| *name == key).unwrap().1;
            entries.retain(|(id, _)| id != version);
        }
        Step::Configure(versioning) => {
            set_versioning(objects, versioning).await;
            model.versioning = Some(versioning);
        }
    }
}

async fn check(objects: &Objects, model: &Model, limit: usize) {
    let bucket = bucket(objects).await;
    for key in KEYS {
        let entries = model.keys.get(key).map(Vec::as_slice).unwrap_or_default();
        let actual = objects.head(&bucket, key).await;
        let expected = entries.first().and_then(|(_, content)| *content);
        assert_eq!(actual.ok().map(|head| head.inline[0]), expected, "{key:?}: {entries:?}");
        for (version, content) in entries {
            match objects.version(&bucket, key, Some(*version)).await {
                Ok(head) => assert_eq!(Some(head.inline[0]), *content),
                Err(error) => {
                    assert!(matches!(error, ObjectError::DeleteMarker) && content.is_none(), "{error}")
                }
            }
        }
    }
    let count = model.keys.values().flatten().filter(|(_, content)| content.is_some()).count();
    let count = i64::try_from(count).unwrap();
    assert_eq!(objects.usage(&bucket).await.unwrap(), (Usage { objects: count, bytes: count }, None));
    let mut listing = Vec::new();
    let mut query = VersionQuery { limit, ..VersionQuery::default() };
    loop {
        let page = objects.list_versions(&bucket, &query).await.unwrap();
        assert!(page.versions.len() <= limit);
        let versions = page
            .versions
            .iter()
            .map(|(key, summary, is_newest)| (key.clone(), summary.version(), summary.is_marker, *is_newest));
        listing.extend(versions);
        query.start_after = page.last;
        if query.start_after.is_none() {
            break;
        }
    }
    let expected = model
        .all()
        .into_iter()
        .map(|(key, (version, content), is_newest)| (key, version, content.is_none(), is_newest));
    assert_eq!(listing, expected.collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(4, 12), ..ProptestConfig::default() })]

    #[test]
    fn versioning_matches_model(steps in prop::collection::vec(step(), 1..50), limit in 1_usize..5) {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build().unwrap();
        runtime.block_on(async {
            let cluster = TestCluster::new(1, ErasureCode::Copies).await;
            let objects = cluster.objects();
            objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
            let mut model = Model::default();
            for step in steps {
                apply_step(&objects, &mut model, step).await;
                check(&objects, &model, limit).await;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_listing_returns_each_common_prefix_once() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    for key in ["a", "a/1", "a/1", "a/2", "b", "c/d/e", "c/d/f"] {
        put(&objects, key, 1).await;
    }
    objects.delete(bucket(&objects).await, "a/2", &Condition::None).await.unwrap();
    for limit in 1..7 {
        let delimiter = Some("/".to_owned());
        let mut listing = Vec::new();
        let mut query = VersionQuery { limit, delimiter, ..VersionQuery::default() };
        loop {
            let page = objects.list_versions(&bucket(&objects).await, &query).await.unwrap();
            listing.extend(page.prefixes);
            listing.extend(page.versions.into_iter().map(|(key, ..)| key));
            query.start_after = page.last;
            if query.start_after.is_none() {
                break;
            }
        }
        listing.sort_unstable();
        assert_eq!(listing, ["a", "a/", "b", "c/"], "{limit} at a time");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_each_create_a_version() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    let test_bucket = bucket(&objects).await;
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..40 {
        let objects = objects.clone();
        let test_bucket = test_bucket.clone();
        writes.spawn(async move {
            match number % 4 {
                0 => objects.delete(test_bucket, "a", &Condition::None).await.unwrap().unwrap(),
                _ => put(&objects, "a", number).await,
            }
        });
    }
    let mut written_ids = writes.join_all().await;
    let page = objects
        .list_versions(&test_bucket, &VersionQuery { limit: 100, ..VersionQuery::default() })
        .await
        .unwrap();
    let mut actual: Vec<_> = page.versions.iter().map(|(_, summary, _)| summary.version()).collect();
    assert!(actual.is_sorted_by(|newer, older| newer > older), "{actual:?}");
    written_ids.sort_unstable();
    actual.sort_unstable();
    assert_eq!(actual, written_ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_bucket_accepts_only_overwrites() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let test_bucket = bucket(&objects).await;
    let quota = Quota { bytes: None, objects: Some(2) };
    objects.set_quota(&test_bucket, Some(quota)).await.unwrap();
    for key in ["a", "b", "a"] {
        put(&objects, key, 1).await;
    }
    assert_eq!(objects.usage(&test_bucket).await.unwrap(), (Usage { objects: 2, bytes: 2 }, Some(quota)));
    let error = try_put(&objects, "c", 1).await.unwrap_err();
    let message =
        "quota exceeded in bucket versions: its quota is 2 objects, and it holds 2 bytes in 2 objects";
    assert_eq!(error.to_string(), message);
    assert_eq!(objects.admit(&test_bucket, "c", 1).await.unwrap_err().to_string(), message);
    objects.admit(&test_bucket, "a", 1).await.unwrap();
    objects.delete(test_bucket.clone(), "b", &Condition::None).await.unwrap();
    put(&objects, "c", 1).await;
    for key in ["a", "c"] {
        objects.delete(test_bucket.clone(), key, &Condition::None).await.unwrap();
    }
    objects.delete_bucket(test_bucket.clone()).await.unwrap();
    assert!(
        cluster.store.scan(&keys::usage(test_bucket.record.id), 0, None).await.unwrap().records.is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_data_is_kept_for_grace_period() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; 20_000]))]);
    let received = objects.receive(body, None, Digests::new(None, None), None).await.unwrap();
    let metadata = Details::default();
    let result = objects.put(bucket(&objects).await, "a", received, metadata, &Condition::Present).await;
    assert!(matches!(result, Err(ObjectError::NoObject)), "{result:?}");
    let garbage = cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records;
    let due: Vec<_> = garbage.iter().filter_map(|record| keys::due_unix_s(&record.key)).collect();
    let now = clock::unix_s();
    assert!(due.len() == 1 && (now + 500..now + 1_000).contains(&due[0]), "{due:?}, now {now}");
}

/// A bucket accumulates this many rows after many disks have joined and left.
#[tokio::test(flavor = "multi_thread")]
async fn bucket_deletion_removes_all_usage_rows() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let test_bucket = bucket(&objects).await;
    let row = metadata_store::encode(&Row::NEW).unwrap();
    for process in 0..3 {
        let key = |number| keys::usage_row(test_bucket.record.id, &format!("{process}-{number}"));
        let writes = (0..700).map(|number| Write::Put { key: key(number), value: row.clone() }).collect();
        cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    }
    objects.delete_bucket(test_bucket.clone()).await.unwrap();
    assert_eq!(cluster.store.scan(&keys::usage(test_bucket.record.id), 0, None).await.unwrap().records, []);
}

/// Simulates a process whose cached bucket is stale.
#[tokio::test(flavor = "multi_thread")]
async fn put_applies_latest_lock_and_encryption_settings() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, true).await.unwrap();
    let stale = bucket(&objects).await;
    let retention = Some(Retention { mode: Mode::Compliance, period: Period::Days(1) });
    let change = |record: &mut BucketRecord| {
        record.lock = Some(BucketLock { retention });
        record.encrypts = true;
    };
    objects.configure(&stale, change).await.unwrap();
    for bytes in [10, 20_000] {
        let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; bytes]))]);
        let received = objects.receive(body, None, Digests::new(None, None), None).await.unwrap();
        objects.put(stale.clone(), "a", received, Details::default(), &Condition::None).await.unwrap();
        let head = objects.head(&stale, "a").await.unwrap();
        assert!(head.details.lock.is_some_and(|lock| lock.is_retained(clock::unix_ms())), "{head:?}");
        let key = objects.decryption_key(&head, None).unwrap();
        assert!(key.is_some(), "{head:?}");
        let chunks: Vec<_> = objects.read(&head, 0..head.summary.bytes, key).try_collect().await.unwrap();
        assert_eq!(chunks.concat(), vec![7; bytes]);
    }
    let id = objects.begin_upload(&stale, new_upload("b")).await.unwrap();
    let upload = objects.upload(&stale, "b", &id.to_string()).await.unwrap();
    assert!(upload.record.sealed.is_some());
}

fn new_upload(key: &str) -> UploadRecord {
    UploadRecord {
        charged_bytes: 0,
        key: key.to_owned(),
        headers: Vec::new(),
        checksum: String::new(),
        is_composite: false,
        created_unix_ms: 0,
        lock: None,
        sealed: None,
        acl: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn completion_reads_parts_across_pages() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let test_bucket = bucket(&objects).await;
    let id = objects.begin_upload(&test_bucket, new_upload("a")).await.unwrap();
    let upload = objects.upload(&test_bucket, "a", &id.to_string()).await.unwrap();
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; 10]))]);
    let received = objects.receive(body, None, Digests::new(None, None), None).await.unwrap();
    objects.put_part(&test_bucket, upload, 1, &received).await.unwrap();
    // Clone the first part's head for the others, with a size that meets the minimum.
    let mut head = Head::decode(&cluster.store.fetch(&keys::part(id, 1)).await.unwrap().value).unwrap();
    head.summary.bytes = 5 << 20;
    for numbers in [1..=900, 901..=1_800, 1_802..=2_500] {
        let put = |number| Write::Put { key: keys::part(id, number), value: head.encode() };
        let writes = numbers.map(put).collect();
        cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    }
    let part = |number| RequestedPart { number, etag: None, checksum: None };
    let object = |parts| RequestedObject { parts, checksum: None, bytes: None };
    let id = id.to_string();
    let missing = object((1..=2_500).map(part).collect());
    let result = objects.complete(&test_bucket, "a", &id, &missing, &Condition::None).await;
    assert!(matches!(result, Err(ObjectError::WrongPart(1_801))), "{result:?}");
    let all = object((1..=2_500).filter(|number| *number != 1_801).map(part).collect());
    let (_, completed_head) = objects.complete(&test_bucket, "a", &id, &all, &Condition::None).await.unwrap();
    let completed_head = completed_head.unwrap();
    assert_eq!(
        (completed_head.summary.parts, completed_head.summary.bytes, completed_head.inline.len()),
        (2_499, 2_499 * (5 << 20), 10)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_deletion_aborts_uploads_across_pages() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let test_bucket = bucket(&objects).await;
    let uploads =
        (0..1_100).map(|number| objects.begin_upload(&test_bucket, new_upload(&(number % 7).to_string())));
    for result in join_all(uploads).await {
        result.unwrap();
    }
    objects.delete_bucket(test_bucket.clone()).await.unwrap();
    assert_eq!(cluster.store.scan(&keys::uploads(test_bucket.record.id), 0, None).await.unwrap().records, []);
}

/// Clients write and delete between a rule's evaluation and the deletion.
#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_deletes_only_the_evaluated_version() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Suspended).await;
    let test_bucket = bucket(&objects).await;
    let candidate = try_put(&objects, "a", 1).await.unwrap();
    put(&objects, "a", 1).await;
    let result = objects.delete(test_bucket.clone(), "a", &Condition::Unchanged(candidate)).await;
    assert!(matches!(result, Err(ObjectError::PreconditionFailed)), "{result:?}");
    // The delete marker and the object that replaces it both have the ID `null`.
    objects.delete(test_bucket.clone(), "a", &Condition::None).await.unwrap();
    let marker = objects.version_or_marker(&test_bucket, "a", None).await.unwrap().summary;
    put(&objects, "a", 2).await;
    objects.delete_expired_version(&test_bucket, "a", &marker, &Evidence::default()).await.unwrap();
    assert_eq!(objects.head(&test_bucket, "a").await.unwrap().inline[0], 2);

    set_versioning(&objects, Versioning::Enabled).await;
    let noncurrent = try_put(&objects, "b", 1).await.unwrap();
    let newest = put(&objects, "b", 2).await;
    objects.delete_version(&test_bucket, "b", newest, false, &Condition::None).await.unwrap();
    objects.delete_expired_version(&test_bucket, "b", &noncurrent, &Evidence::default()).await.unwrap();
    assert_eq!(objects.head(&test_bucket, "b").await.unwrap().inline[0], 1);
    put(&objects, "b", 3).await;
    objects.delete_expired_version(&test_bucket, "b", &noncurrent, &Evidence::default()).await.unwrap();
    assert!(objects.find_version(&test_bucket, "b", noncurrent.version()).await.unwrap().is_none());

    // The marker is noncurrent when it is evaluated, and then becomes the latest version again.
    put(&objects, "c", 1).await;
    objects.delete(test_bucket.clone(), "c", &Condition::None).await.unwrap();
    let marker = objects.version_or_marker(&test_bucket, "c", None).await.unwrap().summary;
    let newest = put(&objects, "c", 2).await;
    objects.delete_version(&test_bucket, "c", newest, false, &Condition::None).await.unwrap();
    objects.delete_expired_version(&test_bucket, "c", &marker, &Evidence::default()).await.unwrap();
    assert!(matches!(objects.head(&test_bucket, "c").await, Err(ObjectError::NoObject)));
}

/// One request can delete many versions.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deletion_of_newer_versions_restores_object() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    set_versioning(&objects, Versioning::Enabled).await;
    let test_bucket = bucket(&objects).await;
    for number in 0..20 {
        let key = number.to_string();
        put(&objects, &key, 1).await;
        let marker = objects.delete(test_bucket.clone(), &key, &Condition::None).await.unwrap().unwrap();
        let newest = match number % 2 {
            0 => put(&objects, &key, 2).await,
            _ => objects.delete(test_bucket.clone(), &key, &Condition::None).await.unwrap().unwrap(),
        };
        let deletes = [newest, marker]
            .map(|version| objects.delete_version(&test_bucket, &key, version, false, &Condition::None));
        for deleted in join_all(deletes).await {
            assert!(deleted.unwrap().is_some());
        }
        assert_eq!(objects.head(&test_bucket, &key).await.unwrap().inline[0], 1, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_clock_does_not_expire_retention() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let mut objects = cluster.objects();
    // No controller pings these peers, so the clock lag set below is not overwritten.
    let disks =
        Disks::new(cluster.disks().to_vec(), cluster.blocks.disks().cluster().clone(), Peers::new(None));
    let blocks = Blocks::new(disks.clone(), ErasureCode::Copies);
    let hashing = Hashing::start().unwrap();
    let inline_limit = crate::storage::data::InlineLimit::new(objects.store.clone());
    objects.data = DataStore::new(blocks, objects.commits.clone(), hashing, inline_limit);
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, true).await.unwrap();
    let test_bucket = bucket(&objects).await;
    let version = put(&objects, "a", 1).await;
    // The retention has expired by the local clock only.
    let until_unix_ms = clock::unix_ms();
    let expired_lock = Lock { mode: Mode::Compliance.into(), until_unix_ms, is_held: false };
    objects.set_retention(&test_bucket, "a", None, expired_lock, false).await.unwrap();
    disks.peers().set_clock_lag(3_600_000);
    let result = objects.delete_version(&test_bucket, "a", version, false, &Condition::None).await;
    assert!(matches!(result, Err(ObjectError::Locked)), "{result:?}");
    disks.peers().set_clock_lag(0);
    assert!(
        objects.delete_version(&test_bucket, "a", version, false, &Condition::None).await.unwrap().is_some()
    );
}
