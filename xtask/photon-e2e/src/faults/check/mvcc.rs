//! Checks etcd's data model (its documentation, "Data model"): revisions count from 2 without gaps, a version
//! counts a key's writes since creation, and a key appears once per revision.

use std::collections::{BTreeMap, BTreeSet};

use super::{Event, Meta, Revision, Violations};

/// The revision of an empty store.
const EMPTY: u64 = 1;

/// Returns all violations.
pub(in crate::faults) fn check(log: &[Revision]) -> Violations {
    let mut violations = Violations::new();
    let mut last = EMPTY;
    let mut records: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for entry in log {
        if entry.revision != last + 1 {
            violations.push(format!("revision {} follows {last}", entry.revision));
        }
        last = entry.revision;
        let keys: BTreeSet<&str> = entry.events.iter().map(|event| event.key.as_str()).collect();
        if keys.len() != entry.events.len() || keys.is_empty() {
            violations.push(format!(
                "revision {last} has {} events of {} keys",
                entry.events.len(),
                keys.len()
            ));
        }
        for event in &entry.events {
            violations.extend(apply_event(&mut records, last, event));
        }
    }
    violations
}

/// Applies an event to `records`, and returns a violation if it contradicts the key's previous state.
fn apply_event<'a>(
    records: &mut BTreeMap<&'a str, (u64, u64)>,
    revision: u64,
    event: &'a Event,
) -> Option<String> {
    let before = records.get(event.key.as_str()).copied();
    let Some(Meta { create_revision, version, .. }) = event.meta else {
        records.remove(event.key.as_str());
        let is_valid = event.value.is_none() && before.is_some();
        return (!is_valid).then(|| format!("revision {revision} deletes a missing key: {event:?}"));
    };
    let expected = before.map_or((revision, 1), |(created, version)| (created, version + 1));
    records.insert(&event.key, expected);
    ((create_revision, version) != expected).then(|| {
        format!("revision {revision} should have (create_revision, version) {expected:?}: {event:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, create_revision: u64, version: u64) -> Event {
        let meta = Some(Meta { create_revision, version, lease: 0 });
        Event { key: key.to_owned(), value: Some("v".to_owned()), previous: 0, meta }
    }

    fn delete(key: &str) -> Event {
        Event { key: key.to_owned(), value: None, previous: 0, meta: None }
    }

    fn log(revisions: &[(u64, &[Event])]) -> Vec<Revision> {
        let entries = revisions.iter();
        entries.map(|(revision, events)| Revision { revision: *revision, events: events.to_vec() }).collect()
    }

    #[track_caller]
    fn assert_rejected(expected: &str, revisions: &[(u64, &[Event])]) {
        let violations = check(&log(revisions));
        assert!(
            violations.iter().any(|violation| violation.contains(expected)),
            "{expected}: {violations:?}"
        );
    }

    #[test]
    fn versions_count_from_each_creation() {
        let revisions: [(u64, &[Event]); 4] = [
            (2, &[put("a", 2, 1)]),
            (3, &[put("a", 2, 2), put("b", 3, 1)]),
            (4, &[delete("a")]),
            (5, &[put("a", 5, 1)]),
        ];
        assert_eq!(check(&log(&revisions)), Violations::new());
    }

    #[test]
    fn revision_gap_and_wrong_start_are_rejected() {
        assert_rejected("revision 4 follows 2", &[(2, &[put("a", 2, 1)]), (4, &[put("a", 2, 2)])]);
        assert_rejected("revision 3 follows 1", &[(3, &[put("a", 3, 1)])]);
        assert_rejected("revision 2 follows 2", &[(2, &[put("a", 2, 1)]), (2, &[put("a", 2, 2)])]);
    }

    #[test]
    fn wrong_version_or_create_revision_is_rejected() {
        assert_rejected("should have", &[(2, &[put("a", 2, 2)])]);
        assert_rejected("should have", &[(2, &[put("a", 2, 1)]), (3, &[put("a", 3, 1)])]);
        assert_rejected(
            "should have",
            &[(2, &[put("a", 2, 1)]), (3, &[delete("a")]), (4, &[put("a", 2, 2)])],
        );
    }

    #[test]
    fn duplicate_key_and_empty_revision_are_rejected() {
        assert_rejected("2 events of 1 keys", &[(2, &[put("a", 2, 1), put("a", 2, 2)])]);
        assert_rejected("0 events of 0 keys", &[(2, &[])]);
    }

    #[test]
    fn delete_of_missing_key_is_rejected() {
        assert_rejected("deletes a missing key", &[(2, &[delete("a")])]);
    }
}
