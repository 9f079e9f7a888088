//! Damaged files, summaries, and disks that are short of space.

use std::{
    fs,
    ops::Range,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use lightningstor_extents::{Disk, Options};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

use crate::{SMALL, data, id, open, read_block};

const PAGE: usize = 4 << 10;
const FIRST_EXTENT: &str = "00000001.extent";

/// Writes blocks to the first extent. Returns each block's length and its byte range in the file.
async fn fill(dir: &Path, rng: &mut StdRng) -> Vec<(usize, Range<usize>)> {
    let disk = open(dir);
    let mut end = PAGE;
    let mut blocks = Vec::new();
    for number in 0..12 {
        let bytes = rng.random_range(1..40_000);
        disk.write(id(number), data(number, bytes)).await.unwrap();
        let start = end;
        end += (56 + bytes).next_multiple_of(PAGE);
        blocks.push((bytes, start..end));
    }
    blocks
}

#[tokio::test]
async fn damage_loses_only_overlapping_blocks() {
    for seed in 0..photon_testkit::cases(30, 120) {
        let dir = TempDir::new().unwrap();
        let mut rng = StdRng::seed_from_u64(seed);
        let blocks = fill(dir.path(), &mut rng).await;
        if seed % 2 == 0 {
            let disk = open(dir.path());
            disk.write(id(99), data(99, 1)).await.unwrap();
            assert!(disk.summarize());
        }
        let mut file = fs::read(dir.path().join(FIRST_EXTENT)).unwrap();
        let start = rng.random_range(0..if seed % 5 < 2 { 24 } else { file.len() });
        let mut damaged = start..file.len().min(start + (1 << rng.random_range(0..18)));
        match seed % 3 {
            0 => file[damaged.clone()].fill(0),
            1 => rng.fill(&mut file[damaged.clone()]),
            _ => damaged.end = start + file.split_off(start).len(),
        }
        fs::write(dir.path().join(FIRST_EXTENT), file).unwrap();
        // Open twice, to check that recovery destroys nothing.
        for _start in 0..2 {
            let disk = open(dir.path());
            while disk.compact().await.unwrap() {}
            for (number, (bytes, pages)) in (0..).zip(&blocks) {
                let overlaps = pages.start < damaged.end && damaged.start < pages.end;
                let is_correct =
                    read_block(&disk, id(number)).map_or(overlaps, |actual| actual == data(number, *bytes));
                assert!(is_correct, "seed {seed}: block {number} at {pages:?}, damage at {damaged:?}");
            }
        }
    }
}

#[tokio::test]
async fn unreadable_extent_is_kept_and_reported() {
    let dir = TempDir::new().unwrap();
    open(dir.path()).write(id(1), data(1, 50_000)).await.unwrap();
    let path = dir.path().join(FIRST_EXTENT);
    let mut file = fs::read(&path).unwrap();
    file[..2 * PAGE].fill(0);
    fs::write(&path, &file).unwrap();
    let reported = open(dir.path()).damaged_files();
    assert_eq!(fs::read(&path).unwrap(), file);
    assert_eq!(reported, [path]);
}

#[tokio::test]
async fn open_uses_summaries_unless_damaged() {
    let reads = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<usize>().ok()).unwrap()
    };
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    let writes = (0..=255).map(|number| disk.write(id(number), data(number, 10)));
    futures::future::try_join_all(writes).await.unwrap();
    while disk.summarize() {}
    drop(disk);
    let before = reads();
    assert_eq!(open(dir.path()).usage().unwrap().blocks, 256);
    assert!(reads() - before < 40, "{} reads", reads() - before);
    let path = dir.path().join("00000001.summary");
    let mut summary = fs::read(&path).unwrap();
    summary[100] ^= 1;
    fs::write(path, summary).unwrap();
    let disk = open(dir.path());
    assert!((0..=255).all(|number| read_block(&disk, id(number)).unwrap() == data(number, 10)));
}

#[tokio::test]
async fn full_disk_reclaims_a_single_deleted_block() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    for number in 0..20 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    drop(disk);
    let allocated = || -> u64 {
        fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().blocks() * 512).sum()
    };
    let before = allocated();
    let disk = Disk::open(dir.path(), &Options { free_bytes_min: u64::MAX / 2, ..SMALL }).unwrap();
    disk.delete(vec![id(1)]).await.unwrap();
    while disk.compact().await.unwrap() {}
    drop(disk);
    assert!(allocated() < before - 250_000, "{} of {before} bytes", allocated());
    let disk = open(dir.path());
    for number in 0..20 {
        assert_eq!(read_block(&disk, id(number)).ok(), (number != 1).then(|| data(number, 300_000)));
    }
}

#[test]
fn open_makes_existing_dir_private() {
    let dir = TempDir::new().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    drop(open(dir.path()));
    assert_eq!(fs::metadata(dir.path()).unwrap().mode() & 0o777, 0o700);
}
