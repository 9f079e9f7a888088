//! Quotas that bound a tenant, fields of newer releases, and objects that only the disks know.

use lightningstor_proto::v1::{Orphan, OrphanAction, ResolveOrphansRequest};
use serde_json::Value;
use tokio::sync::watch;

use super::*;
use crate::{
    data::Arrived,
    doctor::Doctor,
    metrics::SweepMetrics,
    sweep::{Retention, Sweeper},
};

async fn start() -> (TestCluster, Objects, Bucket) {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    let bucket = bucket(&objects).await;
    (site, objects, bucket)
}

async fn receive(objects: &Objects, bytes: usize) -> Arrived {
    let sent = stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![7; bytes]))]);
    objects.receive(sent, None, Digests::new(None, None), None).await.unwrap()
}

async fn store(objects: &Objects, bucket: &Bucket, key: &str, bytes: usize) -> Result<Listed, ObjectError> {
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
) -> Result<Listed, ObjectError> {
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

async fn sweep(site: &TestCluster) {
    let sweeper = Sweeper {
        store: site.store.clone(),
        commits: site.commits.clone(),
        disks: site.blocks.disks().clone(),
        acting: watch::channel(true).1,
        grace_s: 0,
        retention: Retention::new(10),
        metrics: SweepMetrics::default(),
    };
    sweeper.sweep_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_count_against_the_quota_once_and_until_they_are_swept() {
    let (site, objects, bucket) = start().await;
    objects.set_quota(&bucket, Some(Quota { bytes: Some(100), objects: None })).await.unwrap();
    let id = objects.begin_upload(&bucket, new_upload("a")).await.unwrap().to_string();
    for (number, bytes, fits) in [(1, 60, true), (2, 50, false), (1, 70, true), (2, 30, true)] {
        assert_eq!(store_part(&objects, &bucket, &id, number, bytes).await.is_ok(), fits, "{bytes} bytes");
    }
    complete(&objects, &bucket, &id, 1).await;
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage { objects: 1, bytes: 100 });
    sweep(&site).await;
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage { objects: 1, bytes: 70 });
    assert_eq!(
        objects.budgets.measure(DEFAULT_PROJECT).await.unwrap().records,
        2,
        "the bucket and the object"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_of_a_project_covers_all_its_buckets_and_no_others() {
    let (site, objects, first) = start().await;
    let create = async |project: &str, name| {
        objects.create_bucket(project, name, false).await.unwrap();
        objects.catalog.bucket_now(name).await.unwrap().unwrap()
    };
    let (second, foreign) = (create(DEFAULT_PROJECT, "second").await, create("shop", "foreign").await);
    store(&objects, &first, "a", 60).await.unwrap();
    site.commits
        .project_quotas
        .set(DEFAULT_PROJECT, Quota { bytes: Some(100), objects: None })
        .await
        .unwrap();
    store(&objects, &foreign, "a", 500).await.unwrap();
    let refused = store(&objects, &second, "a", 50).await.unwrap_err().to_string();
    assert!(refused.contains("its project's quota is 100 bytes"), "{refused}");
    store(&objects, &first, "a", 90).await.unwrap();
    objects.delete(first, "a", &Condition::None).await.unwrap();
    store(&objects, &second, "a", 50).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_keeps_the_setting_of_a_newer_release() {
    let (site, objects, bucket) = start().await;
    let key = keys::bucket(BUCKET);
    let stored =
        async || serde_json::from_slice::<Value>(&site.store.fetch(&key).await.unwrap().value).unwrap();
    let mut newer = stored().await;
    newer["record"]["website"] = "index.html".into();
    site.store.compare_and_set(&key, bucket.version, newer.to_string().into()).await.unwrap();
    objects.configure(&bucket, |record| record.encrypts = true).await.unwrap();
    newer["record"]["encrypts"] = true.into();
    assert_eq!(stored().await, newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_that_was_completed_after_the_backup_is_recovered_with_its_earlier_parts() {
    let (site, objects, bucket) = start().await;
    let id = objects.begin_upload(&bucket, new_upload("a")).await.unwrap().to_string();
    store_part(&objects, &bucket, &id, 1, 5 << 20).await.unwrap();
    let all = async || site.store.scan(keys::PREFIX, 0, None).await.unwrap().records;
    let backup = all().await;
    store_part(&objects, &bucket, &id, 2, 9_000).await.unwrap();
    complete(&objects, &bucket, &id, 2).await;
    store(&objects, &bucket, "unwanted", 9_000).await.unwrap();
    let newer = all().await.into_iter().filter(|record| backup.iter().all(|old| old.key != record.key));
    let mut writes: Vec<_> = newer.map(|record| Write::Delete { key: record.key }).collect();
    writes.extend(backup.into_iter().map(|record| Write::Put { key: record.key, value: record.value }));
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();

    let doctor = Doctor::new(site.store.clone(), site.blocks.disks().clone());
    let search = async |action: OrphanAction| {
        let request =
            ResolveOrphansRequest { action: action.into(), is_all: true, ..ResolveOrphansRequest::default() };
        doctor.orphans(objects.clone(), request).await.unwrap()
    };
    let outcome =
        |orphan: Option<Orphan>| orphan.map(|orphan| (orphan.key, orphan.error.is_empty())).unwrap();
    let (mut discarding, mut late) =
        (search(OrphanAction::Discard).await, search(OrphanAction::Recover).await);
    assert_eq!(outcome(discarding.next().await), ("unwanted".to_owned(), true));
    assert_eq!(outcome(late.next().await), ("unwanted".to_owned(), false), "it is dead by now");
    assert_eq!(outcome(search(OrphanAction::Recover).await.next().await), ("a".to_owned(), true));
    sweep(&site).await;
    assert_eq!(search(OrphanAction::Unspecified).await.next().await, None);
    let (head, bytes) = (objects.head(&bucket, "a").await.unwrap(), (5 << 20) + 9_000);
    let read: Vec<_> = objects.read(&head, 0..head.listed.bytes, None).try_collect().await.unwrap();
    assert!(read.concat() == vec![7; bytes]);
    assert_eq!(objects.usage(&bucket).await.unwrap().0, Usage::of(&head.listed));
}
