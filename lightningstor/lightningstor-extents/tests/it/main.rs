//! Disk tests, including a model check that acknowledged writes survive crashes and restarts.

#![expect(clippy::unwrap_used, reason = "tests")]

mod damage;
mod observer;
mod open_files;
mod small_disk;

use std::{collections::BTreeMap, fs, path::Path};

use bytes::Bytes;
use futures::future::join_all;
use lightningstor_extents::{BlockId, Buffer, DataId, Disk, OpenError, Options, ReadError, WriteError};
use proptest::prelude::*;
use tempfile::TempDir;

const SMALL: Options = Options { extent_bytes: 1 << 20, free_bytes_min: 0 };

fn id(number: u8) -> BlockId {
    BlockId { data: DataId([number; 16]), index: u32::from(number) }
}

fn data(number: u8, bytes: usize) -> Bytes {
    (0..=u8::MAX).cycle().take(bytes).map(|byte| byte.wrapping_add(number)).collect()
}

fn open(dir: &Path) -> Disk {
    Disk::open(dir, &SMALL).unwrap()
}

fn read_block(disk: &Disk, block: BlockId) -> Result<Bytes, ReadError> {
    disk.read(block, 0..usize::MAX)
}

/// Simulates a crash: copies the disk's files and appends unacknowledged bytes to the last extent.
fn crash_image(from: &Path, torn: &[u8]) -> TempDir {
    let dir = TempDir::new().unwrap();
    let mut last = None;
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let to = dir.path().join(path.file_name().unwrap());
        fs::copy(&path, &to).unwrap();
        last = last.max(path.extension().is_some_and(|kind| kind == "extent").then_some(to));
    }
    if let Some(last) = last {
        let mut bytes = fs::read(&last).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |end| end + 1);
        bytes.truncate(used.next_multiple_of(4 << 10));
        bytes.extend(torn);
        fs::write(&last, bytes).unwrap();
    }
    dir
}

#[derive(Debug, Clone)]
enum Step {
    Write(usize),
    Delete(prop::sample::Index),
    Compact,
    Restart,
    Crash(Vec<u8>),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1_usize..90_000).prop_map(Step::Write),
        1 => (90_000_usize..300_000).prop_map(Step::Write),
        4 => any::<prop::sample::Index>().prop_map(Step::Delete),
        2 => Just(Step::Compact),
        1 => Just(Step::Restart),
        1 => prop::collection::vec(any::<u8>(), 0..9_000).prop_map(Step::Crash),
    ]
}

fn run_steps(steps: Vec<Step>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut dir = TempDir::new().unwrap();
        let mut disk = open(dir.path());
        let mut model = BTreeMap::new();
        let mut deleted_blocks = Vec::new();
        for (number, step) in (0..).zip(steps) {
            let should_verify = !matches!(step, Step::Write(_) | Step::Delete(_));
            match step {
                Step::Write(bytes) => {
                    let data = data(number, bytes);
                    disk.write(id(number), data.clone()).await.unwrap();
                    model.insert(number, data);
                }
                Step::Delete(choice) if !model.is_empty() => {
                    let number = *model.keys().nth(choice.index(model.len())).unwrap();
                    disk.delete(vec![id(number)]).await.unwrap();
                    model.remove(&number);
                    deleted_blocks.push(number);
                }
                Step::Delete(_) => {}
                Step::Compact => while disk.compact().await.unwrap() || disk.summarize() {},
                Step::Restart => {
                    drop(disk);
                    disk = open(dir.path());
                }
                Step::Crash(torn) => {
                    let crash_dir = crash_image(dir.path(), &torn);
                    drop(disk);
                    dir = crash_dir;
                    disk = open(dir.path());
                }
            }
            for (number, data) in model.iter().filter(|_| should_verify) {
                assert_eq!(read_block(&disk, id(*number)).unwrap(), data, "block {number}");
                let cached = disk.read_cached(id(*number), 0..usize::MAX);
                assert!(cached.is_none_or(|cached| cached == *data), "block {number}");
            }
            assert!(deleted_blocks.iter().all(|number| !disk.has(id(*number))), "a deleted block came back");
        }
        assert_eq!(disk.usage().unwrap().blocks, model.len());
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(6, 32), ..ProptestConfig::default() })]

    #[test]
    fn disk_matches_model(steps in prop::collection::vec(step(), 1..60)) {
        run_steps(steps);
    }
}

#[tokio::test]
async fn range_reads_return_requested_bytes() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    let expected = data(1, 200_000);
    disk.write(id(1), expected.clone()).await.unwrap();
    for range in [0..1, 65_535..65_537, 65_536..131_072, 199_999..200_000, 0..200_000, 100..100] {
        assert_eq!(disk.read(id(1), range.clone()).unwrap(), expected[range.clone()], "{range:?}");
    }
    assert_eq!(disk.read(id(1), 199_999..300_000).unwrap(), expected[199_999..]);
    assert!(disk.read(id(1), 300_000..400_000).unwrap().is_empty());
}

/// Large blocks take the zero-copy path, and the others are copied.
#[tokio::test]
async fn blocks_in_pooled_buffers_round_trip() {
    let dir = TempDir::new().unwrap();
    let disk = Disk::open(dir.path(), &Options { extent_bytes: 8 << 20, ..SMALL }).unwrap();
    let sizes = [1 << 20, 10, 300_000, 1 << 20, 65_536, 5_000, 4 << 20, 700_001];
    let blocks: Vec<_> = (1..).zip(sizes).map(|(number, bytes)| (id(number), data(number, bytes))).collect();
    let writes = blocks.iter().map(|(block, expected)| {
        let mut buffer = Buffer::new(expected.len());
        buffer.as_mut().copy_from_slice(expected);
        disk.write(*block, buffer.freeze())
    });
    for result in join_all(writes).await {
        result.unwrap();
    }
    drop(disk);
    let disk = open(dir.path());
    for (block, expected) in &blocks {
        assert!(read_block(&disk, *block).unwrap() == *expected, "{} bytes", expected.len());
    }
}

#[tokio::test]
async fn damage_is_detected_and_spares_other_blocks() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    drop(disk);
    let file = dir.path().join("00000001.extent");
    let original = fs::read(&file).unwrap();
    // Damage the middle of the second block, then its header.
    for (offset, readable_chunks) in [(4_096 * 39 + 100_000, 1), (4_096 * 38 + 20, 0)] {
        let mut bytes = original.clone();
        bytes[offset] ^= 1;
        fs::write(&file, bytes).unwrap();
        let disk = open(dir.path());
        assert_eq!(read_block(&disk, id(1)).unwrap(), data(1, 150_000));
        assert_eq!(read_block(&disk, id(3)).unwrap(), data(3, 150_000));
        assert!(read_block(&disk, id(2)).is_err(), "byte {offset} was changed");
        let first = disk.read(id(2), 0..10);
        assert_eq!(usize::from(first.is_ok()), readable_chunks, "{first:?}");
    }
}

/// Simulates a power failure: preallocated pages that never reached the disk read as zeros.
fn lose_pages(dir: &Path, pages: std::ops::Range<usize>) {
    let file = dir.join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    bytes[pages.start * 4_096..pages.end * 4_096].fill(0);
    fs::write(file, bytes).unwrap();
}

/// Compaction rewrites blocks like this.
#[tokio::test]
async fn torn_rewrite_keeps_original_block() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for _ in 0..2 {
        disk.write(id(1), data(1, 150_000)).await.unwrap();
    }
    drop(disk);
    // All of the second record but its first page.
    lose_pages(dir.path(), 39..75);
    assert_eq!(read_block(&open(dir.path()), id(1)).unwrap(), data(1, 150_000));
}

#[tokio::test]
async fn torn_block_is_discarded() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    drop(disk);
    lose_pages(dir.path(), 60..62);
    // The block must stay discarded once its extent is no longer the newest.
    for number in 4..=6 {
        let disk = open(dir.path());
        let present: Vec<_> = (1..number).filter(|number| disk.has(id(*number))).collect();
        assert_eq!(present, (1..number).filter(|number| *number != 2).collect::<Vec<_>>());
        disk.write(id(number), data(number, 10)).await.unwrap();
    }
    let disk = open(dir.path());
    disk.write(id(2), data(2, 150_000)).await.unwrap();
    drop(disk);
    assert_eq!(read_block(&open(dir.path()), id(2)).unwrap(), data(2, 150_000));
}

#[tokio::test]
async fn torn_deletion_is_ignored() {
    let blocks: Vec<_> = (0..250).map(|index| BlockId { data: DataId([1; 16]), index }).collect();
    let large = Options { extent_bytes: 8 << 20, ..SMALL };
    let dir = TempDir::new().unwrap();
    let disk = Disk::open(dir.path(), &large).unwrap();
    for result in join_all(blocks.iter().map(|block| disk.write(*block, data(1, 10)))).await {
        result.unwrap();
    }
    disk.delete(blocks.clone()).await.unwrap();
    drop(disk);
    lose_pages(dir.path(), 252..253);
    let disk = Disk::open(dir.path(), &large).unwrap();
    assert_eq!(disk.blocks(None, 1_000), blocks);
    disk.delete(blocks).await.unwrap();
    drop(disk);
    assert_eq!(open(dir.path()).blocks(None, 1_000), []);
}

#[tokio::test]
async fn damaged_file_header_loses_no_block() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 50_000)).await.unwrap();
    }
    drop(disk);
    let file = dir.path().join("00000001.extent");
    let original = fs::read(&file).unwrap();
    let damage = |offsets: &[usize]| {
        let mut bytes = original.clone();
        offsets.iter().for_each(|offset| bytes[*offset] ^= 1);
        fs::write(&file, &bytes).unwrap();
        bytes
    };
    for offset in [0, 5, 11, 15, 23] {
        damage(&[offset]);
        let disk = open(dir.path());
        assert!(
            (1..=3).all(|number| read_block(&disk, id(number)).unwrap() == data(number, 50_000)),
            "byte {offset}"
        );
    }
    let bytes = damage(&[0, 4_096]);
    let disk = open(dir.path());
    assert_eq!(disk.blocks(None, 9), [id(2), id(3)]);
    disk.write(id(4), data(4, 10)).await.unwrap();
    assert_eq!(fs::read(&file).unwrap(), bytes);
}

#[tokio::test]
async fn unsupported_format_is_rejected_and_left_unchanged() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    disk.write(id(1), data(1, 10)).await.unwrap();
    drop(disk);
    let file = dir.path().join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    for format in [1, 3] {
        bytes[4..8].copy_from_slice(&u32::to_be_bytes(format));
        let crc = crc32fast::hash(&bytes[..20]);
        bytes[20..24].copy_from_slice(&crc.to_be_bytes());
        fs::write(&file, &bytes).unwrap();
        let result = Disk::open(dir.path(), &SMALL);
        assert!(matches!(result, Err(OpenError::Format { found, .. }) if found == format), "{result:?}");
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
}

fn change_byte(dir: &Path, offset: usize) {
    let file = dir.join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    bytes[offset] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn damaged_block_does_not_stop_compaction_of_other_extents() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    // Each extent holds three blocks.
    for number in 1..=6 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    disk.delete([1, 2, 4].map(id).into()).await.unwrap();
    change_byte(dir.path(), 4_096 * 150 + 100_000);
    while disk.compact().await.unwrap() {}
    assert!(!dir.path().join("00000002.extent").exists());
    assert!((5..=6).all(|number| read_block(&disk, id(number)).unwrap() == data(number, 300_000)));
    assert_eq!(disk.read(id(3), 0..10).unwrap(), data(3, 10), "intact chunks stay readable");
}

#[tokio::test]
async fn compaction_sets_aside_extent_with_unrecognized_record() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    disk.delete(vec![id(1)]).await.unwrap();
    // Damage the second block's header.
    change_byte(dir.path(), 4_096 * 38 + 20);
    while disk.compact().await.unwrap() {}
    assert_eq!([1, 2, 3].map(|number| disk.has(id(number))), [false, false, true]);
    let damaged_files = disk.damaged_files();
    assert!(fs::metadata(&damaged_files[0]).unwrap().len() > 450_000);
    drop(disk);
    assert_eq!(open(dir.path()).damaged_files(), damaged_files);
}

#[tokio::test]
async fn compaction_reclaims_deleted_blocks() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for round in 0..10 {
        let writes = (0..40).map(|number| disk.write(id(number), data(round, 100_000)));
        for result in join_all(writes).await {
            result.unwrap();
        }
        if round < 9 {
            disk.delete((0..40).map(id).collect()).await.unwrap();
        }
        while disk.compact().await.unwrap() {}
    }
    let usage = disk.usage().unwrap();
    assert_eq!(usage.blocks, 40);
    let bytes_max = usage.live_bytes + usage.live_bytes / 8 + SMALL.extent_bytes / 32;
    assert!(usage.bytes <= bytes_max, "{usage:?}");
}

/// Models overwrites of large objects, with restarts in between.
#[tokio::test]
async fn deletions_survive_compaction_and_restart() {
    let dir = TempDir::new().unwrap();
    let mut disk = open(dir.path());
    for round in 0..30_u8 {
        disk.write(id(round), data(round, 300_000)).await.unwrap();
        if round > 2 {
            disk.delete(vec![id(round - 3)]).await.unwrap();
        }
        if round % 4 == 3 {
            while disk.compact().await.unwrap() {}
        }
        if round % 5 == 4 {
            drop(disk);
            disk = open(dir.path());
        }
        let present: Vec<_> = (0..=round).filter(|number| disk.has(id(*number))).collect();
        assert_eq!(present, (round.saturating_sub(2)..=round).collect::<Vec<_>>());
    }
}

/// This happens when data moves to another disk and back.
#[tokio::test]
async fn block_rewritten_after_deletion_survives_restart() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    disk.write(id(1), data(1, 300_000)).await.unwrap();
    disk.delete(vec![id(1)]).await.unwrap();
    disk.write(id(1), data(1, 300_000)).await.unwrap();
    assert!(disk.compact().await.unwrap(), "half of the extent is dead");
    drop(disk);
    assert_eq!(read_block(&open(dir.path()), id(1)).unwrap(), data(1, 300_000));
}

#[tokio::test]
async fn full_disk_rejects_writes_but_serves_reads() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    disk.write(id(1), data(1, 10)).await.unwrap();
    assert!(!disk.usage().unwrap().is_full);
    drop(disk);
    let full = Options { free_bytes_min: u64::MAX / 2, ..SMALL };
    let disk = Disk::open(dir.path(), &full).unwrap();
    let result = disk.write(id(2), data(2, 10)).await;
    assert!(matches!(result, Err(WriteError::NoSpace)), "{result:?}");
    assert!(disk.usage().unwrap().is_full);
    assert_eq!(read_block(&disk, id(1)).unwrap(), data(1, 10));
    for bytes in [0, (4 << 20) + 1] {
        let result = disk.write(id(2), data(2, bytes)).await;
        assert!(matches!(result, Err(WriteError::Size { .. })), "{result:?}");
    }
}

#[tokio::test]
async fn full_disk_reclaims_deleted_blocks() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 1..=9 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    drop(disk);
    let full = Options { free_bytes_min: u64::MAX / 2, ..SMALL };
    let disk = Disk::open(dir.path(), &full).unwrap();
    let before = disk.usage().unwrap().bytes;
    disk.delete((1..=8).map(id).collect()).await.unwrap();
    while disk.compact().await.unwrap() {}
    assert!(disk.usage().unwrap().bytes < before / 4, "{:?}", disk.usage());
    assert_eq!(read_block(&disk, id(9)).unwrap(), data(9, 300_000));
}

#[tokio::test]
async fn failed_disk_reports_failure_and_serves_reads() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    disk.write(id(1), data(1, 900_000)).await.unwrap();
    assert!(disk.failure().is_none());
    fs::remove_dir_all(dir.path()).unwrap();
    // This write needs a new extent file.
    let result = disk.write(id(2), data(2, 900_000)).await;
    assert!(matches!(result, Err(WriteError::Failed(_))), "{result:?}");
    assert!(disk.failure().is_some());
    assert_eq!(read_block(&disk, id(1)).unwrap(), data(1, 900_000));
    disk.delete(vec![id(1)]).await.unwrap_err();
    disk.forget(&[id(1)]);
    assert_eq!(disk.blocks(None, 10), []);
}

#[tokio::test]
async fn blocks_are_listed_in_order_and_by_data_id() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    let block = |data, index| BlockId { data: DataId([data; 16]), index };
    let all = [block(1, 0), block(1, u32::MAX), block(2, 7), block(255, 1)];
    for block in all.iter().rev() {
        disk.write(*block, data(1, 10)).await.unwrap();
    }
    assert_eq!(disk.blocks(None, 3), all[..3]);
    assert_eq!(disk.blocks(Some(all[2]), 3), all[3..]);
    assert_eq!(disk.blocks_of(DataId([1; 16])), all[..2]);
    assert_eq!(disk.blocks_of(DataId([3; 16])), []);
}

#[tokio::test]
async fn dir_is_locked_and_has_stable_id() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    Disk::open(dir.path(), &SMALL).unwrap_err();
    let id = disk.id();
    drop(disk);
    assert_eq!(open(dir.path()).id(), id);
    assert_ne!(open(TempDir::new().unwrap().path()).id(), id);
}
