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

use crate::{SMALL, data, id, open, whole};

const PAGE: usize = 4 << 10;
const FIRST: &str = "00000001.extent";

/// Writes blocks into the first extent; returns the length of each, and its pages in the file.
async fn fill(folder: &Path, random: &mut StdRng) -> Vec<(usize, Range<usize>)> {
    let (disk, mut end, mut blocks) = (open(folder), PAGE, Vec::new());
    for number in 0..12 {
        let bytes = random.random_range(1..40_000);
        disk.write(id(number), data(number, bytes)).await.unwrap();
        let start = end;
        end += (56 + bytes).next_multiple_of(PAGE);
        blocks.push((bytes, start..end));
    }
    blocks
}

#[tokio::test]
async fn damage_anywhere_costs_only_the_blocks_that_have_bytes_there() {
    for seed in 0..photon_testkit::cases(30, 120) {
        let (folder, mut random) = (TempDir::new().unwrap(), StdRng::seed_from_u64(seed));
        let blocks = fill(folder.path(), &mut random).await;
        if seed % 2 == 0 {
            let disk = open(folder.path());
            disk.write(id(99), data(99, 1)).await.unwrap();
            assert!(disk.summarize());
        }
        let mut file = fs::read(folder.path().join(FIRST)).unwrap();
        let start = random.random_range(0..if seed % 5 < 2 { 24 } else { file.len() });
        let mut damaged = start..file.len().min(start + (1 << random.random_range(0..18)));
        match seed % 3 {
            0 => file[damaged.clone()].fill(0),
            1 => random.fill(&mut file[damaged.clone()]),
            _ => damaged.end = start + file.split_off(start).len(),
        }
        fs::write(folder.path().join(FIRST), file).unwrap();
        // Nor does the first start destroy anything for the second.
        for _start in 0..2 {
            let disk = open(folder.path());
            while disk.compact().await.unwrap() {}
            for (number, (bytes, pages)) in (0..).zip(&blocks) {
                let is_hit = pages.start < damaged.end && damaged.start < pages.end;
                let is_right = whole(&disk, id(number)).map_or(is_hit, |read| read == data(number, *bytes));
                assert!(is_right, "seed {seed}: block {number} at {pages:?}, damage at {damaged:?}");
            }
        }
    }
}

#[tokio::test]
async fn file_without_any_intact_record_stays_and_is_reported() {
    let folder = TempDir::new().unwrap();
    open(folder.path()).write(id(1), data(1, 50_000)).await.unwrap();
    let path = folder.path().join(FIRST);
    let mut file = fs::read(&path).unwrap();
    file[..2 * PAGE].fill(0);
    fs::write(&path, &file).unwrap();
    let reported = open(folder.path()).damaged_files();
    assert_eq!(fs::read(&path).unwrap(), file);
    assert_eq!(reported, [path]);
}

#[tokio::test]
async fn start_reads_summaries_in_place_of_records_unless_they_are_damaged() {
    let reads = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<usize>().ok()).unwrap()
    };
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    futures::future::try_join_all((0..=255).map(|number| disk.write(id(number), data(number, 10))))
        .await
        .unwrap();
    while disk.summarize() {}
    drop(disk);
    let before = reads();
    assert_eq!(open(folder.path()).usage().unwrap().blocks, 256);
    assert!(reads() - before < 40, "{} reads", reads() - before);
    let path = folder.path().join("00000001.summary");
    let mut summary = fs::read(&path).unwrap();
    summary[100] ^= 1;
    fs::write(path, summary).unwrap();
    let disk = open(folder.path());
    assert!((0..=255).all(|number| whole(&disk, id(number)).unwrap() == data(number, 10)));
}

#[tokio::test]
async fn full_disk_frees_even_a_twentieth() {
    let folder = TempDir::new().unwrap();
    let disk = open(folder.path());
    for number in 0..20 {
        disk.write(id(number), data(number, 300_000)).await.unwrap();
    }
    drop(disk);
    let allocated = || -> u64 {
        fs::read_dir(folder.path())
            .unwrap()
            .map(|file| file.unwrap().metadata().unwrap().blocks() * 512)
            .sum()
    };
    let before = allocated();
    let disk = Disk::open(folder.path(), &Options { free_bytes_min: u64::MAX / 2, ..SMALL }).unwrap();
    disk.delete(vec![id(1)]).await.unwrap();
    while disk.compact().await.unwrap() {}
    drop(disk);
    assert!(allocated() < before - 250_000, "{} of {before} bytes", allocated());
    let disk = open(folder.path());
    for number in 0..20 {
        assert_eq!(whole(&disk, id(number)).ok(), (number != 1).then(|| data(number, 300_000)));
    }
}

#[test]
fn folder_of_an_earlier_release_becomes_private() {
    let folder = TempDir::new().unwrap();
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
    drop(open(folder.path()));
    assert_eq!(fs::metadata(folder.path()).unwrap().mode() & 0o777, 0o700);
}
