//! Prefetched records change no result, whatever happens between the lookups and the batch.

use flaredb_engine::Entry;
use flaredb_proto::v1::{DeleteNamespaceRequest, flare_request::Command, flare_response::Outcome};

use crate::store::{Store, commit, delete, encode, open, put};

/// Enough for more than one thread.
const RECORDS: usize = 200;

fn key(number: usize) -> String {
    format!("key{number}")
}

/// A store that has cached none of its records. They are at version 1, and `deleted` has a tombstone.
fn cold_store() -> Store {
    let mut store = Store::strong();
    let keys: Vec<String> = (0..RECORDS).map(key).chain(["deleted".to_owned()]).collect();
    let writes: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("old"))).collect();
    store.apply(commit(&[], &writes, ""));
    store.apply(delete("deleted", 1));
    store.region.flush().unwrap();
    let Store { region, dir, .. } = store;
    drop(region);
    let region = open(&dir);
    Store::from_region(dir, region)
}

/// Swaps every record twice, and creates the absent ones.
fn swaps() -> Vec<Command> {
    let swaps = (0..RECORDS).chain(0..RECORDS).map(|number| put(&key(number), "new", 1));
    swaps.chain([put("deleted", "new", 0), put("absent", "new", 0)]).collect()
}

fn prefetch(store: &Store, commands: Vec<Command>) {
    let encoded: Vec<_> = commands.into_iter().map(encode).collect();
    let entries: Vec<_> = encoded.iter().map(|command| Entry { index: 0, command: Some(command) }).collect();
    store.region.prefetch(&entries);
}

/// Applies `batch` after `interruption`, with and without an earlier prefetch. Returns the common outcomes.
fn outcomes_after(interruption: impl Fn(&mut Store), batch: &[Command]) -> Vec<Outcome> {
    let [expected, prefetched] = [false, true].map(|prefetches| {
        let mut store = cold_store();
        if prefetches {
            prefetch(&store, swaps());
        }
        interruption(&mut store);
        (store.apply_all(batch.to_vec()), store.region.state_hash().unwrap())
    });
    assert_eq!(prefetched, expected);
    expected.0
}

fn successes(outcomes: &[Outcome]) -> usize {
    outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Done(_))).count()
}

#[test]
fn batch_sees_its_own_writes_before_prefetched_records() {
    assert_eq!(successes(&outcomes_after(|_| (), &swaps())), RECORDS + 2);
}

#[test]
fn delete_after_prefetch_is_seen() {
    let delete_first = |store: &mut Store| drop(store.apply(delete(&key(0), 1)));

    assert_eq!(successes(&outcomes_after(delete_first, &swaps())), RECORDS + 1);
}

#[test]
fn snapshot_installed_after_prefetch_is_seen() {
    let install_empty = |store: &mut Store| store.install_from(&Store::strong());

    assert_eq!(successes(&outcomes_after(install_empty, &swaps())), 2);
}

#[test]
fn namespace_deleted_in_the_prefetched_batch_has_no_records() {
    let deletion = Command::DeleteNamespace(DeleteNamespaceRequest { name: "strong".to_owned() });

    let outcomes = outcomes_after(|_| (), &[vec![deletion], swaps()].concat());

    assert_eq!(successes(&outcomes[1..]), 0);
}

#[test]
fn only_uncached_records_count_as_cold() {
    let mut store = cold_store();
    store.apply_all(swaps());
    assert_eq!(store.region.cold_records(), RECORDS as u64 + 1);

    store.apply_all(swaps());
    assert_eq!(store.region.cold_records(), 0);
}
