//! Tests of the archive on real files.

use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use photon_runtime::Health;
use photon_testkit::disk::Disk;
use tempfile::TempDir;

use super::*;
use crate::{FILE_BYTES_MAX, SERIES_MAX};

const DAY_S: u64 = 86_400;
/// A multiple of every step.
const START_S: u64 = 20_000 * DAY_S;
const SUBJECT: Uuid = Uuid::from_u128(7);

fn archive() -> (TempDir, Archive) {
    let dir = TempDir::new().unwrap();
    let archive = Archive::new(dir.path().join("usage"));
    (dir, archive)
}

fn record(archive: &Archive, unix_s: u64, value: f64) {
    archive.record(SUBJECT, &Sample::new(unix_s, Duration::from_secs(10), [Some(value); SERIES_MAX]));
}

/// Returns the time, mean and peak of each point.
async fn points(archive: &Archive, range: Range, end_unix_s: u64) -> Vec<(u64, f64, f64)> {
    let history = archive.read(SUBJECT, Window::new(range, end_unix_s)).await.unwrap();
    history.points().map(|point| (point.unix_s, point.mean[0].unwrap(), point.peak[0].unwrap())).collect()
}

/// Records a sample every 290 seconds, which reaches every slot of every ring. Returns the end.
async fn fill(archive: &Archive, days: u64) -> u64 {
    let end_s = START_S + days * DAY_S;
    for (index, unix_s) in (START_S..=end_s).rev().step_by(290).collect::<Vec<_>>().iter().rev().enumerate() {
        record(archive, *unix_s, 5.0);
        if index % 200 == 0 {
            archive.flush().await.unwrap();
        }
    }
    archive.flush().await.unwrap();
    end_s
}

#[tokio::test]
async fn month_of_history_takes_170_kib() {
    let (_dir, archive) = archive();
    let end_s = fill(&archive, 40).await;

    let file = fs::metadata(archive.state.path(SUBJECT, HISTORY_EXTENSION)).unwrap();
    assert_eq!(fs::read_dir(&archive.state.dir).unwrap().count(), 1);
    assert_eq!(file.len(), FILE_BYTES_MAX);
    assert_eq!(FILE_BYTES_MAX, 170 << 10, "the manual states this figure");
    assert!(file.blocks() * 512 <= 1 << 20, "{} blocks", file.blocks());
    let month = points(&archive, Range::Month, end_s).await;
    assert_eq!((month.len(), month[0].0), (373, end_s - 31 * DAY_S));
}

#[tokio::test]
async fn history_has_means_peaks_and_gaps_across_a_restart() {
    let (dir, archive) = archive();
    record(&archive, START_S + 5, 10.0);
    let stop = CancellationToken::new();
    stop.cancel();
    archive.run_flusher(&Health::default().notice("usage"), &stop).await;

    let restarted = Archive::new(dir.path().join("usage"));
    record(&restarted, START_S + 35, 30.0);
    for _is_flushed in [false, true] {
        let hour = points(&restarted, Range::Hour, START_S + 60).await;
        assert_eq!(hour, [(START_S, 10.0, 10.0), (START_S + 30, 30.0, 30.0)]);
        assert_eq!(points(&restarted, Range::Week, START_S + 60).await, [(START_S, 20.0, 30.0)]);
        restarted.flush().await.unwrap();
    }
    assert_eq!(points(&restarted, Range::Hour, START_S + 7_200).await, []);
}

#[tokio::test]
async fn torn_write_and_truncation_lose_only_their_slots() {
    let (_dir, archive) = archive();
    let end_s = fill(&archive, 2).await;
    let before = points(&archive, Range::Day, end_s).await;
    let file = file::open_for_writing(&archive.state.path(SUBJECT, HISTORY_EXTENSION)).unwrap();

    file.write_all_at(&[0xa5; 40], Range::Day.slot_offset(end_s) + 20).unwrap();
    file.set_len(Range::Week.offset() + 7).unwrap();

    assert_eq!(points(&archive, Range::Day, end_s).await, before[..before.len() - 1]);
    assert_eq!(points(&archive, Range::Month, end_s).await, []);
    record(&archive, end_s, 9.0);
    archive.flush().await.unwrap();
    assert_eq!(points(&archive, Range::Day, end_s).await.last(), Some(&(end_s, 9.0, 9.0)));
    assert_eq!(points(&archive, Range::Month, end_s).await, [(end_s, 9.0, 9.0)]);
}

#[tokio::test]
async fn wrong_clock_damages_only_the_slots_that_it_writes() {
    let (_dir, archive) = archive();
    let end_s = fill(&archive, 31).await;
    let wrong_clocks = [end_s + 3_650 * DAY_S, end_s + 40 * DAY_S, end_s - 3 * DAY_S, 0, u64::MAX - DAY_S];
    for (index, wrong_s) in wrong_clocks.into_iter().enumerate() {
        (0..60).for_each(|tick| record(&archive, Range::Month.align(wrong_s) + 10 * tick, 99.0));
        archive.flush().await.unwrap();

        let month = points(&archive, Range::Month, end_s).await;
        let intact = month.iter().filter(|(_, _, peak)| *peak == 5.0).count();
        assert!(intact >= 372 - index, "{intact} slots are intact after {wrong_s}");
    }
    record(&archive, end_s + 10, 6.0);
    archive.flush().await.unwrap();
    assert_eq!(points(&archive, Range::Hour, end_s + 10).await.last(), Some(&(end_s + 10, 6.0, 6.0)));
}

#[tokio::test]
async fn import_joins_two_histories_and_is_idempotent() {
    let (_source_dir, source) = archive();
    let (_target_dir, target) = archive();
    let start_s = Range::Month.align(unix_s());
    record(&source, start_s - DAY_S, 1.0);
    record(&source, start_s, 10.0);
    record(&target, start_s + 10, 30.0);
    let export = source.export(SUBJECT, 0).await.unwrap();

    assert!(target.import(SUBJECT, export.clone()).await.unwrap());
    target.flush().await.unwrap();
    assert!(!target.import(SUBJECT, export).await.unwrap());

    let expected = [(start_s - DAY_S, 1.0, 1.0), (start_s, 20.0, 30.0)];
    assert_eq!(points(&target, Range::Month, start_s + 20).await, expected);
    // The source catches up from the slots since the last exchange.
    let recent = target.export(SUBJECT, start_s + 10).await.unwrap();
    assert_eq!(Slot::decode_all(&recent).count(), Range::ALL.len());
    source.import(SUBJECT, recent).await.unwrap();
    assert_eq!(points(&source, Range::Month, start_s + 20).await, expected);
}

#[tokio::test]
async fn import_keeps_current_slots_from_those_of_a_wrong_clock() {
    let (_source_dir, source) = archive();
    let (_target_dir, target) = archive();
    let start_s = Range::Month.align(unix_s());
    record(&source, start_s + Range::Month.slot_count() * Range::Month.step_s(), 99.0);
    record(&target, start_s, 1.0);
    target.flush().await.unwrap();

    target.import(SUBJECT, source.export(SUBJECT, 0).await.unwrap()).await.unwrap();

    assert_eq!(points(&target, Range::Month, start_s).await, [(start_s, 1.0, 1.0)]);
}

#[tokio::test]
async fn missing_subject_is_removed_only_after_a_day_without_interruption() {
    let (dir, archive) = archive();
    record(&archive, START_S, 1.0);
    archive.flush().await.unwrap();
    assert_eq!(MISSING_SWEEPS_MAX * SWEEP_INTERVAL.as_secs(), DAY_S);
    for _ in 0..MISSING_SWEEPS_MAX {
        archive.sweep([SUBJECT].into()).await.unwrap();
    }
    // A restore brings the record back.
    archive.sweep([].into()).await.unwrap();
    for _ in 0..MISSING_SWEEPS_MAX {
        archive.sweep([SUBJECT].into()).await.unwrap();
    }
    assert_eq!(archive.subjects().await.unwrap(), [SUBJECT].into());

    Archive::new(dir.path().join("usage")).sweep([SUBJECT].into()).await.unwrap();

    assert_eq!(fs::read_dir(&archive.state.dir).unwrap().count(), 0);
}

#[tokio::test]
async fn too_many_missing_subjects_evict_those_missing_longest() {
    let (_dir, archive) = archive();
    let newer = Uuid::from_u128(8);
    record(&archive, START_S, 1.0);
    archive.record(newer, &Sample::new(START_S, Duration::from_secs(10), [Some(1.0); SERIES_MAX]));

    archive.state.sweep(&[SUBJECT].into(), 1).unwrap();
    archive.state.sweep(&[SUBJECT, newer].into(), 1).unwrap();

    assert_eq!(archive.subjects().await.unwrap(), [newer].into());
}

#[tokio::test(start_paused = true)]
async fn hung_disk_raises_a_notice_and_blocks_neither_samples_nor_shutdown() {
    let (_dir, archive) = archive();
    let hung = archive.disk.lock().await;
    let health = Health::default();
    let notice = health.notice("usage");
    let stop = CancellationToken::new();
    let observe = async {
        (0..1_000).for_each(|tick| record(&archive, START_S + 10 * tick, 1.0));
        tokio::time::sleep(2 * (CHECK_INTERVAL + FLUSH_TIMEOUT)).await;
        stop.cancel();
    };

    tokio::join!(archive.run_flusher(&notice, &stop), observe);

    assert!(format!("{:?}", health.readiness()).contains("usage history cannot be saved"));
    assert_eq!(archive.state.pending.lock()[&SUBJECT].len(), PENDING_SLOTS_MAX);
    drop(hung);
    assert_eq!(points(&archive, Range::Hour, START_S + 9_990).await.len(), 361);
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disk_keeps_samples_until_space_is_free() {
    let disk = Disk::of_mib(1);
    let archive = Archive::new(disk.path().join("usage"));
    disk.fill();
    record(&archive, START_S, 10.0);
    assert_eq!(archive.flush().await.unwrap_err().kind(), ErrorKind::StorageFull);
    record(&archive, START_S + 10, 30.0);
    assert_eq!(points(&archive, Range::Day, START_S + 10).await, [(START_S, 20.0, 30.0)]);

    disk.free();
    archive.flush().await.unwrap();

    let restarted = Archive::new(disk.path().join("usage"));
    assert_eq!(points(&restarted, Range::Day, START_S + 10).await, [(START_S, 20.0, 30.0)]);
}
