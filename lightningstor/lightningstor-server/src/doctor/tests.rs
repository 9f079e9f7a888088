//! What is found in a cluster whose disks are all in one process, with nothing wrong and with everything that can be.

use bytes::Bytes;
use lightningstor_extents::DataId;
use lightningstor_proto::v1::UnreadableObject;
use metadata_store::Write;
use uuid::Uuid;

use super::*;
use crate::{
    blocks::Block,
    commits::Change,
    metadata::{
        head::{Details, Head, KeptAs, Listed, Stored},
        keys,
        records::{BucketRecord, DeadRecord},
    },
    placement::ErasureCode,
    test_cluster::TestCluster,
};

const BUCKET: Uuid = Uuid::from_u128(1);

async fn put(site: &TestCluster, key: String, value: Bytes) {
    let writes = vec![Write::Put { key, value }];
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
}

/// A cluster with a bucket.
async fn site(disks: usize, wanted: ErasureCode) -> TestCluster {
    let site = TestCluster::new(disks, wanted).await;
    site.settled().await;
    let bucket = BucketRecord { id: BUCKET, ..BucketRecord::default() };
    put(&site, keys::bucket("backups"), metadata_store::encode(&bucket).unwrap()).await;
    site
}

fn head(block: Block) -> Bytes {
    let bytes = block.bytes as u64;
    let data_id = Bytes::copy_from_slice(&block.data.0);
    let stored = Stored { data_id, bytes, block_bytes: 4 << 20, code: KeptAs::from(block.code).into() };
    let details = Details { stored: vec![stored], ..Details::default() };
    Head { listed: Listed { bytes, ..Listed::default() }, details, inline: Bytes::new() }.encode()
}

/// Writes an object of one block.
async fn write(site: &TestCluster, key: &str) -> DataId {
    let (block, _) = site.write(20_000).await;
    put(site, keys::object(BUCKET, key), head(block)).await;
    block.data
}

/// Leaves data to the dead, as an upload does when it begins.
async fn announce(site: &TestCluster, data: DataId) {
    let dead = DeadRecord::of(&[data], 0);
    put(site, keys::dead(u64::from(u32::MAX), data), metadata_store::encode(&dead).unwrap()).await;
}

/// Deletes data from a disk without telling the cluster.
async fn lose(site: &TestCluster, disk: usize, data: DataId) {
    let disk = site.disks()[disk].disk();
    disk.delete(disk.blocks_of(data)).await.unwrap();
}

async fn examine(site: &TestCluster, pieces_max: usize, pace: Option<Throttle>) -> (Findings, Examined) {
    let doctor = Doctor::new(site.store.clone(), site.blocks.disks().clone());
    let doctor = Doctor { pieces_max, pause: Duration::from_millis(10), ..doctor };
    let (telling, told) = watch::channel(Examined::default());
    let findings = doctor.examine(pace, telling).await.unwrap();
    let examined = *told.borrow();
    (findings, examined)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_found_where_all_is_well_and_uploads_are_under_way() {
    let site = site(4, ErasureCode::Copies).await;
    for number in 0..20 {
        write(&site, &format!("photos/{number}")).await;
    }
    // One that arrives, and a part of an upload.
    announce(&site, site.write(20_000).await.0.data).await;
    let part = site.write(20_000).await.0;
    put(&site, keys::part(Uuid::now_v7(), 1), head(part)).await;
    // All at once, a few at a time, and read as well.
    for (pieces_max, pace) in [(1_000, None), (7, None), (1_000, Some(Throttle::new(u64::MAX)))] {
        let (findings, examined) = examine(&site, pieces_max, pace).await;
        assert_eq!(findings, Findings::default());
        assert_eq!(examined, Examined { data: 22, objects: 20, bytes: 400_000 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_is_weakened_by_each_lost_shard_until_it_cannot_be_read() {
    let site = site(6, ErasureCode::FourAndTwo).await;
    let (data, _) = (write(&site, "a/b").await, write(&site, "c").await);
    let name = UnreadableObject {
        bucket: "backups".to_owned(),
        key: "a/b".to_owned(),
        version: "null".to_owned(),
        upload_id: String::new(),
    };
    for (disks, weakened, unreadable) in [(1, 1, vec![]), (2, 1, vec![]), (3, 0, vec![name])] {
        let found = lost_on(&site, disks, data).await;
        assert_eq!((found.weakened_objects, found.unreadable_objects), (weakened, 1 - weakened), "{found:?}");
        assert_eq!(found.unreadable, unreadable);
        assert!(found.disks.iter().all(|disk| disk.lacking_objects == 1 && disk.error.is_empty()));
        assert_eq!(found.left_over_data, 0);
    }
}

/// What is found when so many disks have lost some data. A disk that was slow at the write may get it back at once.
async fn lost_on(site: &TestCluster, disks: usize, data: DataId) -> Findings {
    for _ in 0..20 {
        for disk in 0..disks {
            lose(site, disk, data).await;
        }
        let (findings, _) = examine(site, 1_000, None).await;
        if findings.disks.len() == disks {
            return findings;
        }
    }
    panic!("never are {disks} disks found without it")
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_no_record_names_is_left_over() {
    let site = site(3, ErasureCode::Copies).await;
    write(&site, "a").await;
    let left = [site.write(20_000).await.0.data, site.write(10_000).await.0.data];
    write(&site, "b").await;
    for pieces_max in [1, 3, 1_000] {
        let (findings, _) = examine(&site, pieces_max, None).await;
        let wanted = Findings { left_over_data: 2, left_over_bytes: 90_000, ..Findings::default() };
        assert_eq!(findings, wanted);
    }
    for data in left {
        announce(&site, data).await;
    }
    assert_eq!(examine(&site, 1_000, None).await.0, Findings::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_nobody_has_completed_for_a_day_are_told() {
    let site = site(1, ErasureCode::Copies).await;
    // Version 7, and a moment of 1970.
    let (old, new) = (Uuid::from_u128(0x7000_8000_0000_0000_0001), Uuid::now_v7());
    for upload in [old, new] {
        put(&site, keys::upload(BUCKET, "film", upload), Bytes::from_static(b"{}")).await;
        put(&site, keys::part(upload, 1), head(site.write(20_000).await.0)).await;
    }
    let wanted = Findings { old_uploads: 1, old_upload_bytes: 20_000, ..Findings::default() };
    assert_eq!(examine(&site, 1_000, None).await.0, wanted);
}
