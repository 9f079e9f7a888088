//! Tests caller-defined commands against an in-memory model: both their reads within a batch and the state
//! after it.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use flaredb_engine::{Applied, EngineError, Entry, NamespaceId, Region, Span, Transaction};
use proptest::prelude::*;
use rocksdb::perf::{self, PerfContext, PerfMetric, PerfStatsLevel};
use tempfile::TempDir;

use crate::store::open;

type Records = BTreeMap<Bytes, (Bytes, u64)>;

const KEYS: [&[u8]; 5] = [b"a", b"a\0", b"b", b"c", b"\xff"];

#[derive(Debug, Clone)]
enum Step {
    /// Puts (or deletes) some of the keys at one revision.
    Write(Vec<(usize, bool)>),
    Compact(u64),
    /// Scans the range between two keys, optionally at a given revision.
    Scan(usize, usize, Option<u64>),
    Aux(usize, bool),
}

fn step() -> impl Strategy<Value = Step> {
    let write = prop::collection::btree_map(0..KEYS.len(), prop::bool::weighted(0.7), 0..4);
    prop_oneof![
        5 => write.prop_map(|keys| Step::Write(keys.into_iter().collect())),
        1 => (0..20_u64).prop_map(Step::Compact),
        4 => (0..KEYS.len(), 0..KEYS.len(), prop::option::of(0..20_u64))
            .prop_map(|(start, end, revision)| Step::Scan(start, end, revision)),
        2 => (0..KEYS.len(), any::<bool>()).prop_map(|(key, put)| Step::Aux(key, put)),
    ]
}

/// The expected state of the namespace.
#[derive(Default)]
struct Model {
    /// The records as of each revision, from the first.
    history: Vec<Records>,
    oldest: u64,
    aux: BTreeMap<Bytes, Bytes>,
}

impl Model {
    fn revision(&self) -> u64 {
        u64::try_from(self.history.len()).unwrap()
    }

    /// Returns the records in `span`, or `None` if its revision is compacted or in the future.
    fn scan(&self, span: &Span) -> Option<Records> {
        let revision = span.revision.unwrap_or_else(|| self.revision());
        if revision > self.revision() || revision + 1 < self.oldest.max(1) {
            return None;
        }
        let position = usize::try_from(revision).unwrap();
        let records = if position == 0 { Records::new() } else { self.history[position - 1].clone() };
        let in_span = |key: &Bytes| *key >= span.start && span.end.as_ref().is_none_or(|end| key < end);
        Some(records.into_iter().filter(|(key, _)| in_span(key)).collect())
    }
}

fn collect_records(visit: impl FnOnce(&mut dyn FnMut(&[u8], &[u8], u64)) -> bool) -> Option<Records> {
    let mut order: Vec<Bytes> = Vec::new();
    let mut records = Records::new();
    let succeeded = visit(&mut |key, value, version| {
        order.push(Bytes::copy_from_slice(key));
        records.insert(Bytes::copy_from_slice(key), (Bytes::copy_from_slice(value), version));
    });
    assert!(order.is_sorted() && order.len() == records.len(), "{order:?}");
    succeeded.then_some(records)
}

fn scan_transaction(transaction: &Transaction<'_>, namespace: NamespaceId, span: &Span) -> Option<Records> {
    collect_records(|on_record| {
        let visit = transaction.visit(namespace, span, |record| {
            on_record(record.key, record.value, record.version);
            ControlFlow::Continue(())
        });
        visit.is_ok()
    })
}

fn scan_region(region: &Region, namespace: NamespaceId, span: &Span) -> Option<Records> {
    collect_records(|on_record| {
        let visit = region.visit(namespace, span, |record| {
            on_record(record.key, record.value, record.version);
            ControlFlow::Continue(())
        });
        visit.is_ok()
    })
}

fn apply_step(transaction: &mut Transaction<'_>, model: &mut Model, step: &Step) -> Result<(), EngineError> {
    let namespace = transaction.ensure_namespace("test", 0)?;
    match step {
        Step::Write(keys) => write(transaction, namespace, model, keys)?,
        Step::Compact(revision) => {
            let info = transaction.namespace(namespace).unwrap().clone();
            model.oldest = model.oldest.max(revision.min(&model.revision()) + 1);
            assert_eq!(transaction.compact(&info, *revision)?, model.oldest);
        }
        Step::Scan(start, end, revision) => {
            let span = Span { start: KEYS[*start].into(), end: Some(KEYS[*end].into()), revision: *revision };
            assert_eq!(scan_transaction(transaction, namespace, &span), model.scan(&span));
        }
        Step::Aux(key, put) => {
            if *put {
                let row = Bytes::from(model.revision().to_string());
                transaction.put_aux(namespace, KEYS[*key], row.clone());
                model.aux.insert(KEYS[*key].into(), row);
            } else {
                transaction.delete_aux(namespace, KEYS[*key]);
                model.aux.remove(KEYS[*key]);
            }
            let rows = transaction.aux_rows(namespace, b"a\0", b"\xff", 3)?;
            let expected = model.aux.range(Bytes::from(KEYS[1])..Bytes::from(KEYS[4])).take(3);
            assert!(rows.iter().map(|(key, row)| (key, row)).eq(expected));
            assert_eq!(transaction.aux(namespace, KEYS[*key])?.as_ref(), model.aux.get(KEYS[*key]));
        }
    }
    Ok(())
}

fn write(
    transaction: &mut Transaction<'_>,
    namespace: NamespaceId,
    model: &mut Model,
    keys: &[(usize, bool)],
) -> Result<(), EngineError> {
    let info = transaction.namespace(namespace).unwrap().clone();
    let mut revision = transaction.begin(&info);
    let mut records = model.scan(&Span::default()).unwrap();
    for (key, put) in keys {
        let key = Bytes::from(KEYS[*key]);
        let previous = transaction.current(namespace, &key)?;
        assert_eq!(previous.map(|previous| previous.version), records.get(&key).map(|(_, version)| *version));
        let value = put.then(|| Bytes::from(format!("{}", revision.number())));
        if value.is_some() || previous.is_some() {
            transaction.write(&mut revision, &key, value.clone(), previous);
        }
        match value {
            Some(value) => records.insert(key.clone(), (value, revision.number())),
            None => records.remove(&key),
        };
        let record = transaction.get(namespace, &key)?.map(|record| (record.value, record.version));
        assert_eq!(record.as_ref(), records.get(&key));
    }
    // The transaction can read the revision's writes before they are published.
    assert_eq!(scan_transaction(transaction, namespace, &Span::default()), Some(records.clone()));
    transaction.finish(&revision);
    if !revision.is_empty() {
        model.history.push(records);
    }
    Ok(())
}

fn assert_matches_model(region: &Region, model: &Model) {
    let Some(info) = region.namespace("test") else { return };
    let newest = model.scan(&Span::default()).unwrap();
    let bytes: usize = newest.iter().map(|(key, (value, _))| key.len() + value.len()).sum();
    assert_eq!((info.revision, info.keys), (model.revision(), u64::try_from(newest.len()).unwrap()));
    assert_eq!(info.bytes, u64::try_from(bytes).unwrap());
    for revision in 0..model.revision() + 2 {
        let span = Span { start: "a".into(), revision: Some(revision), ..Span::default() };
        assert_eq!(scan_region(region, info.id, &span), model.scan(&span), "revision {revision}");
    }
    let rows = region.aux_rows(info.id, b"", b"\xff\xff", 100).unwrap();
    assert!(rows.iter().map(|(key, row)| (key, row)).eq(&model.aux));
}

/// Applies batches of commands and compares the resulting state with the model, including after restarts.
fn run_batches(batches: Vec<Vec<Step>>, newest_format: bool) {
    let dir = TempDir::new().unwrap();
    let mut region = open(&dir);
    if newest_format {
        region.take_newest_format().unwrap();
    }
    let mut model = Model::default();
    let mut index = region.applied().index;
    let command = Bytes::from_static(b"command");
    for steps in batches {
        let first = index + 1;
        index += u64::try_from(steps.len()).unwrap();
        let entries: Vec<_> = (first..=index).map(|index| Entry { index, command: Some(&command) }).collect();
        let applied = Applied { index, host: Bytes::new() };
        let responses = region.apply_with(&entries, applied, |transaction, index, _| {
            apply_step(transaction, &mut model, &steps[usize::try_from(index - first).unwrap()])
        });
        assert_eq!(responses.unwrap().len(), steps.len());
        assert_matches_model(&region, &model);
        if index.is_multiple_of(3) {
            region.flush().unwrap();
            drop(region);
            region = open(&dir);
            assert_matches_model(&region, &model);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(photon_testkit::cases(16, 48)))]

    #[test]
    fn custom_commands_match_model(
        runs in prop::collection::vec(prop::collection::vec(step(), 1..12), 1..6),
        newest: bool,
    ) {
        run_batches(runs, newest);
    }
}

/// A single batch deletes a record, compacts the deletion away and then scans a past revision.
#[test]
fn record_deleted_and_compacted_in_one_batch_is_invisible() {
    let write = |key, put| Step::Write(vec![(key, put)]);
    let batch = vec![write(0, false), Step::Compact(2), write(3, true), Step::Scan(0, 4, Some(2))];
    run_batches(vec![vec![write(0, true)], batch], false);
}

#[test]
fn scan_does_not_iterate_tombstones_beyond_range() {
    let dir = TempDir::new().unwrap();
    let region = open(&dir);
    let command = Bytes::from_static(b"command");
    let run = |index, action: &dyn Fn(&mut Transaction<'_>, NamespaceId)| {
        let applied = Applied { index, host: Bytes::new() };
        let entries = [Entry { index, command: Some(&command) }];
        let responses = region.apply_with(&entries, applied, |transaction, _, _| {
            let namespace = transaction.ensure_namespace("test", 0)?;
            action(transaction, namespace);
            Ok(())
        });
        responses.unwrap();
    };
    let keys: Vec<String> = (0..1_000).map(|number| format!("b{number}")).collect();
    run(1, &|transaction, namespace| {
        keys.iter().for_each(|key| transaction.put_aux(namespace, key.as_bytes(), Bytes::new()));
    });
    run(2, &|transaction, namespace| {
        keys.iter().for_each(|key| transaction.delete_aux(namespace, key.as_bytes()));
    });
    perf::set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counts = PerfContext::default();
    counts.reset();
    run(3, &|transaction, namespace| {
        assert!(transaction.aux_rows(namespace, b"a", b"b", 9).unwrap().is_empty());
    });
    assert!(region.aux_rows(region.namespace("test").unwrap().id, b"a", b"b", 9).unwrap().is_empty());
    assert!(counts.metric(PerfMetric::InternalDeleteSkippedCount) < 10);
}

#[test]
fn batch_with_failing_command_writes_nothing() {
    let dir = TempDir::new().unwrap();
    let region = open(&dir);
    let command = Bytes::from_static(b"command");
    let entries = [1, 2].map(|index| Entry { index, command: Some(&command) });
    let applied = Applied { index: 2, host: Bytes::new() };
    let result = region.apply_with(&entries, applied.clone(), |transaction, index, _| {
        transaction.ensure_namespace("test", 0)?;
        if index == 2 { Err(EngineError::Corrupt { what: "command" }) } else { Ok(()) }
    });
    assert!(result.is_err() && region.namespace("test").is_none());
    let responses = region.apply_with(&entries, applied.clone(), |_, index, _| Ok(index)).unwrap();
    assert_eq!(responses, [Some(1), Some(2)]);
    let replay_responses = region.apply_with(&entries, applied, |_, index, _| Ok(index)).unwrap();
    assert_eq!(replay_responses, [None, None]);
}
