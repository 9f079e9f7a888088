//! Checks exclusive resources, such as addresses, ports, names and node capacity. After each change, holders
//! and ownership records must agree, so nothing is allocated twice or leaked. Each project's quota usage must
//! match its resources.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::resource::{Claim, ReadRecord, RecordFacts, record};
use crate::faults::check::{Event, Revision, Violations};

/// The collection that stores each project's quota usage.
const PROJECTS: &str = "projects";

/// Usage by project and quota name.
type Counts = BTreeMap<(String, String), u64>;

/// Returns the number of exclusive allocations, and each violation with the revision where it first appears.
pub(super) fn check(log: &[Revision], read: ReadRecord) -> (usize, Violations) {
    let mut ledger = Ledger::default();
    let mut reported = BTreeSet::new();
    let mut violations = Violations::new();
    for entry in log {
        entry.events.iter().for_each(|event| ledger.apply(event, read));
        for violation in ledger.violations() {
            if reported.insert(violation.clone()) {
                violations.push(format!("from revision {} on, {violation}", entry.revision));
            }
        }
    }
    (ledger.grant_count, violations)
}

/// The records as of one revision.
#[derive(Debug, Default)]
struct Ledger<'a> {
    /// Allocations according to the ownership records.
    granted: BTreeSet<Claim>,
    /// Allocations according to the resources that hold them.
    claimed: BTreeSet<Claim>,
    /// The facts of each record, by path.
    facts: HashMap<&'a str, RecordFacts>,
    /// Usage summed over the existing resources.
    actual_usage: Counts,
    /// Usage according to the project records.
    recorded_usage: Counts,
    grant_count: usize,
}

impl<'a> Ledger<'a> {
    fn apply(&mut self, event: &'a Event, read: ReadRecord) {
        let record = record(event);
        let mut parts = event.key.split('/');
        let collection = parts.next().unwrap_or_default();
        let project = parts.next().unwrap_or_default();
        if collection == PROJECTS {
            self.recorded_usage.retain(|(owner, _), _| owner != project);
            for (kind, usage) in record["stocks"].as_object().into_iter().flatten() {
                let count = usage["count"].as_u64().unwrap_or(0);
                self.recorded_usage.insert((project.to_owned(), kind.clone()), count);
            }
            return;
        }
        let after = if event.value.is_some() { read(&event.key, &record) } else { RecordFacts::default() };
        let before = self.facts.insert(&event.key, after.clone()).unwrap_or_default();
        self.grant_count += after.grants.iter().filter(|claim| !before.grants.contains(claim)).count();
        replace(
            &mut self.claimed,
            claims_with_owner(&event.key, before.claims),
            claims_with_owner(&event.key, after.claims),
        );
        replace(&mut self.granted, before.grants, after.grants);
        for (kind, count) in before.counts {
            let actual = self.actual_usage.entry((project.to_owned(), kind.to_owned())).or_default();
            *actual = actual.saturating_sub(count);
        }
        for (kind, count) in after.counts {
            *self.actual_usage.entry((project.to_owned(), kind.to_owned())).or_default() += count;
        }
    }

    fn violations(&mut self) -> Violations {
        let mut violations = Violations::new();
        if self.granted != self.claimed {
            let leaked = self.granted.difference(&self.claimed);
            violations
                .extend(leaked.map(|(key, id)| format!("{key} is given to {id}, which does not have it")));
            let ungranted = self.claimed.difference(&self.granted);
            violations.extend(ungranted.map(|(key, id)| format!("{id} has {key}, which is not given to it")));
        }
        self.actual_usage.retain(|_, count| *count > 0);
        self.recorded_usage.retain(|_, count| *count > 0);
        if self.actual_usage != self.recorded_usage {
            violations.push(format!(
                "there are {:?}, and projects count {:?}",
                self.actual_usage, self.recorded_usage
            ));
        }
        violations
    }
}

/// Pairs each claim with the resource's ID, which is the last segment of `path`.
fn claims_with_owner(path: &str, claims: BTreeSet<String>) -> Vec<Claim> {
    let id = path.rsplit('/').next().unwrap_or_default();
    claims.into_iter().map(|key| (key, id.to_owned())).collect()
}

fn replace(claims: &mut BTreeSet<Claim>, before: Vec<Claim>, after: Vec<Claim>) {
    for claim in before {
        claims.remove(&claim);
    }
    claims.extend(after);
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{
        super::resource::{
            examples::{change, revision},
            field,
        },
        *,
    };

    const ADDRESS: &str = "addresses/s/0a000005";
    const PROJECT_USAGE: &str = r#"{"stocks":{"port":{"count":1},"network":{"count":0}}}"#;

    /// A minimal schema: ports claim addresses, and address records name their owners.
    fn read(path: &str, record: &Value) -> RecordFacts {
        match path.split('/').next() {
            Some("ports") => RecordFacts {
                claims: [field(record, "address").to_owned()].into(),
                counts: vec![("port", 1)],
                ..RecordFacts::default()
            },
            Some("addresses") => RecordFacts {
                grants: vec![(path.to_owned(), field(record, "id").to_owned())],
                ..RecordFacts::default()
            },
            _ => RecordFacts::default(),
        }
    }

    /// The events that create a port and allocate its address.
    fn create_port(id: &str, previous: u64) -> Vec<Event> {
        let port = format!(r#"{{"address":"{ADDRESS}"}}"#);
        vec![
            change(&format!("ports/default/{id}"), Some(&port), 0),
            change(ADDRESS, Some(&format!(r#"{{"id":"{id}"}}"#)), previous),
            change("projects/default", Some(PROJECT_USAGE), previous),
        ]
    }

    #[track_caller]
    fn assert_rejected(expected: &str, events: &[Event]) {
        let (_, violations) = check(&[revision(1, &create_port("a", 0)), revision(2, events)], read);
        assert!(
            violations
                .iter()
                .any(|violation| violation.starts_with("from revision 2") && violation.contains(expected)),
            "{violations:?}"
        );
    }

    #[test]
    fn address_may_move_between_ports() {
        let mut moved = create_port("b", 1);
        moved.push(change("ports/default/a", None, 1));
        assert_eq!(
            check(&[revision(1, &create_port("a", 0)), revision(2, &moved)], read),
            (2, Violations::new())
        );
    }

    #[test]
    fn double_allocation_is_rejected() {
        assert_rejected(&format!("a has {ADDRESS}, which is not given to it"), &create_port("b", 1));
    }

    #[test]
    fn leaked_address_is_rejected() {
        let delete = change("ports/default/a", None, 1);
        assert_rejected(&format!("{ADDRESS} is given to a, which does not have it"), &[delete]);
    }

    #[test]
    fn wrong_quota_usage_is_rejected() {
        assert_rejected("projects count", &[change("projects/default", Some(r#"{"stocks":{}}"#), 1)]);
        assert_rejected("projects count", &[change("ports/default/b", Some(r#"{"address":"b"}"#), 0)]);
    }
}
