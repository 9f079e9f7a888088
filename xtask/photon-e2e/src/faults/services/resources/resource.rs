//! Things, as the API tells them and as their records do, and which of them the clients' notes speak of. Pure.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use serde_json::Value;

use crate::faults::check::{Event, Revision};

/// The key of something that only one can have, and the id of who has it.
pub(super) type Claim = (String, String);

/// How a service's records are read, by their paths.
pub(super) type Read = fn(&str, &Value) -> Said;

/// What a record says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct Said {
    /// It is of a thing that clients make, which says this of itself.
    pub(in super::super) text: Option<String>,
    /// The API does not tell the version of such a thing.
    pub(in super::super) is_undated: bool,
    /// What it has that nobody else may have at the same time: the keys of what says whose that is.
    pub(in super::super) has: BTreeSet<String>,
    /// To whom it gives such things.
    pub(in super::super) gives: Vec<Claim>,
    /// What it counts for, by the names of quotas.
    pub(in super::super) counts: Vec<(&'static str, u64)>,
}

impl Said {
    /// The record of a name says which things have it.
    pub(in super::super) fn of_name(path: &str, record: &Value) -> Self {
        let ids = record["ids"].as_array().into_iter().flatten().filter_map(Value::as_str);
        Self { gives: ids.map(|id| (path.to_owned(), id.to_owned())).collect(), ..Self::default() }
    }
}

/// What a thing has that is called so, if it has a name.
pub(in super::super) fn named(folder: &str, project: &str, name: &str) -> BTreeSet<String> {
    let key = (!name.is_empty()).then(|| format!("names/{folder}/{project}/{name}"));
    key.into_iter().collect()
}

/// A thing at one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) struct Thing {
    /// Where its record is, below the service's prefix.
    pub(in super::super) path: String,
    /// If the API does not tell it: the number of the text.
    pub(in super::super) version: u64,
    /// The key and the value of the notes, if it is in them.
    pub(in super::super) text: String,
    /// As its record says.
    pub(in super::super) has: BTreeSet<String>,
}

/// What a thing says of itself that the notes know by a key.
pub(in super::super) fn text(key: &str, value: &str) -> String {
    format!("{key} {value}")
}

/// The number that stands for a text.
pub(in super::super) fn number_of(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

impl Thing {
    /// What a change makes of a thing; `None`: it is of something else, or ends it.
    pub(in super::super) fn made(event: &Event, version: u64, read: Read) -> Option<Self> {
        event.value.as_ref()?;
        let Said { text, is_undated, has, .. } = read(&event.key, &record(event));
        let text = text?;
        let version = if is_undated { number_of(&text) } else { version };
        Some(Self { path: event.key.clone(), version, text, has })
    }

    /// Its key and its value in the notes; `None`: no client has made it.
    fn noted(&self) -> Option<(&str, &str)> {
        self.text.split_once(' ')
    }

    /// Whether the notes know it by this key.
    pub(in super::super) fn is(&self, key: &str) -> bool {
        self.noted().is_some_and(|(of, _)| of == key)
    }

    /// Its value in the notes.
    pub(in super::super) fn said(&self) -> &str {
        self.noted().map_or(self.text.as_str(), |(_, value)| value)
    }
}

/// The record that a change writes; nothing if it deletes it.
pub(super) fn record(event: &Event) -> Value {
    let value = event.value.as_deref().and_then(|value| serde_json::from_str::<Value>(value).ok());
    value.and_then(|mut value| value.get_mut("record").map(Value::take)).unwrap_or_default()
}

/// A text in a record.
pub(in super::super) fn field<'a>(record: &'a Value, name: &str) -> &'a str {
    record[name].as_str().unwrap_or_default()
}

/// Everything that was ever recorded, and what is left of it in the end.
pub(super) fn recorded(log: &[Revision], read: Read) -> (BTreeSet<Thing>, BTreeSet<Thing>) {
    let (mut ever, mut left) = (BTreeSet::new(), BTreeMap::<&str, Thing>::new());
    for (version, event) in
        log.iter().flat_map(|entry| entry.events.iter().map(|event| (entry.revision, event)))
    {
        left.remove(event.key.as_str());
        if let Some(thing) = Thing::made(event, version, read) {
            ever.insert(thing.clone());
            left.insert(&event.key, thing);
        }
    }
    (ever, left.into_values().collect())
}

/// The history as the clients' notes know it: of everything that they have made, and by their keys.
pub(in super::super) fn of_clients(log: &[Revision], read: Read) -> Vec<Revision> {
    let mut keys = HashMap::new();
    let mut known = |event: &Event, version: u64| {
        let (key, value) = match Thing::made(event, version, read) {
            Some(thing) => {
                let (key, value) = thing.noted()?;
                keys.insert(event.key.clone(), key.to_owned());
                (key.to_owned(), Some(value.to_owned()))
            }
            None => (keys.remove(&event.key)?, None),
        };
        Some(Event { key, value, previous: event.previous, meta: None })
    };
    let mut revisions = Vec::new();
    for Revision { revision, events } in log {
        let events = events.iter().filter_map(|event| known(event, *revision)).collect();
        revisions.push(Revision { revision: *revision, events });
    }
    revisions
}

#[cfg(test)]
pub(in super::super) mod examples {
    //! Changes of records, for the tests of the checks.

    use super::{Event, Revision};

    /// A change of the record at this path; without a record, its end.
    pub(crate) fn change(path: &str, record: Option<&str>, previous: u64) -> Event {
        let value = record.map(|record| format!(r#"{{"kind":"K","schema":1,"record":{record}}}"#));
        Event { key: path.to_owned(), value, previous, meta: None }
    }

    /// A revision that does all this.
    pub(crate) fn revision(revision: u64, events: &[Event]) -> Revision {
        Revision { revision, events: events.to_vec() }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        examples::{change, revision},
        *,
    };

    /// Things say what they are; what else there is says nothing.
    fn read(path: &str, record: &Value) -> Said {
        let text = path.starts_with("things/").then(|| field(record, "text").to_owned());
        Said { text, is_undated: path.ends_with("undated"), ..Said::default() }
    }

    #[test]
    fn notes_know_what_clients_have_made_and_its_end() {
        let log = [
            revision(3, &[change("things/a", Some(r#"{"text":""}"#), 0)]),
            revision(
                4,
                &[
                    change("things/b", Some(r#"{"text":"register/0-1 1-9"}"#), 0),
                    change("uses/b", Some("{}"), 0),
                ],
            ),
            revision(5, &[change("things/a", None, 3), change("things/b", None, 4)]),
        ];
        let known = |value: Option<&str>, previous| Event {
            key: "register/0-1".to_owned(),
            value: value.map(str::to_owned),
            previous,
            meta: None,
        };
        let expected =
            [revision(3, &[]), revision(4, &[known(Some("1-9"), 0)]), revision(5, &[known(None, 4)])];
        assert_eq!(of_clients(&log, read), expected);
        let (ever, left) = recorded(&log[..2], read);
        assert_eq!((ever.len(), left.len()), (2, 2));
        assert!(recorded(&log, read).1.is_empty());
    }

    #[test]
    fn thing_without_a_version_has_the_number_of_its_text() {
        let record = Some(r#"{"text":"keys/1 1"}"#);
        let made = |path| Thing::made(&change(path, record, 0), 7, read).unwrap().version;
        assert_eq!([made("things/dated"), made("things/undated")], [7, number_of("keys/1 1")]);
    }
}
