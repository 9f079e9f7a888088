//! Tests repair with lost, damaged, new, draining and stalled disks in one process.

mod conversion;

use std::{collections::BTreeMap, fs, iter::repeat_with, os::unix::fs::FileExt as _, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use lightningstor_extents::{BlockId, DataId};
use metadata_store::MetadataStore as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::timeout;
use uuid::Uuid;

use super::{Pass, Repair};
use crate::{
    metadata::{
        keys,
        records::{DiskRecord, DiskState, FolderRecord},
    },
    storage::{
        blocks::{Block, BlockError},
        placement::{ErasureCode, GROUPS},
        shards::ShardId,
        survey::Listing,
    },
    test_cluster::{TestCluster, wait_for},
};

/// Writes `blocks` blocks, each `step_bytes` longer than the previous one.
async fn write_blocks(cluster: &TestCluster, blocks: usize, step_bytes: usize) -> Vec<(Block, Bytes)> {
    let bytes = (0..blocks).map(|number| 10_000 + step_bytes * number);
    stream::iter(bytes).map(|bytes| cluster.write(bytes)).buffered(16).collect().await
}

async fn put_state(cluster: &TestCluster, disk: usize, state: DiskState) {
    let change = |record| Some(DiskRecord { state, ..record });
    cluster.blocks.disks().cluster().change_disk(cluster.id(disk), change).await.unwrap();
    cluster.wait_for_view(|view| view.disks[&cluster.id(disk)].record.state == state).await;
}

async fn run_pass(cluster: &TestCluster) {
    let repair = Repair::new(cluster.blocks.clone(), u64::MAX);
    Pass::new(&repair, cluster.survey().await).run(&mut BTreeMap::new()).await;
}

async fn can_drain(cluster: &TestCluster, disk: usize) -> bool {
    let survey = cluster.survey().await;
    survey.model.check_drain(survey.view.index_of(cluster.id(disk)).unwrap(), false).is_ok()
}

/// Counts the shards that are on their assigned disks.
fn count_placed_shards(cluster: &TestCluster, written_blocks: &[(Block, Bytes)]) -> usize {
    let view = cluster.blocks.disks().cluster().view();
    let count_for_block = |(block, _): &(Block, Bytes)| {
        let Block { data, number, code, .. } = *block;
        let id = |shard| ShardId { data, number, code, shard };
        let slots = view.map.groups()[id(0).group()].iter().enumerate();
        let placed = slots.filter(|(slot_index, slot)| {
            let disk = slot.and_then(|slot| cluster.disks().iter().find(|disk| disk.id() == slot.disk));
            code.shard_of(*slot_index)
                .is_some_and(|shard| disk.is_some_and(|disk| disk.has(id(shard).on_disk())))
        });
        placed.count()
    };
    written_blocks.iter().map(count_for_block).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lost_disks_are_rebuilt() {
    let cluster = TestCluster::new(8, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 40, 7_919).await;
    assert!(written_blocks.iter().all(|(block, _)| block.code == ErasureCode::FourAndTwo));
    for disk in [1, 6] {
        put_state(&cluster, disk, DiskState::Away).await;
        let disk = cluster.disks()[disk].disk();
        disk.delete(disk.blocks(None, usize::MAX)).await.unwrap();
    }
    cluster.check(&written_blocks).await;
    cluster.settled().await;
    assert_eq!(count_placed_shards(&cluster, &written_blocks), 40 * 6);
    cluster.check(&written_blocks).await;
}

/// Makes a disk fail by moving its directory, so that writes fail with an error other than a full disk.
async fn fail_disk(cluster: &TestCluster, disk: usize) {
    let dir = cluster.dir.path().join(format!("disk-{disk}"));
    fs::rename(&dir, dir.with_extension("lost")).unwrap();
    let disk = cluster.disks()[disk].disk();
    let mut written_blocks = Vec::new();
    loop {
        let block = BlockId { data: DataId(Uuid::now_v7().into_bytes()), index: 0 };
        if disk.write(block, vec![7_u8; 4 << 20].into()).await.is_err() {
            return disk.forget(&written_blocks);
        }
        written_blocks.push(block);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_disk_is_replaced_and_does_not_block_deletion() {
    let cluster = TestCluster::new(4, ErasureCode::Copies).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 20, 7_919).await;
    fail_disk(&cluster, 1).await;
    let failed = cluster.id(1);
    let disks = cluster.blocks.disks();
    assert!(!disks.is_writable(failed) && disks.is_writable(cluster.id(0)));
    cluster.reached.notify_one();
    cluster.wait_for_view(|view| view.disks[&failed].record.state == DiskState::Failed).await;
    cluster.settled().await;
    let view = disks.cluster().view();
    assert!(view.map.groups().iter().flatten().flatten().all(|slot| slot.disk != failed));
    assert_eq!(count_placed_shards(&cluster, &written_blocks), 20 * 3);
    cluster.check(&written_blocks).await;
    let all: Vec<_> = view.readable_disks().collect();
    let data = written_blocks[0].0.data;
    assert!(all.contains(&failed));
    while disks.delete(&all, &[data]).await.unwrap() > 0 {}
    assert!(cluster.disks().iter().all(|disk| disk.disk().blocks_of(data).is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_data_is_replicated_when_two_of_six_disks_fail() {
    let cluster = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    fail_disk(&cluster, 1).await;
    fail_disk(&cluster, 4).await;
    let written_blocks = write_blocks(&cluster, 40, 79).await;
    for (block, _) in &written_blocks {
        let copies = cluster.disks().iter().filter(|disk| !disk.disk().blocks_of(block.data).is_empty());
        assert_eq!(block.code, ErasureCode::Copies);
        assert!(copies.count() >= 3, "{block:?}");
    }
    cluster.check(&written_blocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_skip_stalled_disks() {
    let cluster = TestCluster::new(3, ErasureCode::Copies).await;
    cluster.settled().await;
    // Blocks over 1 MiB bypass the page cache fast path.
    let written_blocks: Vec<_> = stream::iter(0..20).then(|_| cluster.write((1 << 20) + 1)).collect().await;
    let _stalls = (cluster.disks()[0].hang().await, cluster.disks()[1].hang().await);
    // Waiting 500 ms for each stalled disk would take about 10 s in total.
    let result = timeout(Duration::from_secs(4), cluster.check(&written_blocks)).await;
    assert!(result.is_ok(), "reads waited for a stalled disk");
}

#[tokio::test(flavor = "multi_thread")]
async fn repaired_disk_rejoins_after_restart() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let unrecorded = [cluster.write(20_000).await];
    let failed = |record| Some(DiskRecord { failure: Some("it is broken".to_owned()), ..record });
    cluster.blocks.disks().cluster().change_disk(cluster.id(0), failed).await.unwrap();
    cluster
        .wait_for_view(|view| view.disks.values().all(|info| info.record.state == DiskState::Failed))
        .await;
    let cluster = cluster.restart(1, ErasureCode::Copies).await;
    cluster.wait_for_view(|view| view.disks.values().all(|info| info.record.state == DiskState::Used)).await;
    assert!(!cluster.blocks.disks().cluster().view().has_failed(cluster.id(0)));
    let garbage = cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records;
    assert!(garbage.is_empty(), "a missing record is no reason to delete: {garbage:?}");
    cluster.check(&unrecorded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_disk_rejoins_on_leader_contact() {
    let cluster = TestCluster::new(4, ErasureCode::Copies).await;
    cluster.settled().await;
    put_state(&cluster, 1, DiskState::Away).await;
    cluster.wait_for_view(|view| view.active_disks().count() == 3).await;
    cluster.reached.notify_one();
    cluster.wait_for_view(|view| view.active_disks().count() == 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_disk_does_not_hand_off_blocks() {
    let cluster = TestCluster::new(4, ErasureCode::Copies).await;
    cluster.settled().await;
    let Block { data, number, code, .. } = cluster.write(20_000).await.0;
    let block = ShardId { data, number, code, shard: 0 }.on_disk();
    let holder = cluster.disks().iter().position(|disk| disk.has(block)).unwrap();
    put_state(&cluster, holder, DiskState::Away).await;
    cluster.wait_for_view(|view| view.active_disks().count() == 3).await;
    cluster.settled().await;
    run_pass(&cluster).await;
    assert!(cluster.disks()[holder].has(block), "the block was handed off");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_leave_no_group_to_list() {
    let cluster = TestCluster::new(4, ErasureCode::Copies).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 5, 79).await;
    wait_for("all copies are written", || count_placed_shards(&cluster, &written_blocks) == 15).await;
    let model = cluster.survey().await.model;
    assert!(!(0..GROUPS).any(|group| model.is_unsettled(group)));
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_disk_catches_up_without_hints() {
    let cluster = TestCluster::new(3, ErasureCode::TwoAndOne).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 10, 79).await;
    let disk = cluster.disks()[2].disk();
    disk.delete(disk.blocks(None, usize::MAX)).await.unwrap();

    let cluster = cluster.restart(3, ErasureCode::TwoAndOne).await;

    wait_for("the disk has its shards", || count_placed_shards(&cluster, &written_blocks) == 30).await;
}

/// Simulates blocks that were written with a stale map.
#[tokio::test(flavor = "multi_thread")]
async fn full_disk_does_not_block_handoff_to_other_disks() {
    let cluster = TestCluster::with_full_disk(5, ErasureCode::Copies, 4).await;
    cluster.settled().await;
    let blocks: Vec<_> = repeat_with(|| new_block(ErasureCode::Copies, 100)).take(40).collect();
    for (block, data) in &blocks {
        cluster.disks()[0].disk().write(block.shard(0).on_disk(), data.clone()).await.unwrap();
    }
    let count_all = || cluster.disks().iter().map(|disk| disk.disk().blocks(None, 99).len()).sum::<usize>();
    wait_for("each block has three copies", || {
        count_placed_shards(&cluster, &blocks) == 120 && count_all() == 120
    })
    .await;
    cluster.check(&blocks).await;
}

/// A data ID's blocks span several pages, which end at different blocks on each disk.
#[tokio::test(flavor = "multi_thread")]
async fn listing_returns_each_block_once_with_all_pieces() {
    let cluster = TestCluster::new(2, ErasureCode::Copies).await;
    cluster.settled().await;
    let survey = cluster.survey().await;
    for (index, disk) in (0..).zip(cluster.disks()) {
        let blocks = (0..12_000_u32).filter(|number| index == 0 || number % 8 != 0).map(|number| {
            let data = DataId(u128::from(number / 3_000).to_be_bytes());
            // These shards have no slots, so repair leaves them alone.
            ShardId { data, number, code: ErasureCode::FourAndTwo, shard: 4 + index }.on_disk()
        });
        stream::iter(blocks)
            .for_each_concurrent(500, async |block| disk.disk().write(block, "x".into()).await.unwrap())
            .await;
    }
    let mut listing = Listing::new(cluster.blocks.disks(), &survey, &Vec::from_iter(0..GROUPS));
    let mut listed = Vec::new();
    while let Some(blocks) = listing.next().await.unwrap() {
        listed.extend(blocks.iter().map(|(id, pieces)| (id.number, pieces.len())));
    }
    assert!(listed.into_iter().eq((0..12_000).map(|number| (number, 1 + usize::from(number % 8 != 0)))));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_moves_to_new_disks_and_leaves_the_old_one() {
    let cluster = TestCluster::new(1, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    assert!(!can_drain(&cluster, 0).await, "there is no other disk");
    let written_blocks = write_blocks(&cluster, 20, 7_919).await;
    assert!(written_blocks.iter().all(|(block, _)| block.code == ErasureCode::Copies));
    // The single copy becomes three replicas once there are enough disks.
    let cluster = cluster.restart(5, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    assert_eq!(count_placed_shards(&cluster, &written_blocks), 20 * 3);
    assert!(can_drain(&cluster, 0).await, "four others can take its data");
    put_state(&cluster, 0, DiskState::Draining).await;
    cluster.settled().await;
    assert_eq!(count_placed_shards(&cluster, &written_blocks), 20 * 3);
    cluster.check(&written_blocks).await;
    let old = cluster.disks()[0].disk().clone();
    wait_for("the old disk is empty", || old.blocks(None, 1).is_empty()).await;
    cluster.check(&written_blocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_blocks_are_repaired_and_never_served() {
    let cluster = TestCluster::new(3, ErasureCode::TwoAndOne).await;
    cluster.settled().await;
    let count: u16 = photon_testkit::cases(100, 1_000);
    let written_blocks = write_blocks(&cluster, count.into(), 79).await;
    let dir = cluster.dir.path().join("disk-1");
    let cluster = cluster.restart(3, ErasureCode::TwoAndOne).await;
    // Corrupt one byte in every record of a running disk.
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|kind| kind == "extent") {
            let mut bytes = fs::read(&path).unwrap();
            let records =
                bytes.windows(4).enumerate().filter(|(offset, head)| offset % 4_096 == 0 && head == b"LSR2");
            let records: Vec<_> = records.map(|(offset, _)| offset).collect();
            records.into_iter().for_each(|offset| bytes[offset + 100] ^= 1);
            fs::write(&path, bytes).unwrap();
        }
    }
    cluster.check(&written_blocks).await;
    let disk = cluster.disks()[1].clone();
    let blocks = disk.disk().blocks(None, usize::MAX);
    assert_eq!(blocks.len(), usize::from(count));
    wait_for("all blocks are repaired", || {
        blocks.iter().all(|block| disk.disk().read(*block, 0..usize::MAX).is_ok())
    })
    .await;
    cluster.check(&written_blocks).await;
    let counts = disk.counts();
    wait_for("all repairs are counted", || {
        counts.damaged.get().min(counts.repaired.get()) >= u64::from(count)
    })
    .await;
}

fn new_block(code: ErasureCode, bytes: usize) -> (Block, Bytes) {
    let data = DataId(Uuid::now_v7().into_bytes());
    (Block { data, number: 0, code, bytes }, (0..251).cycle().take(bytes).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_coded_write_falls_back_to_replicas() {
    let cluster = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    let (block, data) = new_block(cluster.blocks.code(), 30_001);
    fail_disk(&cluster, 1).await;
    fail_disk(&cluster, 4).await;
    cluster.blocks.write(block, &data).await.unwrap();
    assert_eq!(cluster.blocks.read(block, 7_000..30_001).await.unwrap(), data[7_000..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_with_full_disk_rejects_writes() {
    let cluster = TestCluster::new(2, ErasureCode::Copies).await;
    cluster.settled().await;
    let cluster = cluster.restart_with_full_disk(2, ErasureCode::Copies, Some(1)).await;
    let (block, data) = new_block(ErasureCode::Copies, 9_000);
    assert!(matches!(cluster.blocks.write(block, &data).await, Err(BlockError::Full)));
    assert!(
        crate::background::health::warnings(cluster.blocks.disks(), cluster.id(1))[0].starts_with("is full")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn full_new_disk_stays_a_standby() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;

    let cluster = cluster.restart_with_full_disk(2, ErasureCode::Copies, Some(1)).await;
    cluster.settled().await;

    cluster.check(&write_blocks(&cluster, 5, 79).await).await;
    let advice = cluster.survey().await.copies_advice().unwrap();
    assert!(
        advice.problem.contains(&cluster.id(1).to_string()) && advice.problem.contains("disk-1"),
        "{advice:?}"
    );
    assert!(advice.fix.contains("--at-least 2") && advice.fix.contains("--at-most 1"), "{advice:?}");
}

/// The records of an earlier release have neither folders nor a promise.
#[tokio::test(flavor = "multi_thread")]
async fn upgraded_cloud_keeps_the_promise_of_its_disks() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let cluster = cluster.restart_with_full_disk(2, ErasureCode::Copies, Some(1)).await;
    assert_eq!(cluster.survey().await.model.topology.promise().copies, 1);
    let records = cluster.blocks.disks().cluster();
    let key = keys::folder(cluster.id(1));
    let (_, version) = records.get::<FolderRecord>(&key).await.unwrap();
    assert!(records.delete(&key, version).await.unwrap());
    cluster.wait_for_view(|view| view.promise.is_none() && view.topology.promise().copies == 2).await;

    let cluster = cluster.restart_with_full_disk(2, ErasureCode::Copies, Some(1)).await;

    cluster.wait_for_view(|view| view.promise.as_ref().is_some_and(|promise| promise.copies == 2)).await;
    assert!(cluster.survey().await.copies_advice().unwrap().fix.contains("--at-most 1 --reduce-redundancy"));
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_without_a_record_joins_with_its_data() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 5, 79).await;
    cluster.blocks.disks().cluster().change_disk(cluster.id(0), |_record| None).await.unwrap();

    let cluster = cluster.restart(1, ErasureCode::Copies).await;

    cluster.check(&written_blocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_to_one_disk_recodes_shards_as_replicas() {
    let cluster = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    cluster.settled().await;
    let written_blocks = write_blocks(&cluster, 20, 79).await;
    for leaving in [0..3, 3..5] {
        for disk in leaving.clone() {
            let leave =
                |record| Some(DiskRecord { state: DiskState::Draining, reduces_redundancy: true, ..record });
            cluster.blocks.disks().cluster().change_disk(cluster.id(disk), leave).await.unwrap();
        }
        let (drained, remaining) = cluster.disks().split_at(leaving.end);
        wait_for("the disks are empty", || drained.iter().all(|disk| disk.usage().used_bytes == 0)).await;
        wait_for("the others have a copy each", || {
            remaining
                .iter()
                .all(|disk| disk.usage().four_and_two_bytes == 0 && disk.disk().blocks(None, 99).len() == 20)
        })
        .await;
        cluster.check(&written_blocks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redundancy_masks_arbitrary_extent_damage() {
    for (seed, (disks, code)) in
        (0..6).zip([(2, ErasureCode::Copies), (3, ErasureCode::TwoAndOne)].into_iter().cycle())
    {
        let cluster = TestCluster::new(disks, code).await;
        let mut rng = StdRng::seed_from_u64(seed);
        cluster.settled().await;
        let written_blocks = write_blocks(&cluster, 20, 997).await;
        let file = fs::File::options()
            .write(true)
            .open(cluster.disks()[0].disk().folder().join("00000001.extent"))
            .unwrap();
        let offset = if seed == 0 { 0 } else { rng.random_range(0..200_000) };
        match seed % 3 {
            0 => file.write_all_at(&vec![0; 20_000], offset).unwrap(),
            1 => file.write_all_at(&rng.random::<[u8; 9_000]>(), offset).unwrap(),
            _ => file.set_len(offset).unwrap(),
        }
        cluster.check(&written_blocks).await;
        cluster.restart(disks, code).await.check(&written_blocks).await;
    }
}
