//! Tests conversions between schemes, and the verification before a release.

use futures::future::join;
use tokio::time::Instant;

use super::*;
use crate::{
    metadata::records::SchemeRecord,
    storage::{
        disks::Replaced,
        placement::{Obstacle, Scheme},
    },
};

async fn set_scheme(cluster: &TestCluster, code: ErasureCode) {
    let record =
        SchemeRecord { scheme: code.name().to_owned(), is_set_by_operator: true, converts_all: true };
    cluster.blocks.disks().cluster().set(keys::SCHEME, &record).await.unwrap();
}

fn stored_codes(cluster: &TestCluster) -> Vec<ErasureCode> {
    let blocks = cluster.disks().iter().flat_map(|disk| disk.disk().blocks(None, usize::MAX));
    blocks.map(|block| ShardId::from_block_id(block).unwrap().code).collect()
}

/// The lengths cover every remainder of padding, and reads run during the conversions.
#[tokio::test(flavor = "multi_thread")]
async fn blocks_stay_readable_through_every_conversion() {
    let cluster = TestCluster::new(6, ErasureCode::TwoAndOne).await;
    cluster.settled().await;
    let mut blocks = Vec::new();
    for code in [ErasureCode::FourAndTwo, ErasureCode::Copies, ErasureCode::PaddedTwoAndOne] {
        for bytes in [1, 10_241, 10_305, 10_369, 10_496] {
            let (block, data) = new_block(cluster.blocks.code(), bytes);
            cluster.blocks.write(block, &data).await.unwrap();
            blocks.push((block, data));
        }
        set_scheme(&cluster, code).await;
        let converted = async {
            while stored_codes(&cluster) != vec![code; blocks.len() * code.slots()] {
                cluster.check(&blocks).await;
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(60), converted).await.unwrap();
        let disk = cluster.disks()[0].disk();
        disk.delete(disk.blocks(None, usize::MAX)).await.unwrap();
        for (block, data) in &blocks {
            let range = block.bytes / 3..block.bytes;
            assert_eq!(cluster.blocks.read(*block, range.clone()).await.unwrap(), data[range]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn weaker_setting_does_not_convert_stored_blocks() {
    let cluster = TestCluster::new(3, ErasureCode::Copies).await;
    cluster.settled().await;
    write_blocks(&cluster, 2, 79).await;

    let cluster = cluster.restart(3, ErasureCode::TwoAndOne).await;
    cluster.settled().await;

    assert_eq!(cluster.blocks.code(), ErasureCode::TwoAndOne);
    assert_eq!(cluster.survey().await.model.obstacle(), Some(Obstacle::Consent));
    assert_eq!(stored_codes(&cluster), [ErasureCode::Copies; 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn release_needs_an_intact_witness_that_stays() {
    let cluster = TestCluster::new(2, ErasureCode::Copies).await;
    // Repair ignores this unknown code.
    let block = BlockId { data: DataId([1; 16]), index: u32::MAX };
    let write_both = async || {
        for disk in cluster.disks() {
            disk.disk().write(block, vec![7; 9_000].into()).await.unwrap();
        }
    };
    let release = async |disk: usize| {
        let replaced = Replaced { block, witnesses: vec![(cluster.id(1 - disk), block)] };
        cluster.blocks.disks().release(cluster.id(disk), &[replaced]).await.unwrap()
    };
    write_both().await;
    let extent =
        fs::File::options().write(true).open(cluster.disks()[1].disk().folder().join("00000001.extent"));
    extent.unwrap().write_all_at(b"damage", 6_000).unwrap();
    assert_eq!(release(0).await, 1);

    write_both().await;
    join(release(0), release(1)).await;
    assert!(cluster.disks().iter().any(|disk| disk.has(block)), "each copy was released for the other");

    write_both().await;
    assert_eq!(release(0).await, 0);
    assert!(!cluster.disks()[0].has(block));
}

#[tokio::test(flavor = "multi_thread")]
async fn conversion_keeps_to_the_rate_limit() {
    let cluster = TestCluster::new(3, ErasureCode::Copies).await;
    cluster.settled().await;
    write_blocks(&cluster, 10, 0).await;
    let mut survey = cluster.survey().await;
    survey.model = survey.model.with_scheme(Scheme { code: ErasureCode::TwoAndOne, ..survey.model.scheme });
    let repair = Repair::new(cluster.blocks.clone(), 100_000);
    let started_at = Instant::now();

    Pass::new(&repair, survey).run(&mut BTreeMap::new()).await;

    // The 30 new shards have 5 kB each.
    assert!(started_at.elapsed() > Duration::from_millis(1_400));
}
