//! Tests the integrity check on healthy and damaged single-process clusters.

use bytes::Bytes;
use lightningstor_extents::DataId;
use lightningstor_proto::v1::UnreadableObject;
use metadata_store::Write;
use uuid::Uuid;

use super::*;
use crate::{
    commits::Change,
    metadata::{
        head::{Details, Head, HeadSummary, StoredCode, StoredData},
        keys,
        records::{BucketRecord, GarbageRecord},
    },
    storage::{blocks::Block, placement::ErasureCode},
    test_cluster::{TestCluster, wait_for},
};

const BUCKET: Uuid = Uuid::from_u128(1);

pub(crate) async fn put(cluster: &TestCluster, key: String, value: Bytes) {
    let writes = vec![Write::Put { key, value }];
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
}

async fn cluster_with_bucket(disks: usize, code: ErasureCode) -> TestCluster {
    let cluster = TestCluster::new(disks, code).await;
    cluster.settled().await;
    let bucket = BucketRecord { id: BUCKET, ..BucketRecord::default() };
    put(&cluster, keys::bucket("backups"), metadata_store::encode(&bucket).unwrap()).await;
    cluster
}

pub(crate) fn head(block: Block) -> Bytes {
    let bytes = block.bytes as u64;
    let data_id = Bytes::copy_from_slice(&block.data.0);
    let stored = StoredData {
        data_id,
        bytes,
        block_bytes: 4 << 20,
        code: StoredCode::from(block.code).into(),
        key_id: Bytes::new(),
    };
    let details = Details { stored: vec![stored], ..Details::default() };
    Head { summary: HeadSummary { bytes, ..HeadSummary::default() }, details, inline: Bytes::new() }.encode()
}

/// Writes an object of one block.
async fn write(cluster: &TestCluster, key: &str) -> DataId {
    let (block, _) = cluster.write(20_000).await;
    put(cluster, keys::object(BUCKET, key), head(block)).await;
    block.data
}

/// Records data as garbage, as a write intent does.
async fn record_intent(cluster: &TestCluster, data: DataId) {
    let garbage = GarbageRecord::new(&[data], 0);
    put(cluster, keys::garbage(u64::from(u32::MAX), data), metadata_store::encode(&garbage).unwrap()).await;
}

/// Deletes data from a disk without telling the cluster.
async fn lose_shards(cluster: &TestCluster, disk: usize, data: DataId) {
    let disk = cluster.disks()[disk].disk();
    disk.delete(disk.blocks_of(data)).await.unwrap();
}

async fn examine(
    cluster: &TestCluster,
    batch_ids_max: usize,
    throttle: Option<Throttle>,
) -> (Findings, CheckProgress) {
    let doctor = Doctor::new(cluster.store.clone(), cluster.blocks.disks().clone(), FeatureGate::open());
    let doctor = Doctor { batch_ids_max, recheck_delay: Duration::from_millis(10), ..doctor };
    let (sender, receiver) = watch::channel(CheckProgress::default());
    let findings = doctor.examine(throttle, sender).await.unwrap();
    let progress = *receiver.borrow();
    (findings, progress)
}

#[tokio::test(flavor = "multi_thread")]
async fn healthy_cluster_with_running_uploads_has_no_findings() {
    let cluster = cluster_with_bucket(4, ErasureCode::Copies).await;
    for number in 0..20 {
        write(&cluster, &format!("photos/{number}")).await;
    }
    // One upload in flight, and one part of a multipart upload.
    record_intent(&cluster, cluster.write(20_000).await.0.data).await;
    let part = cluster.write(20_000).await.0;
    put(&cluster, keys::part(Uuid::now_v7(), 1), head(part)).await;
    // One batch, several small batches, and a check that reads all data.
    for (batch_ids_max, throttle) in [(1_000, None), (7, None), (1_000, Some(Throttle::new(u64::MAX)))] {
        let (findings, progress) = examine(&cluster, batch_ids_max, throttle).await;
        assert_eq!(findings, Findings::default());
        assert_eq!(progress, CheckProgress { data: 22, objects: 20, bytes: 400_000 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_shards_make_object_degraded_then_unreadable() {
    let cluster = cluster_with_bucket(6, ErasureCode::FourAndTwo).await;
    let data = write(&cluster, "a/b").await;
    write(&cluster, "c").await;
    let name = UnreadableObject {
        bucket: "backups".to_owned(),
        key: "a/b".to_owned(),
        version: "null".to_owned(),
        upload_id: String::new(),
    };
    for (disks, degraded, unreadable) in [(1, 1, vec![]), (2, 1, vec![]), (3, 0, vec![name])] {
        let findings = findings_after_loss(&cluster, disks, data).await;
        assert_eq!(
            (findings.weakened_objects, findings.unreadable_objects),
            (degraded, 1 - degraded),
            "{findings:?}"
        );
        assert_eq!(findings.unreadable, unreadable);
        assert!(findings.disks.iter().all(|disk| disk.lacking_objects == 1 && disk.error.is_empty()));
        assert_eq!(findings.left_over_data, 0);
    }
}

/// Deletes `data` from the first `disks` disks and returns the findings. Retries, because a disk that was
/// slow during the write may repair itself immediately.
async fn findings_after_loss(cluster: &TestCluster, disks: usize, data: DataId) -> Findings {
    for _ in 0..20 {
        for disk in 0..disks {
            lose_shards(cluster, disk, data).await;
        }
        let (findings, _) = examine(cluster, 1_000, None).await;
        if findings.disks.len() == disks {
            return findings;
        }
    }
    panic!("the check never reported {disks} disks with missing shards")
}

#[tokio::test(flavor = "multi_thread")]
async fn unrepairable_damage_is_reported_without_reading_data() {
    let cluster = cluster_with_bucket(1, ErasureCode::Copies).await;
    write(&cluster, "a").await;

    std::fs::write(cluster.disks()[0].disk().folder().join("00000001.extent"), "").unwrap();

    wait_for("the scrub prompts a check", || cluster.blocks.take_failed_read()).await;
    let (findings, _) = examine(&cluster, 1_000, None).await;
    assert_eq!(findings.unreadable_objects, 1);
    assert_eq!(findings.disks[0].damaged_blocks, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn unreferenced_data_is_reported_as_orphaned() {
    let cluster = cluster_with_bucket(3, ErasureCode::Copies).await;
    write(&cluster, "a").await;
    let orphans = [cluster.write(20_000).await.0.data, cluster.write(10_000).await.0.data];
    write(&cluster, "b").await;
    for batch_ids_max in [1, 3, 1_000] {
        let (findings, _) = examine(&cluster, batch_ids_max, None).await;
        let expected = Findings { left_over_data: 2, left_over_bytes: 90_000, ..Findings::default() };
        assert_eq!(findings, expected);
    }
    for data in orphans {
        record_intent(&cluster, data).await;
    }
    assert_eq!(examine(&cluster, 1_000, None).await.0, Findings::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_older_than_a_day_are_reported() {
    let cluster = cluster_with_bucket(1, ErasureCode::Copies).await;
    // A UUIDv7 with a timestamp in 1970.
    let old = Uuid::from_u128(0x7000_8000_0000_0000_0001);
    let new = Uuid::now_v7();
    for upload in [old, new] {
        put(&cluster, keys::upload(BUCKET, "film", upload), Bytes::from_static(b"{}")).await;
        put(&cluster, keys::part(upload, 1), head(cluster.write(20_000).await.0)).await;
    }
    let expected = Findings { old_uploads: 1, old_upload_bytes: 20_000, ..Findings::default() };
    assert_eq!(examine(&cluster, 1_000, None).await.0, expected);
}
