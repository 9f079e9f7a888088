//! Recently terminated instances. EC2 describes them for an hour, and clients wait for the `terminated`
//! state.
//!
//! The store keeps no record of a deleted instance, so each process watches all instance records and
//! remembers deletions for an hour. This covers deletions by any process, but the history is lost on restart.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use metadata_store::{Event, Follow, Page, Revision, Update, decode};
use parking_lot::Mutex;
use photon_runtime::errors::chain;
use uuid::Uuid;

use crate::metadata::{
    ServiceStore,
    keys::{self, Kind},
    records::{FirstBootRecord, InstanceRecord},
};

const RETENTION: Duration = Duration::from_secs(3_600);
/// Each entry takes a few kilobytes.
const ENTRIES_MAX: usize = 10_000;

/// The history of terminated instances, shared between clones.
#[derive(Clone, Default)]
pub(super) struct Terminated(Arc<Mutex<History>>);

#[derive(Default)]
struct History {
    /// Instances that are being deleted or have been deleted.
    entries: BTreeMap<Uuid, Tombstone>,
    /// The instances seen so far in the listing in progress.
    listed: BTreeSet<Uuid>,
}

struct Tombstone {
    project: String,
    record: Arc<InstanceRecord>,
    deleted_at: Option<Instant>,
}

impl Terminated {
    /// Follows the records of instances for as long as it is polled.
    pub(super) async fn follow(self, store: ServiceStore) {
        let mut follow = Follow::new(Arc::new(store), keys::collection_prefix(Kind::Instance, None));
        loop {
            let update = follow.next().await;
            self.0.lock().apply(update, Instant::now());
        }
    }

    /// Returns a project's deleted and deleting instances. Callers should prefer the live record if one still
    /// exists.
    pub(super) fn in_project(&self, project: &str) -> Vec<(Uuid, Arc<InstanceRecord>)> {
        self.0.lock().in_project(project, Instant::now())
    }
}

impl History {
    fn in_project(&self, project: &str, now: Instant) -> Vec<(Uuid, Arc<InstanceRecord>)> {
        let is_retained = |entry: &Tombstone| {
            entry.deleted_at.is_none_or(|deleted_at| now.duration_since(deleted_at) < RETENTION)
        };
        let entries = self.entries.iter().filter(|(_, entry)| entry.project == project && is_retained(entry));
        entries.map(|(id, entry)| (*id, Arc::clone(&entry.record))).collect()
    }

    fn apply(&mut self, update: Update, now: Instant) {
        match update {
            Update::Page(Page { records, next, .. }) => {
                for record in &records {
                    self.listed.extend(keys::id_of(&record.key));
                    self.observe(&record.key, &record.value);
                }
                if next.is_none() {
                    let existing = mem::take(&mut self.listed);
                    let is_missing = |(id, _): &(&Uuid, &mut Tombstone)| !existing.contains(*id);
                    self.entries.iter_mut().filter(is_missing).for_each(|(_, entry)| entry.mark_deleted(now));
                }
            }
            Update::Revision(Revision { events, .. }) => {
                for Event { key, value, .. } in &events {
                    match value {
                        Some(value) => self.observe(key, value),
                        None => {
                            if let Some(entry) = keys::id_of(key).and_then(|id| self.entries.get_mut(&id)) {
                                entry.mark_deleted(now);
                            }
                        }
                    }
                }
            }
            Update::Lost(_reason) => self.listed.clear(),
        }
        self.evict(now);
    }

    /// Remembers an instance that is being deleted.
    fn observe(&mut self, key: &str, value: &Bytes) {
        let record = match decode::<InstanceRecord>(key, value) {
            Ok(record) if record.is_going => record,
            Ok(_live) => return,
            Err(error) => {
                // The record was written by a newer version.
                tracing::debug!(error = %chain(&error), "skipping an undecodable instance record");
                return;
            }
        };
        if let Some(id) = keys::id_of(key) {
            let project = keys::project_of(key).to_owned();
            // User data can be large and may contain secrets.
            let first_boot = FirstBootRecord { user_data: String::new(), ..record.first_boot };
            let record = InstanceRecord { first_boot, ..record };
            self.entries.insert(id, Tombstone { project, record: Arc::new(record), deleted_at: None });
        }
    }

    fn evict(&mut self, now: Instant) {
        self.entries.retain(|_, entry| {
            entry.deleted_at.is_none_or(|deleted_at| now.duration_since(deleted_at) < RETENTION)
        });
        while self.entries.len() > ENTRIES_MAX
            && let Some(id) = self.oldest_of_largest_project()
        {
            self.entries.remove(&id);
        }
    }

    fn oldest_of_largest_project(&self) -> Option<Uuid> {
        let mut projects = BTreeMap::<&str, (usize, Uuid)>::new();
        for (id, entry) in &self.entries {
            projects.entry(&entry.project).or_insert((0, *id)).0 += 1;
        }
        projects.into_values().max().map(|(_, oldest)| oldest)
    }
}

impl Tombstone {
    fn mark_deleted(&mut self, now: Instant) {
        self.deleted_at = self.deleted_at.or(Some(now));
    }
}

#[cfg(test)]
mod tests {
    use metadata_store::{Lost, Record, Version, encode};
    use plasmavmc_proto::v1::CreateInstanceRequest;

    use super::*;
    use crate::spec;

    fn value(is_deleting: bool) -> Bytes {
        let request =
            CreateInstanceRequest { user_data: b"secret".to_vec(), ..CreateInstanceRequest::default() };
        let record = spec::new_instance(&request, None).unwrap();
        encode(&InstanceRecord { is_going: is_deleting, ..record }).unwrap()
    }

    fn event(id: u128, value: Option<Bytes>) -> Update {
        let key = keys::object(Kind::Instance, "shop", Uuid::from_u128(id));
        let events = vec![Event { key, value, previous: Version::ABSENT }];
        Update::Revision(Revision { version: Version(2), events })
    }

    fn list(ids: &[u128]) -> Update {
        let record = |id: &u128| Record {
            key: keys::object(Kind::Instance, "shop", Uuid::from_u128(*id)),
            value: value(false),
            version: Version(1),
        };
        Update::Page(Page { records: ids.iter().map(record).collect(), ..Page::default() })
    }

    fn terminated_ids(history: &History, project: &str, now: Instant) -> Vec<u128> {
        history.in_project(project, now).into_iter().map(|(id, _)| id.as_u128()).collect()
    }

    #[test]
    fn terminated_instance_is_retained_for_an_hour() {
        let mut history = History::default();
        let start = Instant::now();
        history.apply(list(&[1, 2, 3]), start);
        for id in [1, 2] {
            history.apply(event(id, Some(value(true))), start);
        }
        history.apply(event(1, None), start);
        // Instance 2 is deleted while the watch is disconnected.
        history.apply(Update::Lost(Lost::Ended), start);
        history.apply(list(&[3]), start + RETENTION / 2);
        assert_eq!(terminated_ids(&history, "shop", start), [1, 2]);
        assert!(terminated_ids(&history, "lab", start).is_empty());
        assert!(history.entries.values().all(|entry| entry.record.first_boot.user_data.is_empty()));
        assert_eq!(terminated_ids(&history, "shop", start + RETENTION), [2]);
        history.apply(event(3, None), start + RETENTION * 2);
        assert!(history.entries.is_empty());
    }

    #[test]
    fn eviction_spares_smaller_projects() {
        let mut history = History::default();
        for (project, id) in [("shop", 1), ("lab", 2), ("lab", 3)] {
            history.observe(&keys::object(Kind::Instance, project, Uuid::from_u128(id)), &value(true));
        }
        assert_eq!(history.oldest_of_largest_project(), Some(Uuid::from_u128(2)));
    }
}
