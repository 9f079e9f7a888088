//! Assigns revisions to operations of clients whose API does not expose them.
//!
//! S3 identifies a value by its hash, so such operations record a numeric tag instead of a version. This
//! module replaces each tag with the revision that wrote the value, so that the other checkers can handle
//! these operations like any others.

use std::{
    collections::{BTreeMap, HashMap},
    iter::once,
};

use super::{
    Revision,
    replay::{Model, revision_of},
};
use crate::faults::history::{Action, Operation, Outcome};

/// The maximum number of revisions that a list may be concurrent with.
const OVERLAPS_MAX: usize = 1_000;

/// Returns `operations`, which must be in call order, with revisions in place of tags. A value missing from
/// the log gets revision 0, which no checker accepts.
pub(in crate::faults) fn assign_revisions(operations: &[Operation], log: &[Revision]) -> Vec<Operation> {
    // Inconsistencies in the log are reported later, by the replay check.
    let (model, _) = Model::from_log(log);
    let tagged_values = operations.iter().filter_map(tag_and_value);
    let versions =
        tagged_values.filter_map(|(tag, value)| Some((tag, model.revision_of_value(value)?))).collect();
    let resolver = TagResolver { model, versions, log };
    let mut returned: BTreeMap<u64, u64> = BTreeMap::new();
    let mut latest_seen: u64 = 0;
    let resolve = |operation: &Operation| {
        let later = returned.split_off(&operation.called);
        latest_seen = std::mem::replace(&mut returned, later).into_values().fold(latest_seen, u64::max);
        let resolved = resolver.resolve(operation, latest_seen);
        returned.insert(operation.returned, revision_of(&resolved).unwrap_or(0));
        resolved
    };
    operations.iter().map(resolve).collect()
}

/// Returns the tag and value that an operation read or wrote.
fn tag_and_value(operation: &Operation) -> Option<(u64, &str)> {
    match &operation.outcome {
        Outcome::Observed(tag, value) => Some((*tag, value)),
        Outcome::Done(tag) => Some((*tag, operation.value()?)),
        _ => None,
    }
}

/// Maps tags to revisions.
struct TagResolver<'a> {
    model: Model<'a>,
    /// The revision that wrote each tag's value.
    versions: HashMap<u64, u64>,
    log: &'a [Revision],
}

impl TagResolver<'_> {
    fn version(&self, tag: u64) -> u64 {
        self.versions.get(&tag).copied().unwrap_or(0)
    }

    /// Replaces an operation's tags. `latest_seen` is the newest revision that any client had seen before the
    /// call.
    fn resolve(&self, operation: &Operation, latest_seen: u64) -> Operation {
        let action = match &operation.action {
            Action::Swap(expected, value) => Action::Swap(self.version(*expected), value.clone()),
            Action::Delete(expected) => Action::Delete(self.version(*expected)),
            action => action.clone(),
        };
        let outcome = match (&action, &operation.outcome) {
            (_, Outcome::Observed(tag, value)) => Outcome::Observed(self.version(*tag), value.clone()),
            (Action::Delete(deleted), Outcome::Done(_)) => {
                Outcome::Done(self.model.next_change(&operation.key, *deleted).unwrap_or(0))
            }
            (_, Outcome::Done(tag)) => Outcome::Done(self.version(*tag)),
            (_, Outcome::Listed(listed, _)) => self.resolve_list(&operation.key, listed, latest_seen),
            (_, outcome) => outcome.clone(),
        };
        Operation { action, outcome, ..operation.clone() }
    }

    /// Finds the first revision from `latest_seen` onwards whose contents match the list.
    fn resolve_list(&self, prefix: &str, listed: &[(String, u64)], latest_seen: u64) -> Outcome {
        let newest = listed.iter().map(|(_, tag)| self.version(*tag)).fold(latest_seen, u64::max);
        let later = &self.log[self.log.partition_point(|entry| entry.revision <= newest)..];
        let mut revisions = once(newest).chain(later.iter().map(|entry| entry.revision)).take(OVERLAPS_MAX);
        match revisions.find(|revision| self.list_matches(&self.model.list(prefix, *revision), listed)) {
            Some(revision) => {
                let keys = self.model.list(prefix, revision).into_iter();
                Outcome::Listed(keys.map(|(key, version)| (key.to_owned(), version)).collect(), revision)
            }
            None => Outcome::Listed(listed.to_vec(), 0),
        }
    }

    /// Whether a list has exactly the `expected` keys. An unknown tag matches any version, because it may
    /// belong to an unacknowledged write.
    fn list_matches(&self, expected: &[(&str, u64)], listed: &[(String, u64)]) -> bool {
        let matches_entry = |((key, version), (name, tag)): (&(&str, u64), &(String, u64))| {
            key == name && self.versions.get(tag).is_none_or(|known| known == version)
        };
        expected.len() == listed.len() && expected.iter().zip(listed).all(matches_entry)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Violations, examples::*, linear, replay},
        *,
    };

    fn tagged_read(tag: u64, value: &str, called: u64) -> Operation {
        operation(Action::Get, Outcome::Observed(tag, value.to_owned()), called, called + 1)
    }

    fn listed(keys: &[(&str, u64)], called: u64) -> Operation {
        let keys = keys.iter().map(|(key, tag)| ((*key).to_owned(), *tag)).collect();
        Operation {
            key: String::new(),
            ..operation(Action::List, Outcome::Listed(keys, 0), called, called + 1)
        }
    }

    /// A valid history whose tags are unrelated to its revisions, 11, 15 and 20.
    fn valid_history() -> (Vec<Operation>, Vec<Revision>) {
        let operations = vec![
            listed(&[], 1),
            swapped(0, "a", 71, 3, 4),
            tagged_read(71, "a", 5),
            listed(&[("k", 71)], 7),
            swapped(71, "b", 35, 9, 10),
            operation(Action::Put("u".to_owned()), Outcome::Unknown(String::new()), 11, 0),
            operation(Action::Delete(35), Outcome::Done(0), 12, 13),
            tagged_read(0, "", 14),
            listed(&[], 16),
        ];
        let log = vec![revision(11, Some("a"), 0), revision(15, Some("b"), 11), revision(20, None, 15)];
        (operations, log)
    }

    fn check_history(operations: &[Operation], log: &[Revision]) -> Violations {
        let resolved = assign_revisions(operations, log);
        let mut violations = replay::check(&resolved, log);
        violations.extend(linear::check(&resolved, log).1);
        violations
    }

    #[test]
    fn operations_are_matched_to_revisions_by_value() {
        let (mut operations, mut log) = valid_history();
        assert_eq!(check_history(&operations, &log), Violations::new());
        // The unacknowledged write was committed after all. Its tag appears only in a list.
        log.push(revision(23, Some("u"), 0));
        operations.push(listed(&[("k", 99)], 18));
        assert_eq!(check_history(&operations, &log), Violations::new());
    }

    #[test]
    fn lost_write_stale_read_and_wrong_list_are_rejected() {
        let (operations, log) = valid_history();
        for lost in 0..log.len() {
            let mut log = log.clone();
            log.remove(lost);
            assert!(!check_history(&operations, &log).is_empty(), "without {lost}");
        }
        for invalid in [
            tagged_read(71, "a", 18),
            tagged_read(35, "a", 18),
            listed(&[("k", 35)], 18),
            listed(&[("l", 99)], 18),
        ] {
            let operations = [&operations[..], std::slice::from_ref(&invalid)].concat();
            assert!(!check_history(&operations, &log).is_empty(), "{invalid:?}");
        }
    }
}
