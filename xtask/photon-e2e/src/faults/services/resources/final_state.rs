//! Checks the listings taken after the clients have stopped.
//!
//! A request that timed out can still take effect before, during or after the listing. If the log has such a
//! late change, a listing may show each resource in any state from just before that change onwards. Otherwise
//! it must match the final records exactly.

use std::collections::BTreeSet;

use super::resource::{ReadRecord, Resource, replay_resources, to_client_log};
use crate::faults::{
    check::{Revision, Violations},
    history::{Operation, Outcome},
};

/// The state of the workload when the clients stopped.
#[derive(Debug)]
pub(in super::super) struct WorkloadEnd {
    /// The revision of the last acknowledged write.
    last: u64,
    /// The keys of requests with an unknown outcome.
    unanswered: BTreeSet<String>,
}

impl WorkloadEnd {
    pub(in super::super) fn new(last: u64, operations: &[Operation]) -> Self {
        let unknown = operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown(_)));
        Self { last, unanswered: unknown.map(|operation| operation.key.clone()).collect() }
    }

    /// Whether `entry` follows the last acknowledged write and may come from an unanswered request.
    fn is_late(&self, entry: &Revision) -> bool {
        entry.revision > self.last && entry.events.iter().any(|event| self.unanswered.contains(&event.key))
    }
}

/// The resources that a final listing may and must contain.
#[derive(Debug)]
pub(super) struct FinalState {
    possible: BTreeSet<Resource>,
    /// The paths that every listing must contain.
    certain: BTreeSet<String>,
}

impl FinalState {
    pub(super) fn new(log: &[Revision], stop: &WorkloadEnd, read: ReadRecord) -> Self {
        let first_late = to_client_log(log, read).iter().position(|entry| stop.is_late(entry));
        let (settled, late) = log.split_at(first_late.unwrap_or(log.len()));
        let (_, mut possible) = replay_resources(settled, read);
        let (late_versions, _) = replay_resources(late, read);
        let mut certain: BTreeSet<_> = possible.iter().map(|resource| resource.path.clone()).collect();
        for event in late.iter().flat_map(|entry| &entry.events).filter(|event| event.value.is_none()) {
            certain.remove(&event.key);
        }
        possible.extend(late_versions);
        Self { possible, certain }
    }

    /// Returns the violations in a listing.
    pub(super) fn check(&self, listing: &BTreeSet<Resource>) -> Violations {
        let paths: BTreeSet<_> = listing.iter().map(|resource| resource.path.clone()).collect();
        let unexpected =
            listing.difference(&self.possible).map(|resource| format!("listed but not stored: {resource:?}"));
        let missing = self.certain.difference(&paths).map(|path| format!("stored but not listed: {path}"));
        let duplicate =
            (paths.len() < listing.len()).then(|| "a resource is listed at two versions".to_owned());
        unexpected.chain(missing).chain(duplicate).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{
        super::resource::{
            RecordFacts,
            examples::{change, revision},
            field,
        },
        *,
    };

    fn read(_path: &str, record: &Value) -> RecordFacts {
        RecordFacts { text: Some(field(record, "text").to_owned()), ..RecordFacts::default() }
    }

    /// Counts the violations in a listing of `(path, version)` pairs. From revision 3, the log updates `a`,
    /// creates `c` and deletes `b`.
    fn violations(last: u64, listing: &[(&str, u64)]) -> usize {
        violations_after(&WorkloadEnd { last, unanswered: ["a".to_owned()].into() }, listing)
    }

    fn violations_after(stop: &WorkloadEnd, listing: &[(&str, u64)]) -> usize {
        let put = |path: &str| change(path, Some(&format!(r#"{{"text":"{path} 1"}}"#)), 0);
        let log = [
            revision(1, &[put("a")]),
            revision(2, &[put("a"), put("b")]),
            revision(3, &[put("a"), put("c")]),
            revision(4, &[change("b", None, 2)]),
        ];
        let resource =
            |&(path, version): &(&str, u64)| Resource::from_event(&put(path), version, read).unwrap();
        FinalState::new(&log, stop, read).check(&listing.iter().map(resource).collect()).len()
    }

    #[test]
    fn listing_must_be_exact_without_late_changes() {
        assert_eq!(violations(4, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations(4, &[("a", 2), ("c", 3)]), 1, "an old version");
        assert_eq!(violations(4, &[("a", 3), ("b", 2), ("c", 3)]), 1, "a deleted resource");
        assert_eq!(violations(4, &[("a", 3)]), 1, "one too few");
    }

    #[test]
    fn listing_must_be_exact_without_unanswered_requests() {
        let stop = WorkloadEnd::new(2, &[]);
        assert_eq!(violations_after(&stop, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations_after(&stop, &[("a", 3), ("b", 2), ("c", 3)]), 1, "a deleted resource");
    }

    #[test]
    fn listing_may_miss_late_change_but_not_last_write() {
        assert_eq!(violations(2, &[("a", 2), ("b", 2)]), 0);
        assert_eq!(violations(2, &[("a", 3), ("c", 3)]), 0);
        assert_eq!(violations(2, &[("a", 1), ("b", 2)]), 1, "older than the last write");
        assert_eq!(violations(2, &[("b", 2)]), 1, "omits a resource that always existed");
        assert_eq!(violations(2, &[("a", 2), ("a", 3)]), 1, "twice");
    }
}
