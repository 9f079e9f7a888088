//! When dead data is deleted, and when it stays.

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use photon_projects::DEFAULT_PROJECT;
use photon_records::BackupHolds;
use uuid::Uuid;

use super::*;
use crate::{
    blocks::Block,
    clock,
    cluster::Cluster,
    data::{bury, bury_data},
    digests::Digests,
    disks::Peers,
    metadata::{
        head::{Details, Head, Listed, Stored, VersionId},
        records::{DiskRecord, DiskState, ShareRecord},
    },
    objects::Condition,
    placement::ErasureCode,
    test_cluster::TestCluster,
};

/// A sweeper that sweeps for all.
fn sweeper(site: &TestCluster, disks: Disks, grace_s: u64) -> Sweeper {
    Sweeper {
        store: site.store.clone(),
        commits: site.commits.clone(),
        disks,
        acting: watch::channel(true).1,
        grace_s,
        retention: Retention::new(10),
        metrics: SweepMetrics::default(),
    }
}

/// An object of two pieces of data on several disks, among others that live.
#[tokio::test(flavor = "multi_thread")]
async fn all_data_of_a_dead_object_goes_and_nothing_else() {
    let site = TestCluster::new(4, ErasureCode::Copies).await;
    site.settled().await;
    let (one, two, alive) = (site.write(20_000).await, site.write(9_000).await, site.write(9_000).await);
    let stored = |(block, _): &(Block, Bytes)| Stored {
        data_id: Bytes::copy_from_slice(&block.data.0),
        bytes: block.bytes as u64,
        block_bytes: 4 << 20,
        code: 0,
    };
    let details = Details { stored: vec![stored(&one), stored(&two)], ..Details::default() };
    let mut change = Change::default();
    bury(&Head { listed: Listed::default(), details, inline: Bytes::new() }, &mut change);
    let [Write::Put { value, .. }] = &change.writes[..] else { panic!("{change:?}") };
    // As it is once nobody can be reading it any more.
    let writes = vec![Write::Put { key: keys::dead(0, one.0.data), value: value.clone() }];
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&site, site.blocks.disks().clone(), GRACE_S);
    assert!(!sweeper.sweep().await.unwrap(), "there is more");
    let left =
        |data: DataId| site.disks().iter().map(|disk| disk.disk().blocks_of(data).len()).sum::<usize>();
    assert_eq!([one.0.data, two.0.data, alive.0.data].map(left), [0, 0, 3]);
    assert_eq!(site.store.scan(keys::DEAD, 0, None).await.unwrap().records, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_that_comes_back_loses_what_was_swept_meanwhile_but_not_what_has_no_record() {
    let site = TestCluster::new(2, ErasureCode::Copies).await;
    site.settled().await;
    let data = site.write(20_000).await.0.data;
    let unknown = site.write(20_000).await;
    let away = |record| Some(DiskRecord { state: DiskState::Away, ..record });
    site.blocks.disks().cluster().change_disk(site.id(1), away).await.unwrap();
    site.until(|view| view.used().count() == 1).await;
    let value = metadata_store::encode(&DeadRecord::of(&[data], 0)).unwrap();
    let writes = vec![Write::Put { key: keys::dead(0, data), value }];
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&site, site.blocks.disks().clone(), GRACE_S);
    sweeper.sweep().await.unwrap();
    site.reached.notify_one();
    site.until(|view| view.used().count() == 2).await;
    sweeper.sweep().await.unwrap();
    assert!(site.disks().iter().all(|disk| disk.disk().blocks_of(data).is_empty()));
    for folder in [keys::DEAD, keys::MISSED] {
        assert_eq!(site.store.scan(folder, 0, None).await.unwrap().records, []);
    }
    site.check(&[unknown]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_data_waits_until_its_disks_are_known() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let record =
        metadata_store::encode(&DeadRecord { data: vec![Uuid::nil()], ..DeadRecord::default() }).unwrap();
    let writes = vec![Write::Put { key: keys::dead(0, DataId([0; 16])), value: record }];
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let disks = Disks::new(site.disks().to_vec(), Cluster::new(site.store.clone()), Peers::new(None));
    let sweeper = sweeper(&site, disks, GRACE_S);
    sweeper.sweep().await.unwrap();
    assert_eq!(site.store.scan(keys::DEAD, 0, None).await.unwrap().records.len(), 1);
    assert!(sweeper.metrics.late_s.get() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_is_ahead_of_the_others_deletes_nothing_too_soon() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let data = site.write(20_000).await.0.data;
    let value = metadata_store::encode(&DeadRecord::of(&[data], 0)).unwrap();
    // By its own clock, which is two days behind, another process has just begun to write it.
    let writes = vec![Write::Put { key: keys::dead(clock::unix_s() - 24 * 3_600, data), value }];
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let cluster = site.blocks.disks().cluster().clone();
    let disks = Disks::new(site.disks().to_vec(), cluster, Peers::new(None));
    let sweeper = sweeper(&site, disks, GRACE_S);
    for (behind_ms, is_left) in [(2 * 24 * 3_600 * 1_000, true), (0, false)] {
        sweeper.disks.peers().note_behind(behind_ms);
        sweeper.sweep().await.unwrap();
        assert_eq!(!site.disks()[0].disk().blocks_of(data).is_empty(), is_left, "{behind_ms} ms behind");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sweep_goes_on_until_all_that_had_shared_data_are_counted() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let data = DataId([7; 16]);
    let value = metadata_store::encode(&DeadRecord::of(&[data], 0)).unwrap();
    let share = metadata_store::encode(&ShareRecord { holders: 1_000 }).unwrap();
    let gone = (0..=RECORDS_MAX as u64)
        .map(|note| Write::Put { key: keys::released(data, note), value: value.clone() });
    let writes = gone.chain([Write::Put { key: keys::share(data), value: share }]).collect();
    site.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&site, site.blocks.disks().clone(), GRACE_S);
    assert!(sweeper.sweep().await.unwrap(), "one is left");
    assert!(!sweeper.sweep().await.unwrap());
    let share: ShareRecord = site.store.fetch(&keys::share(data)).await.unwrap().decode().unwrap();
    assert_eq!(share.holders, 1_000 - RECORDS_MAX as u64 - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_objects_share_goes_with_the_last_of_them() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let (objects, sent) = (site.objects(), Bytes::from(vec![7; 30_000]));
    objects.create_bucket(DEFAULT_PROJECT, "photos", false).await.unwrap();
    let bucket = objects.catalog.bucket_now("photos").await.unwrap().unwrap();
    let data = stream::iter([Ok::<_, std::io::Error>(sent.clone())]);
    let arrived = objects.receive(data, None, Digests::new(None, None), None).await.unwrap();
    let about = Details::default();
    objects.put(bucket.clone(), "a", arrived, about.clone(), &Condition::None).await.unwrap();
    for copy in ["b", "c"] {
        let source = (&bucket, "a", VersionId::Null);
        assert!(objects.share(source, &bucket, copy, &about, &Condition::None).await.unwrap().is_some());
    }
    let sweeper = sweeper(&site, site.blocks.disks().clone(), 0);
    for (key, left) in [("a", "b"), ("c", "b"), ("b", "")] {
        objects.delete(bucket.clone(), key, &Condition::None).await.unwrap();
        sweeper.sweep().await.unwrap();
        let Ok(head) = objects.head(&bucket, left).await else { continue };
        let read: Vec<_> = objects.read(&head, 0..30_000, None).try_collect().await.unwrap();
        assert_eq!(read.concat(), sent, "after {key} has gone");
    }
    let blocks = || site.disks()[0].disk().blocks(None, 10);
    assert_eq!(blocks(), []);
    assert_eq!(site.store.scan("/lightningstor/shares/", 0, None).await.unwrap().records, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_data_stays_while_a_backup_needs_it_and_the_oldest_backup_gives_way_first() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let (holds, sweeper) =
        (BackupHolds::new(&site.store, keys::PREFIX), sweeper(&site, site.blocks.disks().clone(), 0));
    let mut data = Vec::new();
    // The second one alone is over any budget.
    for (bytes, then) in [(1, "monday"), (1 << 60, "tuesday"), (1, "wednesday")] {
        let id = site.write(9_000).await.0.data;
        let mut change = Change::default();
        bury_data(&DeadRecord::of(&[id], bytes), &mut change);
        site.commits.commit(change).await.unwrap();
        holds.create(then, "/backups", clock::unix_ms()).await.unwrap();
        data.push(id);
    }
    let there =
        || data.iter().map(|data| !site.disks()[0].disk().blocks_of(*data).is_empty()).collect::<Vec<_>>();
    sweeper.sweep_all().await;
    assert_eq!(there(), [false, true, true]);
    for _ in 0..4 {
        sweeper.sweep_all().await;
    }
    assert_eq!(there(), [false, false, true]);
    let incomplete: Vec<_> = holds.list().await.unwrap().0.iter().map(|hold| hold.is_incomplete).collect();
    assert_eq!(incomplete, [true, false, false]);
    holds.remove("tuesday").await.unwrap();
    sweeper.sweep_all().await;
    assert_eq!(there(), [false; 3]);
    assert_eq!(site.store.scan(keys::RETAINED, 0, None).await.unwrap().records, []);
}
