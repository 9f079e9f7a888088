//! Checks exclusive resources, such as addresses, ports, names and node capacity. After each change, holders and ownership records must
//! agree, so nothing is allocated twice or leaked. Each project's quota usage must match its resources. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::resource::{Claim, Read, Said, record};
use crate::faults::check::{Event, Revision, Violations};

/// Where it stands how much a project has.
const PROJECTS: &str = "projects";

/// By project and kind.
type Counts = BTreeMap<(String, String), u64>;

/// Everything that does not hold, each with the revision from which on; and how often something was given out that only one can have.
pub(super) fn check(log: &[Revision], read: Read) -> (usize, Violations) {
    let (mut ledger, mut known, mut found) = (Ledger::default(), BTreeSet::new(), Violations::new());
    for entry in log {
        entry.events.iter().for_each(|event| ledger.take(event, read));
        for wrong in ledger.wrong() {
            if known.insert(wrong.clone()) {
                found.push(format!("from revision {} on, {wrong}", entry.revision));
            }
        }
    }
    (ledger.given, found)
}

/// The records as of one revision.
#[derive(Debug, Default)]
struct Ledger<'a> {
    /// Whose things are, by the records that give them.
    owned: BTreeSet<Claim>,
    /// The same, by the records of those who have them.
    had: BTreeSet<Claim>,
    /// What each record says, by its path.
    said: HashMap<&'a str, Said>,
    /// How much there is.
    there: Counts,
    /// The same, by the records of projects.
    counted: Counts,
    given: usize,
}

impl<'a> Ledger<'a> {
    fn take(&mut self, event: &'a Event, read: Read) {
        let (record, mut parts) = (record(event), event.key.split('/'));
        let (folder, project) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if folder == PROJECTS {
            self.counted.retain(|(of, _), _| of != project);
            for (kind, stock) in record["stocks"].as_object().into_iter().flatten() {
                let count = stock["count"].as_u64().unwrap_or(0);
                self.counted.insert((project.to_owned(), kind.clone()), count);
            }
            return;
        }
        let now = if event.value.is_some() { read(&event.key, &record) } else { Said::default() };
        let before = self.said.insert(&event.key, now.clone()).unwrap_or_default();
        self.given += now.gives.iter().filter(|claim| !before.gives.contains(claim)).count();
        replace(&mut self.had, had(&event.key, before.has), had(&event.key, now.has));
        replace(&mut self.owned, before.gives, now.gives);
        for (kind, count) in before.counts {
            let there = self.there.entry((project.to_owned(), kind.to_owned())).or_default();
            *there = there.saturating_sub(count);
        }
        for (kind, count) in now.counts {
            *self.there.entry((project.to_owned(), kind.to_owned())).or_default() += count;
        }
    }

    fn wrong(&mut self) -> Violations {
        let mut found = Violations::new();
        if self.owned != self.had {
            let lost = self.owned.difference(&self.had);
            found.extend(lost.map(|(key, id)| format!("{key} is given to {id}, which does not have it")));
            let taken = self.had.difference(&self.owned);
            found.extend(taken.map(|(key, id)| format!("{id} has {key}, which is not given to it")));
        }
        self.there.retain(|_, count| *count > 0);
        self.counted.retain(|_, count| *count > 0);
        if self.there != self.counted {
            found.push(format!("there are {:?}, and projects count {:?}", self.there, self.counted));
        }
        found
    }
}

/// What the thing at a path has, which ends with its id.
fn had(path: &str, has: BTreeSet<String>) -> Vec<Claim> {
    let id = path.rsplit('/').next().unwrap_or_default();
    has.into_iter().map(|key| (key, id.to_owned())).collect()
}

fn replace(of: &mut BTreeSet<Claim>, before: Vec<Claim>, after: Vec<Claim>) {
    for claim in before {
        of.remove(&claim);
    }
    of.extend(after);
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
    const COUNTED: &str = r#"{"stocks":{"port":{"count":1},"network":{"count":0}}}"#;

    /// Ports have addresses, whose records say whose they are.
    fn read(path: &str, record: &Value) -> Said {
        match path.split('/').next() {
            Some("ports") => Said {
                has: [field(record, "address").to_owned()].into(),
                counts: vec![("port", 1)],
                ..Said::default()
            },
            Some("addresses") => {
                Said { gives: vec![(path.to_owned(), field(record, "id").to_owned())], ..Said::default() }
            }
            _ => Said::default(),
        }
    }

    /// A port comes, with its address.
    fn come(id: &str, previous: u64) -> Vec<Event> {
        let port = format!(r#"{{"address":"{ADDRESS}"}}"#);
        vec![
            change(&format!("ports/default/{id}"), Some(&port), 0),
            change(ADDRESS, Some(&format!(r#"{{"id":"{id}"}}"#)), previous),
            change("projects/default", Some(COUNTED), previous),
        ]
    }

    #[track_caller]
    fn rejected(words: &str, events: &[Event]) {
        let (_, found) = check(&[revision(1, &come("a", 0)), revision(2, events)], read);
        assert!(
            found.iter().any(|wrong| wrong.starts_with("from revision 2") && wrong.contains(words)),
            "{found:?}"
        );
    }

    #[test]
    fn address_may_go_from_one_port_to_the_next() {
        let mut moved = come("b", 1);
        moved.push(change("ports/default/a", None, 1));
        assert_eq!(check(&[revision(1, &come("a", 0)), revision(2, &moved)], read), (2, Violations::new()));
    }

    #[test]
    fn address_of_two_ports_is_found() {
        rejected(&format!("a has {ADDRESS}, which is not given to it"), &come("b", 1));
    }

    #[test]
    fn address_that_is_lost_to_nobody_is_found() {
        let gone = change("ports/default/a", None, 1);
        rejected(&format!("{ADDRESS} is given to a, which does not have it"), &[gone]);
    }

    #[test]
    fn wrong_count_is_found() {
        rejected("projects count", &[change("projects/default", Some(r#"{"stocks":{}}"#), 1)]);
        rejected("projects count", &[change("ports/default/b", Some(r#"{"address":"b"}"#), 0)]);
    }
}
