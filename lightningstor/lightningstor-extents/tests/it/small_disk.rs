//! Space accounting on a small file system that is really filled.

use lightningstor_extents::{BlockId, Disk, Options, WriteError};

use crate::{data, id, read_block};

const MIB: u64 = 1 << 20;
const OPTIONS: Options = Options { extent_bytes: 1 << 30, free_bytes_min: 4 * MIB };

/// Writes blocks of one size until the disk refuses one, and checks its reports on the way.
async fn fill(disk: &Disk, bytes: usize) -> Vec<BlockId> {
    let content = data(1, bytes);
    let mut blocks = Vec::new();
    for index in 0.. {
        let block = BlockId { index, ..id(1) };
        let before = available_bytes(disk);
        assert_eq!(disk.usage().unwrap().is_full, before < MIB + 8_192);
        if let Err(error) = disk.write(block, content.clone()).await {
            assert!(matches!(error, WriteError::NoSpace), "{error:?}");
            assert!(before < bytes as u64 + 8_192, "refused with {before} bytes available");
            break;
        }
        let stored_bytes = u64::from(disk.block_size(block).unwrap().stored_bytes);
        // A new extent takes one more page.
        assert!([stored_bytes, stored_bytes + 4_096].contains(&(before - available_bytes(disk))));
        blocks.push(block);
    }
    blocks
}

fn available_bytes(disk: &Disk) -> u64 {
    disk.space().unwrap().available_bytes
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disk_regains_space_of_deleted_blocks() {
    for bytes in [100, 10_000, 300_000] {
        let tmpfs = photon_testkit::disk::Disk::of_mib(12);
        let disk = Disk::open(tmpfs.path(), &OPTIONS).unwrap();
        let blocks = fill(&disk, bytes).await;
        // This is too little garbage for ordinary compaction.
        let deleted: Vec<_> = blocks.iter().copied().step_by(12).collect();
        let deleted_bytes =
            deleted.len() as u64 * u64::from(disk.block_size(blocks[0]).unwrap().stored_bytes);
        let before = available_bytes(&disk);
        disk.delete(deleted.clone()).await.unwrap();
        while disk.compact().await.unwrap() {}
        let regained = available_bytes(&disk) - before;
        assert!(regained > deleted_bytes * 9 / 10, "{bytes}: {regained} of {deleted_bytes}");

        drop(disk);
        let disk = Disk::open(tmpfs.path(), &OPTIONS).unwrap();
        let content = data(1, bytes);
        for block in &blocks {
            assert!(read_block(&disk, *block).ok() == (!deleted.contains(block)).then(|| content.clone()));
        }
        disk.delete(blocks).await.unwrap();
        while disk.compact().await.unwrap() {}
        assert!(available_bytes(&disk) > 8 * MIB * 99 / 100, "{bytes}: {:?}", disk.space());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn reclaimable_space_is_what_punching_frees() {
    let tmpfs = photon_testkit::disk::Disk::of_mib(12);
    let disk = Disk::open(tmpfs.path(), &OPTIONS).unwrap();
    let blocks = fill(&disk, 300_000).await;
    disk.delete(vec![blocks[0]]).await.unwrap();
    drop(disk);
    let disk = Disk::open(tmpfs.path(), &OPTIONS).unwrap();
    let before = disk.space().unwrap();
    assert_eq!(before.reclaimable_bytes, 73 * 4_096);

    while disk.compact().await.unwrap() {}

    let after = disk.space().unwrap();
    assert_eq!(after.available_bytes, before.available_bytes + before.reclaimable_bytes);
    assert_eq!(after.reclaimable_bytes, 0);
    drop(disk);
    assert_eq!(Disk::open(tmpfs.path(), &OPTIONS).unwrap().space().unwrap(), after);
}

#[tokio::test]
#[ignore = "needs root"]
async fn extent_larger_than_free_space_is_rewritten() {
    let tmpfs = photon_testkit::disk::Disk::of_mib(6);
    let disk = Disk::open(tmpfs.path(), &OPTIONS).unwrap();
    let blocks = fill(&disk, 100_000).await;
    disk.delete(blocks[..4].to_vec()).await.unwrap();
    assert!(disk.compact().await.unwrap());
    tmpfs.fill_except(MIB);

    while disk.compact().await.unwrap() {}

    assert!(!tmpfs.path().join("00000001.extent").exists());
    assert!(blocks[4..].iter().all(|block| read_block(&disk, *block).is_ok()));
}
