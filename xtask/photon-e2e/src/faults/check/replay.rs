//! Replays the revision log into a model and checks every client operation against it.
//!
//! - An acknowledged write appears in the log exactly once, at its revision.
//! - Every write in the log was requested by a client and was not reported as failed.
//! - A read matches the model at the revision that it returned.
//! - Revisions agree with real time across the namespace: no response is older than a revision that any
//!   client had seen before the call.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound::{Included, Unbounded},
};

use super::{Event, Revision, Violations};
use crate::faults::history::{Action, LEASE_PREFIX, NEVER, Operation, Outcome};

/// The value of each key at each revision.
#[derive(Debug, Default)]
pub(super) struct Model<'a> {
    /// Each key's new value, by the revision that changed it.
    keys: BTreeMap<&'a str, BTreeMap<u64, Option<&'a str>>>,
    /// The first revision that wrote each value.
    values: HashMap<&'a str, u64>,
    last_revision: u64,
}

impl<'a> Model<'a> {
    /// Replays `log`, and returns the model and any inconsistencies within the log.
    pub(super) fn from_log(log: &'a [Revision]) -> (Self, Violations) {
        let mut model = Self::default();
        let violations = log.iter().flat_map(|entry| model.apply(entry)).collect();
        (model, violations)
    }

    pub(super) fn revision_of_value(&self, value: &str) -> Option<u64> {
        self.values.get(value).copied()
    }

    /// Returns the first revision after `revision` that changed `key`.
    pub(super) fn next_change(&self, key: &str, revision: u64) -> Option<u64> {
        self.keys.get(key)?.range(revision + 1..).next().map(|(next, _)| *next)
    }

    /// The version and value of a key as of a revision.
    fn at(&self, key: &str, revision: u64) -> (u64, &'a str) {
        let last = self.keys.get(key).and_then(|changes| changes.range(..=revision).next_back());
        match last {
            Some((&version, Some(value))) => (version, value),
            _ => (0, ""),
        }
    }

    /// Returns the keys under `prefix` and their versions at `revision`.
    pub(super) fn list(&self, prefix: &str, revision: u64) -> Vec<(&'a str, u64)> {
        let keys = self.keys.range::<str, _>((Included(prefix), Unbounded)).map(|(key, _)| *key);
        let keys = keys.take_while(|key| key.starts_with(prefix));
        keys.map(|key| (key, self.at(key, revision).0)).filter(|(_, version)| *version > 0).collect()
    }

    /// Whether a conflict that reports version `actual` instead of `expected` is consistent with the log.
    fn is_valid_conflict(&self, key: &str, expected: u64, actual: u64) -> bool {
        actual != expected && (actual == 0 || self.at(key, actual).0 == actual)
    }

    /// Applies a revision and returns its inconsistencies with earlier ones.
    fn apply(&mut self, entry: &'a Revision) -> Violations {
        let mut violations = Violations::new();
        if entry.revision <= self.last_revision {
            violations.push(format!("revision {} comes after {}", entry.revision, self.last_revision));
        }
        self.last_revision = self.last_revision.max(entry.revision);
        for event in &entry.events {
            let (version, _) = self.at(&event.key, entry.revision);
            if version != event.previous {
                violations.push(format!("revision {} follows version {version}: {event:?}", entry.revision));
            }
            let changes = self.keys.entry(&event.key).or_default();
            changes.insert(entry.revision, event.value.as_deref());
            let Some(value) = event.value.as_deref() else { continue };
            let first = *self.values.entry(value).or_insert(entry.revision);
            if first != entry.revision {
                violations.push(format!("{value:?} was written at {first} and again at {}", entry.revision));
            }
        }
        violations
    }
}

/// Returns all violations. `log` is the namespace's complete history, and `operations` are the clients'
/// records.
pub(in crate::faults) fn check(operations: &[Operation], log: &[Revision]) -> Violations {
    let (model, mut violations) = Model::from_log(log);
    violations.extend(operations.iter().filter_map(|operation| check_against_model(operation, &model)));
    violations.extend(find_phantom_writes(operations, log));
    violations.extend(check_real_time_order(operations));
    violations
}

/// Returns a violation if the operation's outcome contradicts the model.
fn check_against_model(operation: &Operation, model: &Model<'_>) -> Option<String> {
    let Operation { key, action, outcome, .. } = operation;
    let is_valid = match (action, outcome) {
        (Action::Get, Outcome::Found(version, value, revision)) => {
            *revision <= model.last_revision && model.at(key, *revision) == (*version, value.as_str())
        }
        // A version is the revision that wrote the value. Porcupine checks whether it was still current.
        (Action::Get, Outcome::Observed(version, value)) => {
            model.at(key, *version) == (*version, value.as_str())
        }
        (Action::List, Outcome::Listed(keys, revision)) => {
            let listed: Vec<_> = keys.iter().map(|(key, version)| (key.as_str(), *version)).collect();
            *revision <= model.last_revision && model.list(key, *revision) == listed
        }
        (Action::Put(value), Outcome::Done(revision)) => {
            model.at(key, *revision) == (*revision, value.as_str())
        }
        (Action::Swap(expected, value), Outcome::Done(revision)) => {
            model.at(key, *revision) == (*revision, value.as_str())
                && model.at(key, revision.saturating_sub(1)).0 == *expected
        }
        (Action::Delete(expected), Outcome::Done(revision)) => {
            model.at(key, *revision) == (0, "")
                && model.at(key, revision.saturating_sub(1)).0 == *expected
                && model.keys.get(key.as_str()).is_some_and(|changes| changes.contains_key(revision))
        }
        (Action::Pair(other, value), Outcome::Done(revision)) => {
            [key, other].iter().all(|key| model.at(key, *revision) == (*revision, value.as_str()))
        }
        (Action::SwapAll(swaps), Outcome::Done(revision)) => swaps.iter().all(|swap| {
            model.at(&swap.key, *revision) == (*revision, swap.value.as_str())
                && model.at(&swap.key, revision.saturating_sub(1)).0 == swap.expected
        }),
        (Action::Swap(expected, _) | Action::Delete(expected), Outcome::Conflict(version)) => {
            model.is_valid_conflict(key, *expected, *version)
        }
        (Action::SwapAll(swaps), Outcome::Conflict(version)) => {
            swaps.iter().any(|swap| model.is_valid_conflict(&swap.key, swap.expected, *version))
        }
        (_, Outcome::Failed(_) | Outcome::Unknown(_)) => true,
        (_, _) => false,
    };
    (!is_valid).then(|| format!("response contradicts the log: {operation:?}"))
}

/// Finds events that no client requested, or whose write was reported as failed. Deletes of leased keys need
/// no request, and are left to the lease checker.
fn find_phantom_writes(operations: &[Operation], log: &[Revision]) -> Violations {
    let writers = operations.iter().filter(|operation| operation.may_have_written());
    let mut by_value: HashMap<&str, &Operation> = HashMap::new();
    let mut deletes: HashMap<&str, Vec<&Operation>> = HashMap::new();
    for writer in writers {
        by_value.extend(writer.values().map(|value| (value, writer)));
        if let Action::Delete(_) = writer.action {
            deletes.entry(&writer.key).or_default().push(writer);
        }
    }
    let was_requested = |revision: u64, event: &Event| match event.value.as_deref() {
        Some(value) => by_value.get(value).is_some_and(|writer| could_have_caused(writer, revision, event)),
        None if event.key.starts_with(LEASE_PREFIX) => true,
        None => deletes
            .get(event.key.as_str())
            .is_some_and(|writers| writers.iter().any(|writer| could_have_caused(writer, revision, event))),
    };
    let events = log.iter().flat_map(|entry| entry.events.iter().map(|event| (entry.revision, event)));
    events
        .filter(|(revision, event)| !was_requested(*revision, event))
        .map(|(revision, event)| format!("phantom write at revision {revision}: {event:?}"))
        .collect()
}

fn could_have_caused(writer: &Operation, revision: u64, event: &Event) -> bool {
    let revision_matches = match writer.outcome {
        Outcome::Done(committed) => committed == revision,
        _ => true,
    };
    revision_matches
        && match &writer.action {
            Action::Get | Action::List => false,
            Action::Put(_) => writer.key == event.key,
            Action::Swap(expected, _) | Action::Delete(expected) => {
                writer.key == event.key && *expected == event.previous
            }
            Action::Pair(other, _) => writer.key == event.key || *other == event.key,
            Action::SwapAll(swaps) => {
                swaps.iter().any(|swap| swap.key == event.key && swap.expected == event.previous)
            }
        }
}

/// Returns the revision that an operation observed or created.
pub(super) fn revision_of(operation: &Operation) -> Option<u64> {
    match operation.outcome {
        Outcome::Found(_, _, revision) | Outcome::Listed(_, revision) | Outcome::Done(revision) => {
            Some(revision)
        }
        // Observing a version implies that its revision was committed.
        Outcome::Conflict(version) | Outcome::Observed(version, _) => Some(version),
        Outcome::Failed(_) | Outcome::Unknown(_) => None,
    }
}

/// Checks real-time order. A read must be at least as new as every operation that returned before it was
/// called, and a write must be newer.
fn check_real_time_order(operations: &[Operation]) -> Violations {
    let mut calls: Vec<&Operation> = operations.iter().collect();
    calls.sort_by_key(|operation| operation.called);
    let mut returns: Vec<&Operation> =
        calls.iter().copied().filter(|operation| operation.returned != NEVER).collect();
    returns.sort_by_key(|operation| operation.returned);
    let mut returned = returns.into_iter().peekable();
    let mut latest_seen = 0;
    let mut violations = Violations::new();
    for call in calls {
        while let Some(earlier) = returned.next_if(|earlier| earlier.returned < call.called) {
            latest_seen = latest_seen.max(revision_of(earlier).unwrap_or(0));
        }
        let is_valid = match call.outcome {
            Outcome::Found(_, _, revision) | Outcome::Listed(_, revision) => revision >= latest_seen,
            Outcome::Done(revision) => revision > latest_seen,
            // These outcomes reveal at most the key's own version, which porcupine checks.
            Outcome::Observed(..) | Outcome::Conflict(_) | Outcome::Failed(_) | Outcome::Unknown(_) => true,
        };
        if !is_valid {
            violations.push(format!("revision {latest_seen} had been seen before this call: {call:?}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::{super::examples::*, *};
    use crate::faults::history::Swap;

    /// A create, a swap, a read, a conflict, a delete, another read, and a put with an unknown outcome.
    fn valid_history() -> (Vec<Operation>, Vec<Revision>) {
        let operations = vec![
            swapped(0, "a", 1, 1, 2),
            swapped(1, "b", 2, 3, 4),
            read(2, "b", 2, 5, 6),
            operation(Action::Swap(1, "x".to_owned()), Outcome::Conflict(2), 5, 6),
            operation(Action::Delete(2), Outcome::Done(3), 7, 8),
            read(0, "", 3, 9, 10),
            operation(Action::Put("u".to_owned()), Outcome::Unknown(String::new()), 11, 0),
        ];
        let log = vec![revision(1, Some("a"), 0), revision(2, Some("b"), 1), revision(3, None, 2)];
        (operations, log)
    }

    #[track_caller]
    fn assert_rejected(expected: &str, change: impl FnOnce(&mut Vec<Operation>, &mut Vec<Revision>)) {
        let (mut operations, mut log) = valid_history();
        change(&mut operations, &mut log);
        let violations = check(&operations, &log);
        assert!(
            violations.iter().any(|violation| violation.contains(expected)),
            "{expected}: {violations:#?}"
        );
    }

    #[test]
    fn valid_history_is_accepted_with_or_without_unknown_write() {
        let (operations, mut log) = valid_history();
        assert_eq!(check(&operations, &log), Violations::new());
        log.push(revision(4, Some("u"), 0));
        assert_eq!(check(&operations, &log), Violations::new());
    }

    #[test]
    fn lost_acknowledged_write_is_rejected() {
        assert_rejected("contradicts the log", |_, log| {
            log.remove(1);
        });
        assert_rejected("contradicts the log", |_, log| {
            log.pop();
        });
    }

    #[test]
    fn write_applied_twice_is_rejected() {
        assert_rejected("and again at 4", |_, log| log.push(revision(4, Some("b"), 0)));
    }

    #[test]
    fn committed_write_reported_as_failed_is_rejected() {
        assert_rejected("phantom write", |operations, log| {
            operations[6].outcome = Outcome::Failed("unavailable".to_owned());
            log.push(revision(4, Some("u"), 0));
        });
        assert_rejected("phantom write", |_, log| log.push(revision(4, Some("x"), 0)));
    }

    #[test]
    fn decreasing_or_repeated_revisions_are_rejected() {
        assert_rejected("comes after", |_, log| log.swap(0, 1));
        assert_rejected("comes after", |_, log| log[1].revision = 1);
    }

    #[test]
    fn stale_read_is_rejected() {
        // Each read matches its revision, but a later revision had been seen before the call.
        assert_rejected("had been seen before", |operations, _| operations.push(read(2, "b", 2, 11, 12)));
        assert_rejected("had been seen before", |operations, _| operations.push(read(1, "a", 1, 5, 6)));
    }

    #[test]
    fn read_that_contradicts_its_revision_is_rejected() {
        assert_rejected("contradicts the log", |operations, _| operations[2] = read(2, "a", 2, 5, 6));
        assert_rejected("contradicts the log", |operations, _| operations[2] = read(1, "a", 2, 5, 6));
        assert_rejected("contradicts the log", |operations, _| operations[2] = read(2, "b", 9, 5, 6));
    }

    #[test]
    fn swap_from_wrong_version_is_rejected() {
        assert_rejected("contradicts the log", |operations, _| {
            operations[1] = swapped(0, "b", 2, 3, 4);
        });
        assert_rejected("follows version", |_, log| log[1].events[0].previous = 0);
    }

    #[test]
    fn read_without_revision_is_checked_by_version() {
        let point_read =
            |version, value: &str| operation(Action::Get, Outcome::Observed(version, value.to_owned()), 5, 6);
        let (mut operations, log) = valid_history();
        operations.extend([point_read(2, "b"), point_read(1, "a"), point_read(0, "")]);
        assert_eq!(check(&operations, &log), Violations::new());
        for wrong in [point_read(2, "a"), point_read(3, "b"), point_read(0, "a")] {
            assert_rejected("contradicts the log", |operations, _| operations.push(wrong));
        }
    }

    #[test]
    fn multi_key_swap_must_be_atomic_and_match_versions() {
        let swap = |key: &str, expected, value: &str| Swap {
            key: key.to_owned(),
            expected,
            value: value.to_owned(),
        };
        let (mut operations, mut log) = valid_history();
        let multi_swap = Action::SwapAll(vec![swap("k", 0, "x"), swap("l", 0, "y")]);
        operations.push(operation(multi_swap, Outcome::Done(4), 11, 12));
        let event = |key: &str, value: &str, previous| Event {
            key: key.to_owned(),
            value: Some(value.to_owned()),
            previous,
            meta: None,
        };
        log.push(Revision { revision: 4, events: vec![event("k", "x", 0), event("l", "y", 0)] });
        assert_eq!(check(&operations, &log), Violations::new());
        log[3].events.pop();
        assert!(check(&operations, &log)[0].contains("contradicts the log"));
        log[3].events.push(event("l", "y", 2));
        assert!(check(&operations, &log).iter().any(|violation| violation.contains("phantom write")));
    }

    #[test]
    fn conflict_with_expected_or_unknown_version_is_rejected() {
        for version in [1, 7] {
            assert_rejected("contradicts the log", |operations, _| {
                operations[3].outcome = Outcome::Conflict(version);
            });
        }
    }

    #[test]
    fn write_with_revision_older_than_call_is_rejected() {
        assert_rejected("had been seen before", |operations, _| operations[1] = swapped(1, "b", 2, 7, 8));
        let (mut operations, log) = valid_history();
        operations[1].called = 12;
        operations[1].returned = 13;
        assert!(!check(&operations, &log).is_empty());
    }

    #[test]
    fn list_must_match_its_revision_exactly() {
        let listed = |keys: &[(&str, u64)], revision, called| {
            let keys = keys.iter().map(|(key, version)| ((*key).to_owned(), *version)).collect();
            operation(Action::List, Outcome::Listed(keys, revision), called, called + 1)
        };
        let (mut operations, log) = valid_history();
        operations.extend([listed(&[("k", 2)], 2, 5), listed(&[], 3, 9)]);
        assert_eq!(check(&operations, &log), Violations::new());
        for wrong in [listed(&[], 2, 5), listed(&[("k", 1)], 2, 5), listed(&[("k", 2), ("l", 2)], 2, 5)] {
            assert_rejected("contradicts the log", |operations, _| operations.push(wrong));
        }
        assert_rejected("contradicts the log", |operations, _| operations.push(listed(&[], 9, 11)));
        assert_rejected("had been seen before", |operations, _| operations.push(listed(&[("k", 2)], 2, 11)));
    }

    #[test]
    fn only_leased_keys_may_be_deleted_without_request() {
        let check_unrequested_delete = |key: &str| {
            let (mut operations, mut log) = valid_history();
            operations.push(Operation {
                key: key.to_owned(),
                ..operation(Action::Put("v".to_owned()), Outcome::Done(4), 11, 12)
            });
            let event = |value: Option<&str>, previous| Event {
                key: key.to_owned(),
                value: value.map(str::to_owned),
                previous,
                meta: None,
            };
            log.push(Revision { revision: 4, events: vec![event(Some("v"), 0)] });
            log.push(Revision { revision: 5, events: vec![event(None, 4)] });
            check(&operations, &log)
        };
        assert_eq!(check_unrequested_delete("lease/1"), Violations::new());
        assert_eq!(check_unrequested_delete("other/1").len(), 1);
    }

    #[test]
    fn partial_batch_is_rejected() {
        assert_rejected("contradicts the log", |operations, log| {
            let pair = Action::Pair("other".to_owned(), "p".to_owned());
            operations.push(operation(pair, Outcome::Done(4), 11, 12));
            log.push(revision(4, Some("p"), 0));
        });
    }
}
