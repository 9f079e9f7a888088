//! Disks that are lost, damaged, new or emptied, or hang, all in one process.

use std::{fs, iter::repeat_with, os::unix::fs::FileExt as _, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use lightningstor_extents::{BlockId, DataId};
use metadata_store::MetadataStore as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::timeout;
use uuid::Uuid;

use super::Repair;
use crate::{
    blocks::{Block, BlockError},
    metadata::{
        keys,
        records::{DiskRecord, DiskState},
    },
    placement::{ErasureCode, GROUPS},
    shards::ShardId,
    test_cluster::{TestCluster, wait_for},
    throttle::Throttle,
};

/// Writes so many blocks, each so much longer than the one before.
async fn written(site: &TestCluster, blocks: usize, longer: usize) -> Vec<(Block, Bytes)> {
    let bytes = (0..blocks).map(|number| 10_000 + longer * number);
    stream::iter(bytes).map(|bytes| site.write(bytes)).buffered(16).collect().await
}

async fn put_state(site: &TestCluster, disk: usize, state: DiskState) {
    let change = |record| Some(DiskRecord { state, ..record });
    site.blocks.disks().cluster().change_disk(site.id(disk), change).await.unwrap();
}

/// How many of the shards that there should be are on their disks.
fn shards(site: &TestCluster, written: &[(Block, Bytes)]) -> usize {
    let view = site.blocks.disks().cluster().view();
    let of_block = |(block, _): &(Block, Bytes)| {
        let Block { data, number, code, .. } = *block;
        let id = |shard| ShardId { data, number, code, shard };
        let slots = view.map.groups()[id(0).group()].iter().enumerate();
        let is_there = slots.filter(|(place, slot)| {
            let disk = slot.and_then(|slot| site.disks().iter().find(|disk| disk.id() == slot.disk));
            code.shard_of(*place).is_some_and(|shard| disk.is_some_and(|disk| disk.has(id(shard).on_disk())))
        });
        is_there.count()
    };
    written.iter().map(of_block).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lost_disks_are_made_again_from_the_others() {
    let site = TestCluster::new(8, ErasureCode::FourAndTwo).await;
    site.settled().await;
    let written = written(&site, 40, 7_919).await;
    assert!(written.iter().all(|(block, _)| block.code == ErasureCode::FourAndTwo));
    for disk in [1, 6] {
        put_state(&site, disk, DiskState::Away).await;
        let disk = site.disks()[disk].disk();
        disk.delete(disk.blocks(None, usize::MAX)).await.unwrap();
    }
    site.check(&written).await;
    site.settled().await;
    assert_eq!(shards(&site, &written), 40 * 6);
    site.check(&written).await;
}

/// Has a disk fail: it finds no place for anything new, and not for want of room.
async fn fail(site: &TestCluster, disk: usize) {
    let folder = site.folder.path().join(format!("disk-{disk}"));
    fs::rename(&folder, folder.with_extension("lost")).unwrap();
    let (disk, mut written) = (site.disks()[disk].disk(), Vec::new());
    loop {
        let block = BlockId { data: DataId(Uuid::now_v7().into_bytes()), index: 0 };
        if disk.write(block, vec![7_u8; 4 << 20].into()).await.is_err() {
            return disk.forget(&written);
        }
        written.push(block);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_that_fails_is_replaced_and_holds_up_no_deletion() {
    let site = TestCluster::new(4, ErasureCode::Copies).await;
    site.settled().await;
    let written = written(&site, 20, 7_919).await;
    fail(&site, 1).await;
    let (failed, disks) = (site.id(1), site.blocks.disks());
    assert!(!disks.takes_data(failed) && disks.takes_data(site.id(0)));
    site.reached.notify_one();
    site.until(|view| view.disks[&failed].record.state == DiskState::Failed).await;
    site.settled().await;
    let view = disks.cluster().view();
    assert!(view.map.groups().iter().flatten().flatten().all(|slot| slot.disk != failed));
    assert_eq!(shards(&site, &written), 20 * 3);
    site.check(&written).await;
    let (all, data): (Vec<_>, _) = (view.with_data().collect(), written[0].0.data);
    assert!(all.contains(&failed));
    while disks.delete(&all, &[data]).await.unwrap() > 0 {}
    assert!(site.disks().iter().all(|disk| disk.disk().blocks_of(data).is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn four_of_six_disks_take_new_data_in_three_copies() {
    let site = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    site.settled().await;
    fail(&site, 1).await;
    fail(&site, 4).await;
    let written = written(&site, 40, 79).await;
    for (block, _) in &written {
        let copies = site.disks().iter().filter(|disk| !disk.disk().blocks_of(block.data).is_empty());
        assert_eq!(block.code, ErasureCode::Copies);
        assert!(copies.count() >= 3, "{block:?}");
    }
    site.check(&written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_disks_that_hang_if_another_has_the_data() {
    let site = TestCluster::new(3, ErasureCode::Copies).await;
    site.settled().await;
    // No more than 1 MiB at a time is read from the page cache without waiting.
    let written: Vec<_> = stream::iter(0..20).then(|_| site.write((1 << 20) + 1)).collect().await;
    let _hanging = (site.disks()[0].hang().await, site.disks()[1].hang().await);
    // Half a second for each disk that is asked in vain would be ten.
    let read = timeout(Duration::from_secs(4), site.check(&written)).await;
    assert!(read.is_ok(), "reads have waited");
}

#[tokio::test(flavor = "multi_thread")]
async fn mended_disk_comes_back_like_one_that_was_away() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let unrecorded = [site.write(20_000).await];
    let failed = |record| Some(DiskRecord { failure: Some("it is broken".to_owned()), ..record });
    site.blocks.disks().cluster().change_disk(site.id(0), failed).await.unwrap();
    site.until(|view| view.disks.values().all(|known| known.record.state == DiskState::Failed)).await;
    let site = site.restart(1, ErasureCode::Copies).await;
    site.until(|view| view.disks.values().all(|known| known.record.state == DiskState::Used)).await;
    assert!(!site.blocks.disks().cluster().view().has_failed(site.id(0)));
    let dead = site.store.scan(keys::DEAD, 0, None).await.unwrap().records;
    assert!(dead.is_empty(), "a missing record is no reason to delete: {dead:?}");
    site.check(&unrecorded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_that_was_taken_for_away_is_used_again_once_it_is_reached() {
    let site = TestCluster::new(4, ErasureCode::Copies).await;
    site.settled().await;
    put_state(&site, 1, DiskState::Away).await;
    site.until(|view| view.used().count() == 3).await;
    site.reached.notify_one();
    site.until(|view| view.used().count() == 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_that_was_away_gives_others_nothing_before_it_is_used_again() {
    let site = TestCluster::new(4, ErasureCode::Copies).await;
    site.settled().await;
    let Block { data, number, code, .. } = site.write(20_000).await.0;
    let block = ShardId { data, number, code, shard: 0 }.on_disk();
    let holder = site.disks().iter().position(|disk| disk.has(block)).unwrap();
    put_state(&site, holder, DiskState::Away).await;
    site.until(|view| view.used().count() == 3).await;
    site.settled().await;
    let (disk, blocks) = (site.disks()[holder].clone(), site.blocks.clone());
    let repair = Repair { disk, blocks, pace: Arc::new(Throttle::new(u64::MAX)) };
    repair.trim(&site.blocks.disks().cluster().view()).await.unwrap();
    assert!(site.disks()[holder].has(block), "it was left to the others");
}

/// As with blocks that were written by an older map.
#[tokio::test(flavor = "multi_thread")]
async fn full_disk_keeps_no_other_disk_from_getting_what_it_should_have() {
    let site = TestCluster::with_full(5, ErasureCode::Copies, 4).await;
    site.settled().await;
    let view = site.blocks.disks().cluster().view();
    let has =
        |group: usize, disk| view.map.groups()[group].iter().flatten().any(|slot| slot.disk == site.id(disk));
    let is_of_kind = |group, source, is_refused| !has(group, source) && has(group, 4) == is_refused;
    // Which disks share groups depends on their ids, and on the order in which they have joined.
    let has_kind = |source, is_refused| (0..GROUPS).any(|group| is_of_kind(group, source, is_refused));
    let source = (0..4).find(|source| has_kind(*source, false) && has_kind(*source, true)).unwrap();
    let any = || ShardId {
        data: DataId(Uuid::now_v7().into_bytes()),
        number: 0,
        code: ErasureCode::Copies,
        shard: 0,
    };
    let mut written = Vec::new();
    for is_refused in [false, true] {
        for shard in repeat_with(any).filter(|shard| is_of_kind(shard.group(), source, is_refused)).take(60) {
            site.disks()[source].disk().write(shard.on_disk(), Bytes::from_static(b"data")).await.unwrap();
            written.push((shard.on_disk(), is_refused));
        }
    }
    let (disk, blocks) = (site.disks()[source].clone(), site.blocks.clone());
    let repair = Repair { disk, blocks, pace: Arc::new(Throttle::new(u64::MAX)) };
    repair.trim(&view).await.unwrap();
    for (block, is_left) in written {
        let there: Vec<_> = site.disks().iter().map(|disk| disk.has(block)).collect();
        assert_eq!(there[source], is_left, "{block} is on {there:?}");
        assert!(
            (0..4).filter(|disk| *disk != source && there[*disk]).count() >= 2,
            "{block} is on {there:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_moves_to_new_disks_and_leaves_the_old_one() {
    let site = TestCluster::new(1, ErasureCode::FourAndTwo).await;
    site.settled().await;
    assert!(!site.blocks.disks().cluster().view().can_empty(site.id(0), false), "there is no other disk");
    let written = written(&site, 20, 7_919).await;
    assert!(written.iter().all(|(block, _)| block.code == ErasureCode::Copies));
    // Three copies of what was one, as soon as there are disks for them.
    let site = site.restart(5, ErasureCode::FourAndTwo).await;
    site.settled().await;
    assert_eq!(shards(&site, &written), 20 * 3);
    let view = site.blocks.disks().cluster().view();
    assert!(view.can_empty(site.id(0), false), "four others can take its data");
    put_state(&site, 0, DiskState::Draining).await;
    site.settled().await;
    assert_eq!(shards(&site, &written), 20 * 3);
    site.check(&written).await;
    let old = site.disks()[0].disk().clone();
    wait_for("the old disk is empty", || old.blocks(None, 1).is_empty()).await;
    site.check(&written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_blocks_are_never_served_and_made_anew() {
    let site = TestCluster::new(3, ErasureCode::TwoAndOne).await;
    site.settled().await;
    let count: u16 = photon_testkit::cases(100, 1_000);
    let written = written(&site, count.into(), 79).await;
    let folder = site.folder.path().join("disk-1");
    let site = site.restart(3, ErasureCode::TwoAndOne).await;
    // One byte in each record of a disk, behind the back of its process.
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|kind| kind == "extent") {
            let mut bytes = fs::read(&path).unwrap();
            let records =
                bytes.windows(4).enumerate().filter(|(at, head)| at % 4_096 == 0 && head == b"LSR2");
            let records: Vec<_> = records.map(|(at, _)| at).collect();
            records.into_iter().for_each(|at| bytes[at + 100] ^= 1);
            fs::write(&path, bytes).unwrap();
        }
    }
    site.check(&written).await;
    let disk = site.disks()[1].clone();
    let blocks = disk.disk().blocks(None, usize::MAX);
    assert_eq!(blocks.len(), usize::from(count));
    wait_for("all blocks are as they were", || {
        blocks.iter().all(|block| disk.disk().read(*block, 0..usize::MAX).is_ok())
    })
    .await;
    site.check(&written).await;
    let counts = disk.counts();
    wait_for("all are counted", || counts.damaged.get().min(counts.repaired.get()) >= u64::from(count)).await;
}

fn new_block(code: ErasureCode, bytes: usize) -> (Block, Bytes) {
    let data = DataId(Uuid::now_v7().into_bytes());
    (Block { data, number: 0, code, bytes }, (0..251).cycle().take(bytes).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_that_began_as_four_and_two_goes_on_in_copies() {
    let site = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    site.settled().await;
    let (block, sent) = new_block(site.blocks.code(), 30_001);
    fail(&site, 1).await;
    fail(&site, 4).await;
    site.blocks.write(block, &sent).await.unwrap();
    assert_eq!(site.blocks.read(block, 7_000..30_001).await.unwrap(), sent[7_000..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_with_a_full_disk_refuses_data_that_would_have_one_copy() {
    let site = TestCluster::with_full(2, ErasureCode::Copies, 1).await;
    site.settled().await;
    let (block, sent) = new_block(ErasureCode::Copies, 9_000);
    assert!(matches!(site.blocks.write(block, &sent).await, Err(BlockError::Full)));
    assert!(crate::health::warnings(site.blocks.disks(), site.id(1))[0].starts_with("is full"));
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_leave_down_to_one_and_shards_become_copies_on_the_way() {
    let site = TestCluster::new(6, ErasureCode::FourAndTwo).await;
    site.settled().await;
    let written = written(&site, 20, 79).await;
    for leaving in [0..3, 3..5] {
        for disk in leaving.clone() {
            let leave =
                |record| Some(DiskRecord { state: DiskState::Draining, reduces_redundancy: true, ..record });
            site.blocks.disks().cluster().change_disk(site.id(disk), leave).await.unwrap();
        }
        let (left, staying) = site.disks().split_at(leaving.end);
        wait_for("the disks are empty", || left.iter().all(|disk| disk.usage().used_bytes == 0)).await;
        wait_for("the others have a copy each", || {
            staying
                .iter()
                .all(|disk| disk.usage().four_and_two_bytes == 0 && disk.disk().blocks(None, 99).len() == 20)
        })
        .await;
        site.check(&written).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_anywhere_in_an_extent_costs_nothing_with_redundancy() {
    for (seed, (disks, code)) in
        (0..6).zip([(2, ErasureCode::Copies), (3, ErasureCode::TwoAndOne)].into_iter().cycle())
    {
        let (site, mut random) = (TestCluster::new(disks, code).await, StdRng::seed_from_u64(seed));
        site.settled().await;
        let written = written(&site, 20, 997).await;
        let file = fs::File::options()
            .write(true)
            .open(site.disks()[0].disk().folder().join("00000001.extent"))
            .unwrap();
        let at = if seed == 0 { 0 } else { random.random_range(0..200_000) };
        match seed % 3 {
            0 => file.write_all_at(&vec![0; 20_000], at).unwrap(),
            1 => file.write_all_at(&random.random::<[u8; 9_000]>(), at).unwrap(),
            _ => file.set_len(at).unwrap(),
        }
        site.check(&written).await;
        site.restart(disks, code).await.check(&written).await;
    }
}
