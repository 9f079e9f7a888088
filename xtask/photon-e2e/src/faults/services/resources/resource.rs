//! A common form for API resources and stored records, and its mapping to workload keys.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use serde_json::Value;

use crate::faults::check::{Event, Revision};

/// The key of an exclusive resource and the ID of its holder.
pub(super) type Claim = (String, String);

/// Interprets a service's record, given its path.
pub(super) type ReadRecord = fn(&str, &Value) -> RecordFacts;

/// The parts of a stored record that the checks use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct RecordFacts {
    /// The resource's label, if the record is of a kind that clients create.
    pub(in super::super) text: Option<String>,
    /// Whether the API omits this kind's version.
    pub(in super::super) is_unversioned: bool,
    /// The keys of the exclusive resources that this record claims to hold.
    pub(in super::super) claims: BTreeSet<String>,
    /// The exclusive resources that this record assigns, with their owners.
    pub(in super::super) grants: Vec<Claim>,
    /// The record's usage, by quota name.
    pub(in super::super) counts: Vec<(&'static str, u64)>,
}

impl RecordFacts {
    /// Interprets a name index record, which lists the IDs that have the name.
    pub(in super::super) fn from_name_record(path: &str, record: &Value) -> Self {
        let ids = record["ids"].as_array().into_iter().flatten().filter_map(Value::as_str);
        Self { grants: ids.map(|id| (path.to_owned(), id.to_owned())).collect(), ..Self::default() }
    }
}

/// Returns the claim on `name`, or nothing if the name is empty.
pub(in super::super) fn name_claims(collection: &str, project: &str, name: &str) -> BTreeSet<String> {
    let key = (!name.is_empty()).then(|| format!("names/{collection}/{project}/{name}"));
    key.into_iter().collect()
}

/// A resource at one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) struct Resource {
    /// The record's path, relative to the service's prefix.
    pub(in super::super) path: String,
    /// The version, or a hash of the label if the API reports none.
    pub(in super::super) version: u64,
    /// The label, which holds the workload key and value if a client created the resource.
    pub(in super::super) text: String,
    /// See [`RecordFacts::claims`].
    pub(in super::super) claims: BTreeSet<String>,
}

/// Encodes a workload key and value as a label, which is stored in the resource's description or name.
pub(in super::super) fn label(key: &str, value: &str) -> String {
    format!("{key} {value}")
}

pub(in super::super) fn hash_text(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

impl Resource {
    /// Returns the resource that an event writes, or `None` for a delete or another kind of record.
    pub(in super::super) fn from_event(event: &Event, version: u64, read: ReadRecord) -> Option<Self> {
        event.value.as_ref()?;
        let RecordFacts { text, is_unversioned, claims, .. } = read(&event.key, &record(event));
        let text = text?;
        let version = if is_unversioned { hash_text(&text) } else { version };
        Some(Self { path: event.key.clone(), version, text, claims })
    }

    /// The workload key and value, or `None` if no client created the resource.
    fn key_and_value(&self) -> Option<(&str, &str)> {
        self.text.split_once(' ')
    }

    pub(in super::super) fn has_key(&self, key: &str) -> bool {
        self.key_and_value().is_some_and(|(own_key, _)| own_key == key)
    }

    /// The workload value.
    pub(in super::super) fn value(&self) -> &str {
        self.key_and_value().map_or(self.text.as_str(), |(_, value)| value)
    }
}

/// The record that an event writes, or null for a delete.
pub(super) fn record(event: &Event) -> Value {
    let value = event.value.as_deref().and_then(|value| serde_json::from_str::<Value>(value).ok());
    value.and_then(|mut value| value.get_mut("record").map(Value::take)).unwrap_or_default()
}

/// A record's string field, or an empty string if it is missing.
pub(in super::super) fn field<'a>(record: &'a Value, name: &str) -> &'a str {
    record[name].as_str().unwrap_or_default()
}

/// Returns every resource version in the log, and those that remain at its end.
pub(super) fn replay_resources(
    log: &[Revision],
    read: ReadRecord,
) -> (BTreeSet<Resource>, BTreeSet<Resource>) {
    let mut all_versions = BTreeSet::new();
    let mut remaining = BTreeMap::<&str, Resource>::new();
    for (version, event) in
        log.iter().flat_map(|entry| entry.events.iter().map(|event| (entry.revision, event)))
    {
        remaining.remove(event.key.as_str());
        if let Some(resource) = Resource::from_event(event, version, read) {
            all_versions.insert(resource.clone());
            remaining.insert(&event.key, resource);
        }
    }
    (all_versions, remaining.into_values().collect())
}

/// Reduces the log to the resources that clients created, under their workload keys.
pub(in super::super) fn to_client_log(log: &[Revision], read: ReadRecord) -> Vec<Revision> {
    let mut keys = HashMap::new();
    let mut client_event = |event: &Event, version: u64| {
        let (key, value) = match Resource::from_event(event, version, read) {
            Some(resource) => {
                let (key, value) = resource.key_and_value()?;
                keys.insert(event.key.clone(), key.to_owned());
                (key.to_owned(), Some(value.to_owned()))
            }
            None => (keys.remove(&event.key)?, None),
        };
        Some(Event { key, value, previous: event.previous, meta: None })
    };
    let mut revisions = Vec::new();
    for Revision { revision, events } in log {
        let events = events.iter().filter_map(|event| client_event(event, *revision)).collect();
        revisions.push(Revision { revision: *revision, events });
    }
    revisions
}

#[cfg(test)]
pub(in super::super) mod examples {
    //! Record events for the checkers' tests.

    use super::{Event, Revision};

    /// A put of `record` at `path`, or a delete if it is `None`.
    pub(crate) fn change(path: &str, record: Option<&str>, previous: u64) -> Event {
        let value = record.map(|record| format!(r#"{{"kind":"K","schema":1,"record":{record}}}"#));
        Event { key: path.to_owned(), value, previous, meta: None }
    }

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

    /// A minimal schema in which only records under `things/` are resources.
    fn read(path: &str, record: &Value) -> RecordFacts {
        let text = path.starts_with("things/").then(|| field(record, "text").to_owned());
        RecordFacts { text, is_unversioned: path.ends_with("undated"), ..RecordFacts::default() }
    }

    #[test]
    fn client_log_has_only_client_creates_and_deletes() {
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
        let client_event = |value: Option<&str>, previous| Event {
            key: "register/0-1".to_owned(),
            value: value.map(str::to_owned),
            previous,
            meta: None,
        };
        let expected = [
            revision(3, &[]),
            revision(4, &[client_event(Some("1-9"), 0)]),
            revision(5, &[client_event(None, 4)]),
        ];
        assert_eq!(to_client_log(&log, read), expected);
        let (all_versions, remaining) = replay_resources(&log[..2], read);
        assert_eq!((all_versions.len(), remaining.len()), (2, 2));
        assert!(replay_resources(&log, read).1.is_empty());
    }

    #[test]
    fn unversioned_resource_uses_label_hash() {
        let record = Some(r#"{"text":"keys/1 1"}"#);
        let version_of = |path| Resource::from_event(&change(path, record, 0), 7, read).unwrap().version;
        assert_eq!([version_of("things/dated"), version_of("things/undated")], [7, hash_text("keys/1 1")]);
    }
}
