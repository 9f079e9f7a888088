//! Tests that history compaction works in bounded steps, deletes exactly the compacted rows, and can keep
//! idempotency ids longer than their revisions.

use std::ops::ControlFlow;

use flaredb_engine::{EventLimits, NamespaceId, NamespaceInfo, ReadError, Span};
use flaredb_proto::v1::{CompactHistory, flare_request::Command, flare_response::Outcome};
use rocksdb::perf::{self, PerfContext, PerfMetric, PerfStatsLevel};

use crate::store::{Store, commit, open, put};

const NAMESPACE: NamespaceId = NamespaceId(1);
const LIMITS: EventLimits = EventLimits { revisions_max: 1_000, bytes_max: 1 << 20 };
/// More rows than one compaction command processes.
const KEY_COUNT: usize = 9_000;

fn compact(revision: u64, ids_revision: u64) -> Command {
    Command::CompactHistory(CompactHistory { namespace_id: 1, revision, ids_revision: Some(ids_revision) })
}

fn info(store: &Store) -> NamespaceInfo {
    store.region.namespace("strong").unwrap()
}

fn count_at(store: &Store, revision: u64) -> Result<usize, ReadError> {
    let span = Span { revision: Some(revision), ..Span::default() };
    let mut count = 0;
    store.region.visit(NAMESPACE, &span, |_record| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(count)
}

fn snapshot_bytes(store: &Store) -> usize {
    store.region.snapshot().unwrap().read(&[], usize::MAX).unwrap().data.len()
}

#[test]
fn large_revisions_compact_incrementally_with_correct_reads() {
    let mut store = Store::strong().in_newest_format();
    store.apply(put("kept", "v", 0));
    let initial_bytes = snapshot_bytes(&store);
    let keys: Vec<String> = (0..KEY_COUNT).map(|number| format!("key{number:05}")).collect();
    let write_all = |value| keys.iter().map(|key| (key.as_str(), value)).collect::<Vec<_>>();
    store.apply(commit(&[], &write_all(Some("value")), ""));
    store.apply(commit(&[], &write_all(None), ""));
    store.apply(put("later", "v", 0));
    let mut steps = 0;
    loop {
        let Outcome::Done(oldest_stored) = store.apply(compact(3, 3)) else {
            panic!("compaction was rejected")
        };
        steps += 1;
        assert_eq!((count_at(&store, 3).unwrap(), count_at(&store, 4).unwrap()), (1, 2));
        assert!(matches!(count_at(&store, 2), Err(ReadError::TooOld { .. })));
        assert!(matches!(
            store.region.events(NAMESPACE, b"", 3, LIMITS),
            Err(ReadError::TooOld { oldest: 4, .. })
        ));
        assert_eq!(store.region.events(NAMESPACE, b"", 4, LIMITS).unwrap().revisions.len(), 1);
        assert_eq!(info(&store).oldest_stored_revision(), oldest_stored);
        if oldest_stored > 3 {
            break;
        }
    }
    assert_eq!(steps, (2 * KEY_COUNT + 1).div_ceil(4_096));
    assert!(!info(&store).is_compacting());
    assert!(snapshot_bytes(&store) < initial_bytes + 200, "compacted rows remain");
}

/// Long runs of history are deleted as ranges, and short ones row by row.
#[test]
fn range_deletes_spare_retained_ids_and_are_repeated_after_a_crash() {
    const REVISIONS: u64 = 7_000;
    const WITHOUT_ID: u64 = 5_000;
    let write = |revision: u64| {
        let Command::CasCommit(mut write) = commit(&[], &[("key", Some("value"))], "") else {
            unreachable!()
        };
        if revision > WITHOUT_ID {
            write.idempotency_id = revision.to_string().into();
        }
        Command::CasCommit(write)
    };
    let filled_store = || {
        let mut store = Store::strong().in_newest_format();
        store.apply_all((1..=REVISIONS).map(write).collect());
        store.region.flush().unwrap();
        store
    };
    let compact_in_steps = |store: &mut Store, step: usize, ids_revision: u64| {
        for revision in (0..REVISIONS).step_by(step).chain([REVISIONS - 1; 4]) {
            store.apply(compact(revision, ids_revision.min(revision)));
        }
        store.region.state_hash().unwrap()
    };
    let mut by_rows = filled_store();
    let mut by_ranges = filled_store();
    compact_in_steps(&mut by_ranges, usize::MAX, 0);
    // The process ends before a flush.
    let Store { region, dir, .. } = by_ranges;
    let image = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(&dir).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), image.path().join(file.file_name())).unwrap();
    }
    drop(region);
    let region = open(&image);
    let mut by_ranges = Store::from_region(image, region);
    assert_eq!(info(&by_ranges).oldest_revision, 1);

    assert_eq!(compact_in_steps(&mut by_ranges, usize::MAX, 0), compact_in_steps(&mut by_rows, 400, 0));
    assert_eq!(by_ranges.apply(write(WITHOUT_ID + 1)), Outcome::Done(WITHOUT_ID + 1), "the id is retained");
    assert_eq!(by_ranges.region.events(NAMESPACE, b"", REVISIONS, LIMITS).unwrap().revisions.len(), 1);

    let hash = compact_in_steps(&mut by_ranges, usize::MAX, REVISIONS);
    assert_eq!(hash, compact_in_steps(&mut by_rows, 400, REVISIONS));
    assert!(snapshot_bytes(&by_ranges) < 1_000, "compacted rows remain");
}

#[test]
fn backlog_of_compactions_reads_each_row_once() {
    const STEPS: u64 = 6;
    let keys: Vec<String> = (0..4_096).map(|number| format!("key{number:05}")).collect();
    let writes: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("value"))).collect();
    let backlog: Vec<_> = (0..STEPS).map(|_| compact(STEPS, 0)).collect();
    let bytes_read = |batch_size| {
        let mut store = Store::strong().in_newest_format();
        store.apply_all((0..STEPS).map(|_| commit(&[], &writes, "")).collect());
        perf::set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();
        for batch in backlog.chunks(batch_size) {
            store.apply_all(batch.to_vec());
        }
        context.metric(PerfMetric::IterReadBytes)
    };

    let one_by_one = bytes_read(1);
    let together = bytes_read(backlog.len());

    assert!(together < one_by_one * 3 / 2, "{together} bytes in one batch, {one_by_one} one by one");
}

#[test]
fn history_up_to_counts_rows_pending_deletion() {
    let mut store = Store::strong().in_newest_format();
    let keys: Vec<String> = (0..KEY_COUNT).map(|number| format!("key{number:05}")).collect();
    let write_all = |value| keys.iter().map(|key| (key.as_str(), value)).collect::<Vec<_>>();
    store.apply(commit(&[], &write_all(Some("value")), ""));
    store.apply(commit(&[], &write_all(Some("other")), ""));
    let old_bytes = info(&store).history_bytes;
    for version in 0..10 {
        store.apply(put("later", "v", if version == 0 { 0 } else { version + 2 }));
    }
    let retained_bytes = info(&store).history_bytes - old_bytes;
    store.apply(compact(2, 0));
    assert!(info(&store).is_compacting());
    let surplus = info(&store).history_bytes - retained_bytes;
    assert_eq!(store.region.history_up_to(NAMESPACE, surplus).unwrap(), 2);
}

#[test]
fn oversized_revision_compacts_after_format_upgrade() {
    let mut store = Store::strong();
    let keys: Vec<String> = (0..KEY_COUNT).map(|number| format!("key{number:05}")).collect();
    let writes: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("value"))).collect();
    store.apply(commit(&[], &writes, ""));
    assert_eq!(
        store.apply(compact(1, 1)),
        Outcome::Done(1),
        "the revision is too large for one format 1 command"
    );
    assert_eq!(
        store.region.events(NAMESPACE, b"", 1, EventLimits { bytes_max: 0, ..LIMITS }).unwrap().next,
        2
    );
    store = store.in_newest_format();
    let steps = (0..10).take_while(|_| store.apply(compact(1, 1)) == Outcome::Done(1)).count();
    assert_eq!((steps, info(&store).oldest_stored_revision()), (KEY_COUNT / 4_096, 2));
}

#[test]
fn idempotency_ids_outlive_compacted_revisions() {
    let mut store = Store::strong().in_newest_format();
    let batch = |id| commit(&[], &[("k", Some("v"))], id);
    for (revision, id) in (1..).zip(["one", "two", "three"]) {
        assert_eq!(store.apply(batch(id)), Outcome::Done(revision));
    }
    assert_eq!(store.apply(compact(2, 0)), Outcome::Done(3));
    assert_eq!(store.apply(batch("one")), Outcome::Done(1), "the id must outlive its revision");
    assert_eq!(store.apply(compact(2, 1)), Outcome::Done(3));
    assert_eq!(store.apply(batch("two")), Outcome::Done(2));
    assert_eq!(store.apply(batch("one")), Outcome::Done(4), "the id must have expired");
    assert_eq!(info(&store).ids_to_forget(9), 1, "only the id of compacted revision 2 is deletable");
}

#[test]
fn history_up_to_finds_revision_by_size() {
    let mut store = Store::strong().in_newest_format();
    let value = "v".repeat(1_000);
    for version in 0..100 {
        store.apply(put("k", &value, version));
    }
    let total_bytes = info(&store).history_bytes;
    assert!((99_000..110_000).contains(&total_bytes), "{total_bytes}");
    let midpoint = store.region.history_up_to(NAMESPACE, total_bytes / 2).unwrap();
    assert!((48..53).contains(&midpoint), "{midpoint}");
    store.apply(compact(midpoint, 0));
    let remaining_bytes = info(&store).history_bytes;
    assert!(
        remaining_bytes <= total_bytes / 2 && remaining_bytes > total_bytes / 3,
        "{remaining_bytes} of {total_bytes}"
    );
    assert_eq!(store.region.history_up_to(NAMESPACE, u64::MAX).unwrap(), 99, "the newest revision stays");
}
