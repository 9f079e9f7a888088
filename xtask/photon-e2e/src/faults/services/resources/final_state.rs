//! Checks listings after the clients have stopped. Pure.
//!
//! A request that its client gave up can still take effect: before the list is made, meanwhile, or afterwards. From the first such change on, a list
//! may show each thing as it was at any time. Without one, it shows exactly what the records say in the end.

use std::collections::BTreeSet;

use super::resource::{Read, Thing, of_clients, recorded};
use crate::faults::{
    check::{Revision, Violations},
    history::{Operation, Outcome},
};

/// How the clients have left things.
#[derive(Debug)]
pub(in super::super) struct Stop {
    /// The revision of the last write that a client waited for.
    last: u64,
    /// The keys of requests without an answer.
    unanswered: BTreeSet<String>,
}

impl Stop {
    pub(in super::super) fn new(last: u64, operations: &[Operation]) -> Self {
        let open = operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown(_)));
        Self { last, unanswered: open.map(|operation| operation.key.clone()).collect() }
    }

    /// Whether a request without an answer may have made this revision of the clients' things after the last write.
    fn is_late(&self, entry: &Revision) -> bool {
        entry.revision > self.last && entry.events.iter().any(|event| self.unanswered.contains(&event.key))
    }
}

/// The things at the end of a history.
#[derive(Debug)]
pub(super) struct FinalState {
    possible: BTreeSet<Thing>,
    /// The paths of those that were there all the time.
    certain: BTreeSet<String>,
}

impl FinalState {
    pub(super) fn new(log: &[Revision], stop: &Stop, read: Read) -> Self {
        let first_late = of_clients(log, read).iter().position(|entry| stop.is_late(entry));
        let (settled, late) = log.split_at(first_late.unwrap_or(log.len()));
        let ((_, mut possible), (made, _)) = (recorded(settled, read), recorded(late, read));
        let mut certain: BTreeSet<_> = possible.iter().map(|thing| thing.path.clone()).collect();
        for event in late.iter().flat_map(|entry| &entry.events).filter(|event| event.value.is_none()) {
            certain.remove(&event.key);
        }
        possible.extend(made);
        Self { possible, certain }
    }

    /// What is wrong with a list.
    pub(super) fn check(&self, listed: &BTreeSet<Thing>) -> Violations {
        let paths: BTreeSet<_> = listed.iter().map(|thing| thing.path.clone()).collect();
        let untrue = listed.difference(&self.possible).map(|thing| format!("it is only listed: {thing:?}"));
        let missing = self.certain.difference(&paths).map(|path| format!("it is only recorded: {path}"));
        let twice = (paths.len() < listed.len()).then(|| "a thing is listed at two versions".to_owned());
        untrue.chain(missing).chain(twice).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{
        super::resource::{
            Said,
            examples::{change, revision},
            field,
        },
        *,
    };

    fn read(_path: &str, record: &Value) -> Said {
        Said { text: Some(field(record, "text").to_owned()), ..Said::default() }
    }

    /// How many violations a list of things at these versions has, where `a` is changed, `b` deleted and `c` made from revision 3 on.
    fn violations(last: u64, listed: &[(&str, u64)]) -> usize {
        violations_after(&Stop { last, unanswered: ["a".to_owned()].into() }, listed)
    }

    fn violations_after(stop: &Stop, listed: &[(&str, u64)]) -> usize {
        let put = |path: &str| change(path, Some(&format!(r#"{{"text":"{path} 1"}}"#)), 0);
        let log = [
            revision(1, &[put("a")]),
            revision(2, &[put("a"), put("b")]),
            revision(3, &[put("a"), put("c")]),
            revision(4, &[change("b", None, 2)]),
        ];
        let thing = |&(path, version): &(&str, u64)| Thing::made(&put(path), version, read).unwrap();
        FinalState::new(&log, stop, read).check(&listed.iter().map(thing).collect()).len()
    }

    #[test]
    fn list_shows_exactly_the_end_when_no_change_came_late() {
        assert_eq!(violations(4, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations(4, &[("a", 2), ("c", 3)]), 1, "an old version");
        assert_eq!(violations(4, &[("a", 3), ("b", 2), ("c", 3)]), 1, "what was deleted");
        assert_eq!(violations(4, &[("a", 3)]), 1, "one too few");
    }

    #[test]
    fn list_shows_exactly_the_end_when_every_request_was_answered() {
        let stop = Stop::new(2, &[]);
        assert_eq!(violations_after(&stop, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations_after(&stop, &[("a", 3), ("b", 2), ("c", 3)]), 1, "what was deleted");
    }

    #[test]
    fn list_may_be_older_than_a_late_change_but_not_than_the_last_write() {
        assert_eq!(violations(2, &[("a", 2), ("b", 2)]), 0);
        assert_eq!(violations(2, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations(2, &[("a", 1), ("b", 2)]), 1, "older than the last write");
        assert_eq!(violations(2, &[("b", 2)]), 1, "without what was there all the time");
        assert_eq!(violations(2, &[("a", 2), ("a", 3)]), 1, "twice");
    }
}
