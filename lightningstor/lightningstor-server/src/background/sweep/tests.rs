//! Tests of garbage collection.

mod self_copies;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use photon_projects::DEFAULT_PROJECT;
use photon_records::BackupHolds;
use uuid::Uuid;

use super::*;
use crate::{
    clock,
    metadata::{
        head::{Details, Head, HeadSummary, StoredData},
        records::{DiskRecord, DiskState, ShareRecord},
    },
    objects::Condition,
    storage::{
        blocks::Block,
        cluster::Cluster,
        data::{release_data, schedule_deletion},
        digests::Digests,
        disks::Peers,
        placement::ErasureCode,
    },
    test_cluster::TestCluster,
};

/// A sweeper that is in charge of the whole cluster.
fn sweeper(cluster: &TestCluster, disks: Disks, grace_s: u64) -> Sweeper {
    Sweeper {
        store: cluster.store.clone(),
        commits: cluster.commits.clone(),
        disks,
        acting: watch::channel(true).1,
        grace_s,
        retention: Retention::new(10),
        metrics: SweepMetrics::default(),
    }
}

/// The deleted object has two data IDs spread over several disks, next to live data.
#[tokio::test(flavor = "multi_thread")]
async fn sweep_deletes_only_the_dead_objects_data() {
    let cluster = TestCluster::new(4, ErasureCode::Copies).await;
    cluster.settled().await;
    let first = cluster.write(20_000).await;
    let second = cluster.write(9_000).await;
    let alive = cluster.write(9_000).await;
    let stored = |(block, _): &(Block, Bytes)| StoredData {
        data_id: Bytes::copy_from_slice(&block.data.0),
        bytes: block.bytes as u64,
        block_bytes: 4 << 20,
        code: 0,
        key_id: Bytes::new(),
    };
    let details = Details { stored: vec![stored(&first), stored(&second)], ..Details::default() };
    let mut change = Change::default();
    release_data(&Head { summary: HeadSummary::default(), details, inline: Bytes::new() }, &mut change);
    let [Write::Put { value, .. }] = &change.writes[..] else { panic!("{change:?}") };
    // Make the record due, as if the grace period had passed.
    let writes = vec![Write::Put { key: keys::garbage(0, first.0.data), value: value.clone() }];
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), GRACE_S);
    assert!(!sweeper.sweep().await.unwrap(), "unexpected extra page");
    let block_count =
        |data: DataId| cluster.disks().iter().map(|disk| disk.disk().blocks_of(data).len()).sum::<usize>();
    assert_eq!([first.0.data, second.0.data, alive.0.data].map(block_count), [0, 0, 3]);
    assert_eq!(cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_disk_drops_swept_data_and_keeps_unrecorded_data() {
    let cluster = TestCluster::new(2, ErasureCode::Copies).await;
    cluster.settled().await;
    let data = cluster.write(20_000).await.0.data;
    let unknown = cluster.write(20_000).await;
    let away = |record| Some(DiskRecord { state: DiskState::Away, ..record });
    cluster.blocks.disks().cluster().change_disk(cluster.id(1), away).await.unwrap();
    cluster.wait_for_view(|view| view.active_disks().count() == 1).await;
    let value = metadata_store::encode(&GarbageRecord::new(&[data], 0)).unwrap();
    let writes = vec![Write::Put { key: keys::garbage(0, data), value }];
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), GRACE_S);
    sweeper.sweep().await.unwrap();
    cluster.reached.notify_one();
    cluster.wait_for_view(|view| view.active_disks().count() == 2).await;
    sweeper.sweep().await.unwrap();
    assert!(cluster.disks().iter().all(|disk| disk.disk().blocks_of(data).is_empty()));
    for prefix in [keys::GARBAGE, keys::MISSED] {
        assert_eq!(cluster.store.scan(prefix, 0, None).await.unwrap().records, []);
    }
    cluster.check(&[unknown]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sweep_waits_for_cluster_view() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let record =
        metadata_store::encode(&GarbageRecord { data: vec![Uuid::nil()], ..GarbageRecord::default() })
            .unwrap();
    let writes = vec![Write::Put { key: keys::garbage(0, DataId([0; 16])), value: record }];
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let disks = Disks::new(cluster.disks().to_vec(), Cluster::new(cluster.store.clone()), Peers::new(None));
    let sweeper = sweeper(&cluster, disks, GRACE_S);
    sweeper.sweep().await.unwrap();
    assert_eq!(cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records.len(), 1);
    assert!(sweeper.metrics.late_s.get() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_clock_does_not_sweep_early() {
    let test_cluster = TestCluster::new(1, ErasureCode::Copies).await;
    test_cluster.settled().await;
    let data = test_cluster.write(20_000).await.0.data;
    let value = metadata_store::encode(&GarbageRecord::new(&[data], 0)).unwrap();
    // A process whose clock is two days behind has just started writing this data.
    let writes = vec![Write::Put { key: keys::garbage(clock::unix_s() - 24 * 3_600, data), value }];
    test_cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let cluster = test_cluster.blocks.disks().cluster().clone();
    let disks = Disks::new(test_cluster.disks().to_vec(), cluster, Peers::new(None));
    let sweeper = sweeper(&test_cluster, disks, GRACE_S);
    for (behind_ms, is_present) in [(2 * 24 * 3_600 * 1_000, true), (0, false)] {
        sweeper.disks.peers().set_clock_lag(behind_ms);
        sweeper.sweep().await.unwrap();
        assert_eq!(
            !test_cluster.disks()[0].disk().blocks_of(data).is_empty(),
            is_present,
            "{behind_ms} ms behind"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sweep_processes_every_page_of_releases() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let data = DataId([7; 16]);
    let value = metadata_store::encode(&GarbageRecord::new(&[data], 0)).unwrap();
    let share = metadata_store::encode(&ShareRecord { holders: 1_000 }).unwrap();
    let releases = (0..=RECORDS_MAX as u64)
        .map(|number| Write::Put { key: keys::released(data, number), value: value.clone() });
    let writes = releases.chain([Write::Put { key: keys::share(data), value: share }]).collect();
    cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), GRACE_S);
    assert!(sweeper.sweep().await.unwrap(), "one release should remain");
    assert!(!sweeper.sweep().await.unwrap());
    let share: ShareRecord = cluster.store.fetch(&keys::share(data)).await.unwrap().decode().unwrap();
    assert_eq!(share.holders, 1_000 - RECORDS_MAX as u64 - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_data_is_deleted_with_last_reference() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let objects = cluster.objects();
    let content = Bytes::from(vec![7; 30_000]);
    objects.create_bucket(DEFAULT_PROJECT, "photos", false).await.unwrap();
    let bucket = objects.catalog.fetch_bucket("photos").await.unwrap().unwrap();
    let data = stream::iter([Ok::<_, std::io::Error>(content.clone())]);
    let received = objects.receive(data, None, Digests::new(None, None), None).await.unwrap();
    let details = Details::default();
    let summary =
        objects.put(bucket.clone(), "a", received, details.clone(), &Condition::None).await.unwrap();
    for copy in ["b", "c"] {
        let source = (&bucket, "a", &summary);
        assert!(objects.share(source, &bucket, copy, &details, &Condition::None).await.unwrap().is_some());
    }
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), 0);
    for (key, survivor) in [("a", "b"), ("c", "b"), ("b", "")] {
        objects.delete(bucket.clone(), key, &Condition::None).await.unwrap();
        sweeper.sweep().await.unwrap();
        let Ok(head) = objects.head(&bucket, survivor).await else { continue };
        let chunks: Vec<_> = objects.read(&head, 0..30_000, None).try_collect().await.unwrap();
        assert_eq!(chunks.concat(), content, "after deleting {key}");
    }
    let blocks = || cluster.disks()[0].disk().blocks(None, 10);
    assert_eq!(blocks(), []);
    assert_eq!(cluster.store.scan("/lightningstor/shares/", 0, None).await.unwrap().records, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_retain_garbage_and_oldest_is_evicted_first() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let holds = BackupHolds::new(&cluster.store, keys::PREFIX);
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), 0);
    let mut data = Vec::new();
    // The second entry alone exceeds any budget.
    for (bytes, backup) in [(1, "monday"), (1 << 60, "tuesday"), (1, "wednesday")] {
        let id = cluster.write(9_000).await.0.data;
        let mut change = Change::default();
        schedule_deletion(&GarbageRecord::new(&[id], bytes), &mut change);
        cluster.commits.commit(change).await.unwrap();
        holds.create(backup, "/backups", clock::unix_ms()).await.unwrap();
        data.push(id);
    }
    let presence =
        || data.iter().map(|data| !cluster.disks()[0].disk().blocks_of(*data).is_empty()).collect::<Vec<_>>();
    sweeper.sweep_all().await;
    assert_eq!(presence(), [false, true, true]);
    for _ in 0..4 {
        sweeper.sweep_all().await;
    }
    assert_eq!(presence(), [false, false, true]);
    let incomplete: Vec<_> = holds.list().await.unwrap().0.iter().map(|hold| hold.is_incomplete).collect();
    assert_eq!(incomplete, [true, false, false]);
    holds.remove("tuesday").await.unwrap();
    sweeper.sweep_all().await;
    assert_eq!(presence(), [false; 3]);
    assert_eq!(cluster.store.scan(keys::RETAINED, 0, None).await.unwrap().records, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn misdated_garbage_is_swept_after_a_whole_period() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let sweeper = sweeper(&cluster, cluster.blocks.disks().clone(), 0);
    let mut periods = sweeper.periods();
    for is_pending in [false, true] {
        let data = cluster.write(20_000).await.0.data;
        let value =
            metadata_store::encode(&GarbageRecord { is_pending, ..GarbageRecord::new(&[data], 0) }).unwrap();
        let writes = vec![Write::Put { key: keys::garbage(clock::unix_s() + 365 * 86_400, data), value }];
        cluster.commits.commit(Change { writes, ..Change::default() }).await.unwrap();
        for is_present in [true, is_pending] {
            for period in &mut periods {
                sweeper.sweep_misdated(period).await.unwrap();
            }
            assert_eq!(!cluster.disks()[0].disk().blocks_of(data).is_empty(), is_present);
        }
    }
}
