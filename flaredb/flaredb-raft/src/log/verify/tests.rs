//! Opens logs that the real engine wrote, after crashes and damage.

use std::{path::PathBuf, sync::Arc};

use proptest::prelude::*;
use raft_engine::{Command, LogBatch};
use tempfile::TempDir;

use super::*;
use crate::{
    LogConfig,
    damage::description,
    log::{
        Engine,
        record::{Record, Records},
    },
};

const ENTRIES: u64 = 30;

fn open(dir: &TempDir) -> io::Result<Arc<Engine>> {
    let config = LogConfig {
        segment_bytes: 4 << 10,
        retained_bytes: 16 << 10,
        prefill_bytes: 0,
        ..LogConfig::default()
    };
    crate::log::open(dir.path(), &config)
}

fn append(engine: &Engine, index: u64, body: &[u8]) {
    let record = Record::new([&index.to_be_bytes(), body].concat().into());
    let mut batch = LogBatch::default();
    batch.add_entries::<Records>(1, &[record]).unwrap();
    engine.write(&mut batch, true).unwrap();
}

fn body(index: u64) -> Vec<u8> {
    format!("entry {index:04} {}", "x".repeat(300)).into_bytes()
}

/// The files that a killed process leaves after `ENTRIES` appends and then `more`.
fn crashed_log_after(more: impl FnOnce(&Engine, &TempDir)) -> TempDir {
    let dir = TempDir::new().unwrap();
    let engine = open(&dir).unwrap();
    for index in 1..=ENTRIES {
        append(&engine, index, &body(index));
    }
    more(&engine, &dir);
    let copy = TempDir::new().unwrap();
    for (path, bytes) in contents(&dir) {
        fs::write(copy.path().join(path.file_name().unwrap()), bytes).unwrap();
    }
    copy
}

fn crashed_log() -> TempDir {
    crashed_log_after(|_, _| {})
}

fn contents(dir: &TempDir) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Passes `change` the first file that contains an entry, and the offset of the entry's body.
fn edit(dir: &TempDir, index: u64, change: impl FnOnce(&mut Vec<u8>, usize)) {
    let body = body(index);
    for (path, mut bytes) in contents(dir) {
        if let Some(offset) = bytes.windows(body.len()).position(|window| window == body) {
            change(&mut bytes, offset);
            return fs::write(path, bytes).unwrap();
        }
    }
    panic!("no file contains entry {index}");
}

fn flip_bit(dir: &TempDir, index: u64) {
    edit(dir, index, |bytes, offset| bytes[offset] ^= 1);
}

/// The offset of the batch whose only entry has its body at `offset`.
fn batch_start(offset: usize) -> usize {
    offset - 24
}

fn has_tail(dir: &TempDir) -> bool {
    dir.path().join(UNVERIFIED_TAIL).exists()
}

#[track_caller]
fn assert_refused(dir: &TempDir) {
    let before = contents(dir);
    let error = open(dir).unwrap_err();
    assert!(description(&error).is_some(), "{error}");
    assert!(contents(dir) == before, "a file was changed");
}

#[test]
fn damage_before_valid_batches_is_refused() {
    for index in [1, ENTRIES / 2, ENTRIES - 1] {
        let dir = crashed_log();
        flip_bit(&dir, index);
        assert_refused(&dir);
        fs::remove_file(dir.path().join("watermarks")).unwrap();
        assert_refused(&dir);
    }
}

#[test]
fn damage_beyond_a_stale_watermark_is_refused() {
    let mut stale = Vec::new();
    let dir = crashed_log_after(|engine, dir| {
        stale = fs::read(dir.path().join("watermarks")).unwrap();
        append(engine, ENTRIES + 1, &body(ENTRIES + 1));
        append(engine, ENTRIES + 2, &body(ENTRIES + 2));
    });
    fs::write(dir.path().join("watermarks"), stale).unwrap();
    flip_bit(&dir, ENTRIES + 1);
    assert_refused(&dir);
}

#[test]
fn missing_newest_file_is_refused() {
    let dir = crashed_log();
    let newest = list_queue(dir.path(), LogQueue::Append).unwrap().pop().unwrap();
    fs::remove_file(newest.build_file_path(dir.path())).unwrap();
    assert_refused(&dir);
}

#[test]
fn bad_final_batch_is_saved_and_stays_marked() {
    let dir = crashed_log();
    flip_bit(&dir, ENTRIES);
    for _start in 0..2 {
        assert_eq!(open(&dir).unwrap().last_index(1), Some(ENTRIES - 1));
        let saved = fs::read(dir.path().join(UNVERIFIED_TAIL)).unwrap();
        assert!(String::from_utf8_lossy(&saved).contains("ntry 0030"));
    }
}

#[test]
fn zeroed_final_batch_is_noticed() {
    let dir = crashed_log();
    edit(&dir, ENTRIES, |bytes, offset| bytes[batch_start(offset)..].fill(0));
    assert_eq!(open(&dir).unwrap().last_index(1), Some(ENTRIES - 1));
    assert!(has_tail(&dir));
}

#[test]
fn kill_in_a_recycled_file_leaves_no_tail() {
    let dir = crashed_log_after(|engine, _| {
        for index in ENTRIES + 1..=150 {
            append(engine, index, &body(index));
            let mut batch = LogBatch::default();
            batch.add_command(1, Command::Compact { index });
            engine.write(&mut batch, true).unwrap();
            engine.collect_garbage().unwrap();
        }
    });
    edit(&dir, 150, |bytes, offset| assert!(bytes[offset + 400..].contains(&b'x'), "not recycled"));
    assert_eq!(open(&dir).unwrap().last_index(1), Some(150));
    assert!(!has_tail(&dir));
}

#[test]
fn value_that_imitates_a_batch_does_not_turn_a_torn_write_into_damage() {
    let mut before_write = Vec::new();
    let dir = crashed_log_after(|engine, dir| {
        before_write = fs::read(dir.path().join("watermarks")).unwrap();
        let mut value = body(ENTRIES + 1);
        edit(dir, ENTRIES, |bytes, offset| {
            value.extend_from_slice(&bytes[batch_start(offset)..offset + 400])
        });
        append(engine, ENTRIES + 1, &value);
    });
    fs::write(dir.path().join("watermarks"), before_write).unwrap();
    flip_bit(&dir, ENTRIES + 1);
    assert_eq!(open(&dir).unwrap().last_index(1), Some(ENTRIES));
}

#[test]
fn damaged_end_of_the_rewrite_queue_is_refused() {
    let dir = crashed_log_after(|engine, _| {
        append(engine, ENTRIES + 1, &[0; 8 << 10]);
        for _file in 0..4 {
            let mut batch = LogBatch::default();
            batch.put(2, b"filler".to_vec(), vec![0; 8 << 10]).unwrap();
            engine.write(&mut batch, true).unwrap();
        }
        engine.collect_garbage().unwrap();
    });
    let newest = list_queue(dir.path(), LogQueue::Rewrite).unwrap().pop().unwrap();
    let path = newest.build_file_path(dir.path());
    let mut bytes = fs::read(&path).unwrap();
    bytes[HEADER_BYTES_MAX + 20] ^= 1;
    fs::write(path, bytes).unwrap();
    assert_refused(&dir);
}

#[test]
fn empty_file_of_a_failed_rotation_is_ignored() {
    let dir = crashed_log();
    let mut next = list_queue(dir.path(), LogQueue::Append).unwrap().pop().unwrap();
    next.seq += 1;
    fs::write(next.build_file_path(dir.path()), "").unwrap();
    assert_eq!(open(&dir).unwrap().last_index(1), Some(ENTRIES));
    assert!(!has_tail(&dir));
}

#[test]
fn accepted_loss_cuts_the_log_once() {
    let dir = crashed_log();
    flip_bit(&dir, 5);
    fs::write(dir.path().join(ACCEPT_LOSS), "").unwrap();
    assert_eq!(open(&dir).unwrap().last_index(1), Some(4));
    let saved = fs::read(dir.path().join(UNVERIFIED_TAIL)).unwrap();
    assert!(String::from_utf8_lossy(&saved).contains("entry 0030"));
    flip_bit(&dir, 2);
    assert_refused(&dir);
}

#[test]
fn open_log_is_verified() {
    for index in [1, ENTRIES] {
        crashed_log_after(|engine, dir| {
            let verify_all = || (0..10).try_for_each(|turn| engine.verify_file(turn));
            verify_all().unwrap();
            flip_bit(dir, index);
            assert!(description(&verify_all().unwrap_err()).is_some());
        });
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(photon_testkit::cases(16, 40)))]

    #[test]
    fn no_overwrite_loses_entries_silently(
        file: prop::sample::Index,
        offset: prop::sample::Index,
        length in 1_usize..4096,
        fill in prop_oneof![Just(0_u8), any::<u8>()],
    ) {
        let dir = crashed_log();
        let mut files = contents(&dir);
        files.retain(|(_, bytes)| !bytes.is_empty());
        let (path, bytes) = file.get_mut(&mut files);
        let start = offset.index(bytes.len());
        let end = bytes.len().min(start + length);
        bytes[start..end].fill(fill);
        fs::write(path, bytes).unwrap();

        match open(&dir) {
            Err(error) => prop_assert!(description(&error).is_some(), "{}", error),
            Ok(engine) => {
                let last = engine.last_index(1).unwrap();
                prop_assert!(last == ENTRIES || has_tail(&dir));
                for (index, record) in (1..).zip(engine.entries(1, 1..last + 1, usize::MAX).unwrap()) {
                    prop_assert_eq!(record.into_bytes().slice(8..), body(index));
                }
            }
        }
    }
}
