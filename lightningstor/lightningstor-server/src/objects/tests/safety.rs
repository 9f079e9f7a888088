//! Tests tenant quotas, forward compatibility of records, and orphan recovery.

use lightningstor_proto::v1::{Orphan, OrphanAction, ResolveOrphansRequest};
use photon_runtime::feature_level::FeatureGate;
use serde_json::Value;
use tokio::sync::watch;

use super::*;
use crate::{
    background::{
        doctor::Doctor,
        sweep::{Retention, Sweeper},
    },
    metrics::SweepMetrics,
    storage::data::{InlineLimit, ReceivedData},
};

async fn start() -> (TestCluster, Objects, Bucket) {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let bucket = bucket(&objects).await;
    (cluster, objects, bucket)
}

async fn receive(objects: &Objects, bytes: usize) -> ReceivedData {
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; bytes]))]);
    objects.receive(body, None, Digests::new(None, None), None).await.unwrap()
}

async fn store(
    objects: &Objects,
    bucket: &Bucket,
    key: &str,
    bytes: usize,
) -> Result<HeadSummary, ObjectError> {
    objects
        .put(bucket.clone(), key, receive(objects, bytes).await, Details::default(), &Condition::None)
        .await
}

async fn store_part(
    objects: &Objects,
    bucket: &Bucket,
    id: &str,
    number: u16,
    bytes: usize,
) -> Result<HeadSummary, ObjectError> {
    let upload = objects.upload(bucket, "a", id).await.unwrap();
    objects.put_part(bucket, upload, number, &receive(objects, bytes).await).await
}

async fn complete(objects: &Objects, bucket: &Bucket, id: &str, parts: u16) {
    let parts = (1..=parts).map(|number| RequestedPart { number, etag: None, checksum: None }).collect();
    objects
        .complete(bucket, "a", id, &RequestedObject { parts, checksum: None, bytes: None }, &Condition::None)
        .await
        .unwrap();
}

fn sweeper(cluster: &TestCluster) -> Sweeper {
    Sweeper {
        store: cluster.store.clone(),
        commits: cluster.commits.clone(),
        disks: cluster.blocks.disks().clone(),
        acting: watch::channel(true).1,
        grace_s: 0,
        retention: Retention::new(10),
        metrics: SweepMetrics::default(),
    }
}

async fn sweep(cluster: &TestCluster) {
    sweeper(cluster).sweep_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sweep_does_not_recreate_usage_of_deleted_bucket() {
    let (cluster, objects, bucket) = start().await;
    let upload = objects.begin_upload(&bucket, new_upload("a")).await.unwrap();
    store_part(&objects, &bucket, &upload.to_string(), 1, 60).await.unwrap();
    objects.abort(&bucket, "a", &upload.to_string()).await.unwrap();
    let sweeper = sweeper(&cluster);
    let stale_guards = sweeper.bucket_guards().await.unwrap();

    objects.delete_bucket(bucket.clone()).await.unwrap();
    sweeper.sweep_parts(upload, &[], &stale_guards).await.unwrap_err();
    sweeper.sweep_all().await;

    for prefix in [keys::usage(bucket.record.id), keys::parts(upload)] {
        assert!(cluster.store.scan(&prefix, 0, None).await.unwrap().records.is_empty(), "{prefix}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_objects_on_disks_survive_a_lost_disk_and_are_collected() {
    for (disk_count, code) in [(3, ErasureCode::Copies), (6, ErasureCode::FourAndTwo)] {
        let cluster = TestCluster::new(disk_count, code).await;
        cluster.settled().await;
        let mut objects = cluster.objects();
        let inline_limit = InlineLimit::with_threshold(cluster.store.clone(), 1);
        let hashing = Hashing::start().unwrap();
        objects.data = DataStore::new(cluster.blocks.clone(), cluster.commits.clone(), hashing, inline_limit);
        objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
        let bucket = bucket(&objects).await;
        for bytes in [257, 4_096, 8_192] {
            store(&objects, &bucket, "a", bytes).await.unwrap();
            let head = objects.head(&bucket, "a").await.unwrap();
            let (data, _) = head.stored().next().unwrap();
            let lost_disk = &cluster.disks()[0];
            lost_disk.remove(lost_disk.disk().blocks_of(data)).await.unwrap();

            let pieces: Vec<Bytes> = objects.read(&head, 0..bytes as u64, None).try_collect().await.unwrap();

            assert!(head.inline.is_empty());
            assert_eq!(pieces.concat(), vec![7; bytes]);
            assert_eq!(objects.data.read_manifest(data).await.unwrap().key, "a");
        }
        objects.delete(bucket, "a", &Condition::None).await.unwrap();
        sweep(&cluster).await;
        assert!(cluster.disks().iter().all(|disk| disk.disk().blocks(None, 1).is_empty()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_count_once_against_quota_until_swept() {
    let (cluster, objects, bucket) = start().await;
    objects.set_quota(&bucket, Some(Quota { bytes: Some(100), objects: None })).await.unwrap();
    let id = objects.begin_upload(&bucket, new_upload("a")).await.unwrap().to_string();
    for (number, bytes, fits) in [(1, 60, true), (2, 50, false), (1, 70, true), (2, 30, true)] {
        assert_eq!(store_part(&objects, &bucket, &id, number, bytes).await.is_ok(), fits, "{bytes} bytes");
    }
    complete(&objects, &bucket, &id, 1).await;
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage { objects: 1, bytes: 100 });
    sweep(&cluster).await;
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage { objects: 1, bytes: 70 });
    assert_eq!(
        objects.budgets.measure(DEFAULT_PROJECT).await.unwrap().records,
        2,
        "the bucket and the object"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn project_quota_covers_only_its_buckets() {
    let (cluster, objects, first) = start().await;
    let create = async |project: &str, name| {
        objects.create_bucket(project, name, false).await.unwrap();
        objects.catalog.fetch_bucket(name).await.unwrap().unwrap()
    };
    let second = create(DEFAULT_PROJECT, "second").await;
    let foreign = create("shop", "foreign").await;
    store(&objects, &first, "a", 60).await.unwrap();
    cluster
        .commits
        .project_quotas
        .set(DEFAULT_PROJECT, Quota { bytes: Some(100), objects: None })
        .await
        .unwrap();
    store(&objects, &foreign, "a", 500).await.unwrap();
    let message = store(&objects, &second, "a", 50).await.unwrap_err().to_string();
    assert!(message.contains("its project's quota is 100 bytes"), "{message}");
    store(&objects, &first, "a", 90).await.unwrap();
    objects.delete(first, "a", &Condition::None).await.unwrap();
    store(&objects, &second, "a", 50).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_update_preserves_unknown_fields() {
    let (cluster, objects, bucket) = start().await;
    let key = keys::bucket(BUCKET);
    let stored =
        async || serde_json::from_slice::<Value>(&cluster.store.fetch(&key).await.unwrap().value).unwrap();
    let mut newer = stored().await;
    newer["record"]["website"] = "index.html".into();
    cluster.store.compare_and_set(&key, bucket.version, newer.to_string().into()).await.unwrap();
    objects.configure(&bucket, |record| record.encrypts = true).await.unwrap();
    newer["record"]["encrypts"] = true.into();
    assert_eq!(stored().await, newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_completed_after_backup_is_recovered() {
    let (cluster, objects, bucket) = start().await;
    let id = objects.begin_upload(&bucket, new_upload("a")).await.unwrap().to_string();
    store_part(&objects, &bucket, &id, 1, 5 << 20).await.unwrap();
    let all_records = async || cluster.store.scan(keys::PREFIX, 0, None).await.unwrap().records;
    let backup = all_records().await;
    store_part(&objects, &bucket, &id, 2, 9_000).await.unwrap();
    complete(&objects, &bucket, &id, 2).await;
    store(&objects, &bucket, "unwanted", 9_000).await.unwrap();
    let newer =
        all_records().await.into_iter().filter(|record| backup.iter().all(|old| old.key != record.key));
    let mut writes: Vec<_> = newer.map(|record| Write::Delete { key: record.key }).collect();
    writes.extend(backup.into_iter().map(|record| Write::Put { key: record.key, value: record.value }));
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();

    let doctor = Doctor::new(cluster.store.clone(), cluster.blocks.disks().clone(), FeatureGate::open());
    let search = async |action: OrphanAction| {
        let request =
            ResolveOrphansRequest { action: action.into(), is_all: true, ..ResolveOrphansRequest::default() };
        doctor.orphans(objects.clone(), request).await.unwrap()
    };
    let outcome =
        |orphan: Option<Orphan>| orphan.map(|orphan| (orphan.key, orphan.error.is_empty())).unwrap();
    let mut discard_search = search(OrphanAction::Discard).await;
    let mut stale_search = search(OrphanAction::Recover).await;
    assert_eq!(outcome(discard_search.next().await), ("unwanted".to_owned(), true));
    assert_eq!(
        outcome(stale_search.next().await),
        ("unwanted".to_owned(), false),
        "the orphan was already discarded"
    );
    assert_eq!(outcome(search(OrphanAction::Recover).await.next().await), ("a".to_owned(), true));
    sweep(&cluster).await;
    assert_eq!(search(OrphanAction::Unspecified).await.next().await, None);
    let head = objects.head(&bucket, "a").await.unwrap();
    let bytes = (5 << 20) + 9_000;
    let chunks: Vec<_> = objects.read(&head, 0..head.summary.bytes, None).try_collect().await.unwrap();
    assert!(chunks.concat() == vec![7; bytes]);
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage::for_version(&head.summary));
}
