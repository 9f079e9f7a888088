//! Scans and prefix compares over many deleted records: their results, and the steps that RocksDB takes.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
};

use flaredb_engine::{NamespaceId, ScanRange, Span};
use flaredb_proto::v1::{
    CasCommit, CompactHistory, Compare, flare_request::Command, flare_response::Outcome,
};
use proptest::prelude::*;
use rocksdb::{PerfContext, PerfMetric};

use crate::store::{Store, commit};

const NAMESPACE: NamespaceId = NamespaceId(1);
const DELETED: u32 = 10_000;
/// Far fewer than [`DELETED`], and independent of it.
const STEPS_MAX: u64 = 600;

fn key(number: u32) -> String {
    format!("/queue/{number:06}")
}

/// Puts or deletes a range of keys in one revision.
fn write_command(numbers: Range<u32>, value: Option<&str>) -> Command {
    let keys: Vec<String> = numbers.map(key).collect();
    let writes: Vec<_> = keys.iter().map(|key| (key.as_str(), value)).collect();
    commit(&[], &writes, "")
}

fn write(store: &mut Store, numbers: Range<u32>, value: Option<&str>) {
    assert!(matches!(store.apply(write_command(numbers, value)), Outcome::Done(_)));
}

fn revision(store: &Store) -> u64 {
    store.region.namespace("strong").unwrap().revision
}

/// Compacts all history, which turns the tombstones into RocksDB's.
fn compact(store: &mut Store) {
    let revision = revision(store);
    let command = Command::CompactHistory(CompactHistory { namespace_id: 1, revision, ids_revision: None });
    while matches!(store.apply(command.clone()), Outcome::Done(oldest) if oldest <= revision) {}
}

fn nothing_under(prefix: &str) -> Command {
    let compares = vec![Compare { nothing_under: prefix.to_owned().into(), ..Compare::default() }];
    Command::CasCommit(CasCommit { namespace_id: 1, compares, ..CasCommit::default() })
}

fn conflicting_key(outcome: &Outcome) -> Option<String> {
    let Outcome::Conflicts(list) = outcome else { return None };
    Some(String::from_utf8(list.conflicts[0].key.to_vec()).unwrap())
}

fn scan(store: &Store, range: ScanRange) -> Vec<String> {
    let page = store.region.scan(NAMESPACE, range).unwrap();
    page.records.iter().map(|record| String::from_utf8(record.key.to_vec()).unwrap()).collect()
}

/// Returns the result of `work`, and the entries that RocksDB stepped over on this thread meanwhile.
fn count_steps<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let mut context = PerfContext::default();
    context.reset();
    let result = work();
    let deletions = context.metric(PerfMetric::InternalDeleteSkippedCount);
    (result, context.metric(PerfMetric::InternalKeySkippedCount) + deletions)
}

fn store_with_deletions(is_compacted: bool) -> Store {
    let mut store = Store::strong().in_newest_format();
    write(&mut store, 0..DELETED, Some("v"));
    write(&mut store, 0..DELETED, None);
    if is_compacted {
        compact(&mut store);
    }
    store
}

#[test]
fn prefix_compare_crosses_deleted_records_once() {
    for is_compacted in [false, true] {
        let mut store = store_with_deletions(is_compacted);

        let (_, first_steps) = count_steps(|| store.apply(nothing_under("/queue/")));
        let (outcomes, steps) = count_steps(|| store.apply_all(vec![nothing_under("/queue/"); 10]));

        assert!(first_steps >= u64::from(DELETED), "the counter must see the deletions: {first_steps}");
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
        assert!(steps < 10 * STEPS_MAX, "{steps}");
    }
}

#[test]
fn queue_head_is_found_in_constant_steps() {
    let mut store = store_with_deletions(false);
    write(&mut store, DELETED..DELETED + 2, Some("v"));
    let head = ScanRange { limit: 1, ..ScanRange::default() };
    scan(&store, head.clone());
    for number in DELETED..DELETED + 1_000 {
        let (keys, steps) = count_steps(|| scan(&store, head.clone()));
        assert_eq!(keys, [key(number)]);
        assert!(steps < STEPS_MAX, "{steps} at {number}");
        write(&mut store, number..number + 1, None);
        write(&mut store, number + 2..number + 3, Some("v"));
        if number % 400 == 0 {
            compact(&mut store);
        }
    }
}

#[test]
fn record_that_comes_and_goes_among_deleted_ones_costs_few_steps() {
    let mut store = store_with_deletions(true);
    scan(&store, ScanRange::default());
    for number in (0..DELETED).step_by(499) {
        write(&mut store, number..number + 1, Some("again"));
        let (present, present_steps) = count_steps(|| scan(&store, ScanRange::default()));
        write(&mut store, number..number + 1, None);
        compact(&mut store);
        let (absent, absent_steps) = count_steps(|| scan(&store, ScanRange::default()));

        assert_eq!((present, absent), (vec![key(number)], Vec::new()));
        assert!(present_steps < 2 * STEPS_MAX && absent_steps < STEPS_MAX, "{present_steps}, {absent_steps}");
    }
}

#[test]
fn compacted_versions_of_a_live_record_are_not_stepped_over() {
    let mut store = Store::strong().in_newest_format();
    write(&mut store, 0..2, Some("v"));
    store.apply_all(vec![write_command(0..1, Some("renewed")); 3_000]);
    compact(&mut store);

    let (keys, steps) = count_steps(|| scan(&store, ScanRange::default()));

    assert_eq!(keys, [key(0), key(1)]);
    assert!(steps < STEPS_MAX, "{steps}");
}

#[test]
fn put_during_a_scan_is_seen_by_the_next_one() {
    let mut store = store_with_deletions(false);
    write(&mut store, DELETED..DELETED + 1, Some("v"));
    let region = store.region.clone();

    let visit = region.visit(NAMESPACE, &Span::default(), |_last| {
        write(&mut store, 5_000..5_001, Some("behind the scan"));
        ControlFlow::Continue(())
    });
    visit.unwrap();
    let (keys, steps) = count_steps(|| scan(&store, ScanRange::default()));

    assert_eq!(keys, [key(5_000), key(DELETED)]);
    assert!(steps < 2 * STEPS_MAX, "{steps}");
}

#[test]
fn installed_snapshot_replaces_known_gaps() {
    let mut source = Store::strong();
    write(&mut source, 0..100, Some("v"));
    write(&mut source, 0..99, None);
    source.apply_all(vec![write_command(99..100, Some("v")); 5]);
    let target = store_with_deletions(false);
    assert_eq!(scan(&target, ScanRange::default()), [""; 0]);

    target.install_from(&source);

    assert_eq!(scan(&target, ScanRange::default()), [key(99)]);
}

#[derive(Debug, Clone)]
enum Step {
    Put(Range<u32>),
    Delete(Range<u32>),
    Compact,
    /// Scans a range this many revisions back.
    Scan(Range<u32>, usize),
    /// Compares the prefix of the hundred keys around this one, after a put in the same batch.
    Compare(u32, Option<u32>),
}

fn step() -> impl Strategy<Value = Step> {
    let range = |len_max: u32| (0..400_u32, 1..len_max).prop_map(|(start, len)| start..start + len);
    prop_oneof![
        1 => range(300).prop_map(Step::Put),
        3 => range(3).prop_map(Step::Put),
        3 => range(300).prop_map(Step::Delete),
        1 => Just(Step::Compact),
        5 => (range(600), 0..4_usize).prop_map(|(range, age)| Step::Scan(range, age)),
        2 => (0..400_u32, prop::option::of(0..400_u32)).prop_map(|(number, put)| Step::Compare(number, put)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(photon_testkit::cases(24, 200)))]

    /// The replica that never scans must also end with the same state.
    #[test]
    fn results_match_model_regardless_of_earlier_scans(steps in prop::collection::vec(step(), 10..60)) {
        let mut store = Store::strong().in_newest_format();
        let mut replica = Store::strong().in_newest_format();
        let mut records = BTreeMap::new();
        // The readable revisions with their records, oldest first.
        let mut history = Vec::new();
        for step in [Step::Put(0..500), Step::Delete(0..450)].into_iter().chain(steps) {
            match step {
                Step::Put(numbers) => {
                    records.extend(numbers.clone().map(|number| (number, key(number))));
                    write(&mut store, numbers.clone(), Some("v"));
                    write(&mut replica, numbers, Some("v"));
                }
                Step::Delete(numbers) => {
                    records.retain(|number, _| !numbers.contains(number));
                    write(&mut store, numbers.clone(), None);
                    write(&mut replica, numbers, None);
                }
                Step::Compact => {
                    history.clear();
                    compact(&mut store);
                    compact(&mut replica);
                }
                Step::Scan(numbers, age) => {
                    let (revision, records): &(u64, BTreeMap<u32, String>) =
                        &history[history.len().saturating_sub(age + 1)];
                    let start = key(numbers.start).into();
                    let end = Some(key(numbers.end).into());
                    let range = ScanRange { start, end, revision: Some(*revision), ..ScanRange::default() };
                    let expected: Vec<String> = records.range(numbers).map(|(_, key)| key.clone()).collect();
                    prop_assert_eq!(scan(&store, range), expected);
                    continue;
                }
                Step::Compare(number, put) => {
                    records.extend(put.map(|number| (number, key(number))));
                    let prefix = &key(number)[..11];
                    let put = put.map(|number| write_command(number..number + 1, Some("v")));
                    let commands: Vec<Command> = put.into_iter().chain([nothing_under(prefix)]).collect();
                    let outcomes = store.apply_all(commands.clone());
                    let expected = records.values().find(|key| key.starts_with(prefix)).cloned();
                    prop_assert_eq!(conflicting_key(outcomes.last().unwrap()), expected);
                    prop_assert_eq!(replica.apply_all(commands), outcomes);
                }
            }
            history.push((revision(&store), records.clone()));
        }
        prop_assert_eq!(store.region.state_hash().unwrap(), replica.region.state_hash().unwrap());
    }
}
