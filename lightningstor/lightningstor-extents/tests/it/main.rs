//! A disk against a model of it: what was acknowledged is there, whole, whatever happens to the process.

#![expect(clippy::unwrap_used, reason = "tests")]

mod damage;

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

fn open(folder: &Path) -> Disk {
    Disk::open(folder, &SMALL).unwrap()
}

fn whole(disk: &Disk, block: BlockId) -> Result<Bytes, ReadError> {
    disk.read(block, 0..usize::MAX)
}

/// What a crash leaves: the files as they are, and behind the end of the last one something that was never acknowledged.
fn crashed(from: &Path, torn: &[u8]) -> TempDir {
    let folder = TempDir::new().unwrap();
    let mut last = None;
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let to = folder.path().join(path.file_name().unwrap());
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
    folder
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

fn play(steps: Vec<Step>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut folder = TempDir::new().unwrap();
        let mut disk = open(folder.path());
        let mut model = BTreeMap::new();
        let mut gone = Vec::new();
        for (number, step) in (0..).zip(steps) {
            let is_read_anew = !matches!(step, Step::Write(_) | Step::Delete(_));
            match step {
                Step::Write(bytes) => {
                    let data = data(number, bytes);
                    disk.write(id(number), data.clone()).await.unwrap();
                    model.insert(number, data);
                }
                Step::Delete(which) if !model.is_empty() => {
                    let number = *model.keys().nth(which.index(model.len())).unwrap();
                    disk.delete(vec![id(number)]).await.unwrap();
                    model.remove(&number);
                    gone.push(number);
                }
                Step::Delete(_) => {}
                Step::Compact => while disk.compact().await.unwrap() || disk.summarize() {},
                Step::Restart => {
                    drop(disk);
                    disk = open(folder.path());
                }
                Step::Crash(torn) => {
                    let after = crashed(folder.path(), &torn);
                    drop(disk);
                    folder = after;
                    disk = open(folder.path());
                }
            }
            for (number, data) in model.iter().filter(|_| is_read_anew) {
                assert_eq!(whole(&disk, id(*number)).unwrap(), data, "block {number}");
                let cached = disk.read_cached(id(*number), 0..usize::MAX);
                assert!(cached.is_none_or(|cached| cached == *data), "block {number}");
            }
            assert!(gone.iter().all(|number| !disk.has(id(*number))), "a deleted block came back");
        }
        assert_eq!(disk.usage().unwrap().blocks, model.len());
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(6, 32), ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_blocks_are_there_and_deleted_ones_are_not(steps in prop::collection::vec(step(), 1..60)) {
        play(steps);
    }
}

#[tokio::test]
async fn any_part_of_a_block_is_read() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    let wanted = data(1, 200_000);
    disk.write(id(1), wanted.clone()).await.unwrap();
    for range in [0..1, 65_535..65_537, 65_536..131_072, 199_999..200_000, 0..200_000, 100..100] {
        assert_eq!(disk.read(id(1), range.clone()).unwrap(), wanted[range.clone()], "{range:?}");
    }
    assert_eq!(disk.read(id(1), 199_999..300_000).unwrap(), wanted[199_999..]);
    assert!(disk.read(id(1), 300_000..400_000).unwrap().is_empty());
}

/// The large ones among them go to the disk from where they are, and the others are copied.
#[tokio::test]
async fn blocks_that_come_in_buffers_are_read_as_they_were_written() {
    let folder = TempDir::new().unwrap();
    let disk = Disk::open(folder.path(), &Options { extent_bytes: 8 << 20, ..SMALL }).unwrap();
    let sizes = [1 << 20, 10, 300_000, 1 << 20, 65_536, 5_000, 4 << 20, 700_001];
    let blocks: Vec<_> = (1..).zip(sizes).map(|(number, bytes)| (id(number), data(number, bytes))).collect();
    let writes = blocks.iter().map(|(block, wanted)| {
        let mut buffer = Buffer::new(wanted.len());
        buffer.as_mut().copy_from_slice(wanted);
        disk.write(*block, buffer.freeze())
    });
    for written in join_all(writes).await {
        written.unwrap();
    }
    drop(disk);
    let disk = open(folder.path());
    for (block, wanted) in &blocks {
        assert!(whole(&disk, *block).unwrap() == *wanted, "{} bytes", wanted.len());
    }
}

#[tokio::test]
async fn damaged_part_is_never_read_and_hides_nothing_else() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    drop(disk);
    let file = folder.path().join("00000001.extent");
    let untouched = fs::read(&file).unwrap();
    // In the middle of the second block, and then in its head.
    for (at, read_still) in [(4_096 * 39 + 100_000, 1), (4_096 * 38 + 20, 0)] {
        let mut bytes = untouched.clone();
        bytes[at] ^= 1;
        fs::write(&file, bytes).unwrap();
        let disk = open(folder.path());
        assert_eq!(whole(&disk, id(1)).unwrap(), data(1, 150_000));
        assert_eq!(whole(&disk, id(3)).unwrap(), data(3, 150_000));
        assert!(whole(&disk, id(2)).is_err(), "byte {at} was changed");
        let first = disk.read(id(2), 0..10);
        assert_eq!(usize::from(first.is_ok()), read_still, "{first:?}");
    }
}

/// What a power cut leaves where pages had not reached the disk: they are as blank as when they were set aside.
fn lose_pages(folder: &Path, pages: std::ops::Range<usize>) {
    let file = folder.join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    bytes[pages.start * 4_096..pages.end * 4_096].fill(0);
    fs::write(file, bytes).unwrap();
}

/// As when a block moves to another extent.
#[tokio::test]
async fn block_is_there_while_it_is_being_written_again() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for _ in 0..2 {
        disk.write(id(1), data(1, 150_000)).await.unwrap();
    }
    drop(disk);
    // All of the second record but its first page.
    lose_pages(folder.path(), 39..75);
    assert_eq!(whole(&open(folder.path()), id(1)).unwrap(), data(1, 150_000));
}

#[tokio::test]
async fn block_that_was_never_finished_is_not_there() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    drop(disk);
    lose_pages(folder.path(), 60..62);
    // Nor is it later, when other extents are the last ones.
    for number in 4..=6 {
        let disk = open(folder.path());
        let there: Vec<_> = (1..number).filter(|number| disk.has(id(*number))).collect();
        assert_eq!(there, (1..number).filter(|number| *number != 2).collect::<Vec<_>>());
        disk.write(id(number), data(number, 10)).await.unwrap();
    }
    let disk = open(folder.path());
    disk.write(id(2), data(2, 150_000)).await.unwrap();
    drop(disk);
    assert_eq!(whole(&open(folder.path()), id(2)).unwrap(), data(2, 150_000));
}

#[tokio::test]
async fn disk_opens_with_a_deletion_that_was_never_finished() {
    let blocks: Vec<_> = (0..250).map(|index| BlockId { data: DataId([1; 16]), index }).collect();
    let large = Options { extent_bytes: 8 << 20, ..SMALL };
    let folder = TempDir::new().unwrap();
    let disk = Disk::open(folder.path(), &large).unwrap();
    for written in join_all(blocks.iter().map(|block| disk.write(*block, data(1, 10)))).await {
        written.unwrap();
    }
    disk.delete(blocks.clone()).await.unwrap();
    drop(disk);
    lose_pages(folder.path(), 252..253);
    let disk = Disk::open(folder.path(), &large).unwrap();
    assert_eq!(disk.blocks(None, 1_000), blocks);
    disk.delete(blocks).await.unwrap();
    drop(disk);
    assert_eq!(open(folder.path()).blocks(None, 1_000), []);
}

#[tokio::test]
async fn damaged_beginning_of_an_extent_costs_no_block() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 50_000)).await.unwrap();
    }
    drop(disk);
    let file = folder.path().join("00000001.extent");
    let untouched = fs::read(&file).unwrap();
    let damage = |places: &[usize]| {
        let mut bytes = untouched.clone();
        places.iter().for_each(|at| bytes[*at] ^= 1);
        fs::write(&file, &bytes).unwrap();
        bytes
    };
    for at in [0, 5, 11, 15, 23] {
        damage(&[at]);
        let disk = open(folder.path());
        assert!((1..=3).all(|number| whole(&disk, id(number)).unwrap() == data(number, 50_000)), "byte {at}");
    }
    let bytes = damage(&[0, 4_096]);
    let disk = open(folder.path());
    assert_eq!(disk.blocks(None, 9), [id(2), id(3)]);
    disk.write(id(4), data(4, 10)).await.unwrap();
    assert_eq!(fs::read(&file).unwrap(), bytes);
}

#[tokio::test]
async fn extent_of_another_format_is_refused_and_stays() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    disk.write(id(1), data(1, 10)).await.unwrap();
    drop(disk);
    let file = folder.path().join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    for format in [1, 3] {
        bytes[4..8].copy_from_slice(&u32::to_be_bytes(format));
        let sum = crc32fast::hash(&bytes[..20]);
        bytes[20..24].copy_from_slice(&sum.to_be_bytes());
        fs::write(&file, &bytes).unwrap();
        let refused = Disk::open(folder.path(), &SMALL);
        assert!(matches!(refused, Err(OpenError::Format { found, .. }) if found == format), "{refused:?}");
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
}

fn change_byte(folder: &Path, at: usize) {
    let file = folder.join("00000001.extent");
    let mut bytes = fs::read(&file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn damaged_block_keeps_no_other_extent_from_giving_its_room_back() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    // Three in each extent.
    for number in 1..=6 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    disk.delete([1, 2, 4].map(id).into()).await.unwrap();
    change_byte(folder.path(), 4_096 * 150 + 100_000);
    while disk.compact().await.unwrap() {}
    assert!(!folder.path().join("00000002.extent").exists());
    assert!((5..=6).all(|number| whole(&disk, id(number)).unwrap() == data(number, 300_000)));
    assert_eq!(disk.read(id(3), 0..10).unwrap(), data(3, 10), "most of it can still be read");
}

#[tokio::test]
async fn block_that_is_not_recognized_any_more_is_set_aside_with_its_extent() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 1..=3 {
        disk.write(id(number), data(number, 150_000)).await.unwrap();
    }
    disk.delete(vec![id(1)]).await.unwrap();
    // In the head of the second one.
    change_byte(folder.path(), 4_096 * 38 + 20);
    while disk.compact().await.unwrap() {}
    assert_eq!([1, 2, 3].map(|number| disk.has(id(number))), [false, false, true]);
    let aside = disk.damaged_files();
    assert!(fs::metadata(&aside[0]).unwrap().len() > 450_000);
    drop(disk);
    assert_eq!(open(folder.path()).damaged_files(), aside);
}

#[tokio::test]
async fn room_of_deleted_blocks_comes_back() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for round in 0..10 {
        let writes = (0..40).map(|number| disk.write(id(number), data(round, 100_000)));
        for written in join_all(writes).await {
            written.unwrap();
        }
        if round < 9 {
            disk.delete((0..40).map(id).collect()).await.unwrap();
        }
        while disk.compact().await.unwrap() {}
    }
    let usage = disk.usage().unwrap();
    assert_eq!(usage.blocks, 40);
    let most = usage.live_bytes + usage.live_bytes / 8 + SMALL.extent_bytes / 32;
    assert!(usage.bytes <= most, "{usage:?}");
}

/// As it is with large objects that replace each other, and a process that ends in between.
#[tokio::test]
async fn deleted_blocks_stay_deleted_wherever_their_extents_go() {
    let folder = TempDir::new().unwrap();
    let mut disk = open(folder.path());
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
            disk = open(folder.path());
        }
        let there: Vec<_> = (0..=round).filter(|number| disk.has(id(*number))).collect();
        assert_eq!(there, (round.saturating_sub(2)..=round).collect::<Vec<_>>());
    }
}

/// As when data has moved to another disk and comes back.
#[tokio::test]
async fn block_that_was_deleted_and_written_again_is_there_after_a_restart() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    disk.write(id(1), data(1, 300_000)).await.unwrap();
    disk.delete(vec![id(1)]).await.unwrap();
    disk.write(id(1), data(1, 300_000)).await.unwrap();
    assert!(disk.compact().await.unwrap(), "half of the extent is dead");
    drop(disk);
    assert_eq!(whole(&open(folder.path()), id(1)).unwrap(), data(1, 300_000));
}

#[tokio::test]
async fn full_disk_refuses_and_goes_on_reading() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    disk.write(id(1), data(1, 10)).await.unwrap();
    assert!(!disk.usage().unwrap().is_full);
    drop(disk);
    let full = Options { free_bytes_min: u64::MAX / 2, ..SMALL };
    let disk = Disk::open(folder.path(), &full).unwrap();
    let refused = disk.write(id(2), data(2, 10)).await;
    assert!(matches!(refused, Err(WriteError::NoSpace)), "{refused:?}");
    assert!(disk.usage().unwrap().is_full);
    assert_eq!(whole(&disk, id(1)).unwrap(), data(1, 10));
    for bytes in [0, (4 << 20) + 1] {
        let refused = disk.write(id(2), data(2, bytes)).await;
        assert!(matches!(refused, Err(WriteError::Size { .. })), "{refused:?}");
    }
}

#[tokio::test]
async fn full_disk_gives_back_what_is_deleted() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 1..=9 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    drop(disk);
    let full = Options { free_bytes_min: u64::MAX / 2, ..SMALL };
    let disk = Disk::open(folder.path(), &full).unwrap();
    let before = disk.usage().unwrap().bytes;
    disk.delete((1..=8).map(id).collect()).await.unwrap();
    while disk.compact().await.unwrap() {}
    assert!(disk.usage().unwrap().bytes < before / 4, "{:?}", disk.usage());
    assert_eq!(whole(&disk, id(9)).unwrap(), data(9, 300_000));
}

#[tokio::test]
async fn disk_that_has_failed_is_read_and_says_so() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    disk.write(id(1), data(1, 900_000)).await.unwrap();
    assert!(disk.failure().is_none());
    fs::remove_dir_all(folder.path()).unwrap();
    // Another extent would have to be begun for it.
    let refused = disk.write(id(2), data(2, 900_000)).await;
    assert!(matches!(refused, Err(WriteError::Failed(_))), "{refused:?}");
    assert!(disk.failure().is_some());
    assert_eq!(whole(&disk, id(1)).unwrap(), data(1, 900_000));
    disk.delete(vec![id(1)]).await.unwrap_err();
    disk.forget(&[id(1)]);
    assert_eq!(disk.blocks(None, 10), []);
}

#[tokio::test]
async fn blocks_are_told_in_order_and_by_their_data() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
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
async fn folder_has_one_process_and_one_id() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    Disk::open(folder.path(), &SMALL).unwrap_err();
    let id = disk.id();
    drop(disk);
    assert_eq!(open(folder.path()).id(), id);
    assert_ne!(open(TempDir::new().unwrap().path()).id(), id);
}
