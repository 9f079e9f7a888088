//! Checks each key for linearizability with porcupine, without trusting the order of revisions.
//!
//! The search is exponential in the number of concurrent requests, so each key has few clients and requests.
//! A search that times out counts as a violation.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use porcupine_rs::{CheckResult, Model, check_operations_timeout};

use super::{Revision, Violations};
use crate::faults::history::{Action, NEVER, Operation, Outcome};

/// The time limit per key.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The model of one record. Its state is the version, or 0 if the record is absent.
#[derive(Clone, Debug)]
struct Record;

/// A request and its outcome, reduced to versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The request observed this version.
    Read(u64),
    /// The record moves to version `to` if it is at version `from`.
    Write {
        /// `None` for an unconditional write.
        from: Option<u64>,
        to: u64,
        /// Whether the write is known to have taken effect.
        certain: bool,
    },
}

impl Model for Record {
    type State = u64;
    type Op = Step;
    type Metadata = ();

    fn init() -> u64 {
        0
    }

    fn step(&state: &u64, step: &Step) -> (bool, u64) {
        match *step {
            Step::Read(version) => (state == version, state),
            Step::Write { from: Some(from), certain, .. } if from != state => (!certain, state),
            Step::Write { to, .. } => (true, to),
        }
    }
}

/// Returns the number of keys checked and the violations. `log` is used only to find the versions of writes
/// with an unknown outcome.
pub(in crate::faults) fn check(operations: &[Operation], log: &[Revision]) -> (usize, Violations) {
    let write_versions = versions(log);
    let mut keys: BTreeMap<&str, Vec<porcupine_rs::Operation<Record>>> = BTreeMap::new();
    for operation in operations {
        if let Some(step) = to_step(operation, &write_versions) {
            keys.entry(&operation.key).or_default().push(to_porcupine(operation, step));
        }
    }
    let key_count = keys.len();
    let violations = keys.into_iter().filter_map(|(key, steps)| {
        let requests = steps.len();
        match check_operations_timeout(&steps, SEARCH_TIMEOUT) {
            CheckResult::Ok => None,
            CheckResult::Illegal => Some(format!("the {requests} requests for {key} are not linearizable")),
            CheckResult::Unknown => Some(format!("undecided: {requests} requests of {key}")),
        }
    });
    let violations = violations.collect();
    (key_count, violations)
}

/// Maps each write to its revision. Puts are identified by key and value, deletes by key and previous
/// version.
fn versions(log: &[Revision]) -> HashMap<(&str, Option<&str>, u64), u64> {
    let events = log.iter().flat_map(|entry| entry.events.iter().map(|event| (entry.revision, event)));
    events
        .map(|(revision, event)| match event.value.as_deref() {
            Some(value) => ((event.key.as_str(), Some(value), 0), revision),
            None => ((event.key.as_str(), None, event.previous), revision),
        })
        .collect()
}

fn to_step(operation: &Operation, write_versions: &HashMap<(&str, Option<&str>, u64), u64>) -> Option<Step> {
    let from = match operation.action {
        Action::Swap(expected, _) | Action::Delete(expected) => Some(expected),
        Action::Get | Action::List | Action::Put(_) | Action::Pair(..) | Action::SwapAll(_) => None,
    };
    match &operation.outcome {
        Outcome::Found(version, ..) | Outcome::Observed(version, _) | Outcome::Conflict(version) => {
            Some(Step::Read(*version))
        }
        Outcome::Done(revision) => {
            let to = if matches!(operation.action, Action::Delete(_)) { 0 } else { *revision };
            Some(Step::Write { from, to, certain: true })
        }
        Outcome::Unknown(_) => {
            // A write that is missing from the log never happened, so no client can have seen it.
            let write_key = (
                operation.key.as_str(),
                operation.value(),
                if operation.value().is_some() { 0 } else { from? },
            );
            let revision = *write_versions.get(&write_key)?;
            let to = if operation.value().is_some() { revision } else { 0 };
            Some(Step::Write { from, to, certain: false })
        }
        Outcome::Listed(..) | Outcome::Failed(_) => None,
    }
}

fn to_porcupine(operation: &Operation, step: Step) -> porcupine_rs::Operation<Record> {
    let time = |tick: u64| i64::try_from(tick).unwrap_or(i64::MAX);
    porcupine_rs::Operation {
        client_id: Some(operation.client),
        call_time: time(operation.called),
        return_time: if operation.returned == NEVER { i64::MAX } else { time(operation.returned) },
        op: step,
        metadata: None,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::examples::*, *};

    fn unknown(action: Action, called: u64) -> Operation {
        operation(action, Outcome::Unknown(String::new()), called, 0)
    }

    #[test]
    fn linearizable_history_is_accepted() {
        let history = [
            swapped(0, "a", 1, 1, 2),
            // These overlap: the read may be before or after the swap.
            swapped(1, "b", 2, 3, 6),
            read(1, "a", 1, 4, 5),
            operation(Action::Delete(2), Outcome::Done(3), 7, 8),
            read(0, "", 3, 9, 10),
        ];
        assert_eq!(check(&history, &[]), (1, Violations::new()));
    }

    #[test]
    fn unknown_write_may_take_effect_late_or_never() {
        let history =
            [swapped(0, "a", 1, 1, 2), unknown(Action::Put("u".to_owned()), 3), read(1, "a", 1, 4, 5)];
        assert_eq!(check(&history, &[]).1, Violations::new());
        let later = [&history[..], &[read(4, "u", 4, 6, 7)]].concat();
        assert_eq!(check(&later, &[revision(4, Some("u"), 1)]).1, Violations::new());
    }

    #[test]
    fn stale_read_is_rejected() {
        let history = [swapped(0, "a", 1, 1, 2), swapped(1, "b", 2, 3, 4), read(1, "a", 1, 5, 6)];
        assert_eq!(check(&history, &[]).1.len(), 1);
    }

    #[test]
    fn two_swaps_from_same_version_are_rejected() {
        let history = [swapped(0, "a", 1, 1, 2), swapped(1, "b", 2, 3, 6), swapped(1, "c", 3, 4, 5)];
        assert_eq!(check(&history, &[]).1.len(), 1);
    }

    #[test]
    fn conflict_with_stale_version_is_rejected() {
        let conflict = operation(Action::Swap(7, "x".to_owned()), Outcome::Conflict(1), 5, 6);
        let history = [swapped(0, "a", 1, 1, 2), swapped(1, "b", 2, 3, 4), conflict];
        assert_eq!(check(&history, &[]).1.len(), 1);
    }

    #[test]
    fn read_of_deleted_value_is_rejected() {
        let delete = operation(Action::Delete(1), Outcome::Done(2), 3, 4);
        let history = [swapped(0, "a", 1, 1, 2), delete, read(1, "a", 1, 5, 6)];
        assert_eq!(check(&history, &[]).1.len(), 1);
    }

    #[test]
    fn read_of_future_write_is_rejected() {
        let history = [read(4, "u", 4, 1, 2), unknown(Action::Put("u".to_owned()), 3)];
        assert_eq!(check(&history, &[revision(4, Some("u"), 0)]).1.len(), 1);
    }

    #[test]
    fn keys_are_checked_independently() {
        let mut other = swapped(0, "b", 2, 3, 4);
        other.key = "other".to_owned();
        assert_eq!(check(&[swapped(0, "a", 1, 1, 2), other], &[]), (2, Violations::new()));
    }
}
