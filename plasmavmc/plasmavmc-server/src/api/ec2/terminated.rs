//! Instances that were terminated. In EC2 they are still described for an hour, and clients that wait for their end wait until they are.
//!
//! Here nothing is left of them, not even a record. But each process follows the records of all instances, and remembers for an hour those that
//! it has seen go. So what it says of them is true, whichever process has deleted them; after a restart, it says nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use metadata_store::{Event, Follow, Page, Revision, Update, decode};
use photon_runtime::errors::chain;
use uuid::Uuid;

use crate::metadata::{
    ServiceStore,
    keys::{self, Kind},
    records::{FirstBootRecord, InstanceRecord},
};

const TOLD_FOR: Duration = Duration::from_secs(3_600);
/// Some kilobytes each.
const KNOWN_MAX: usize = 10_000;

/// What is known of them. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Terminated(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    /// Those that are being deleted, or were.
    going: BTreeMap<Uuid, Going>,
    /// All that there are, as far as a list has got that is not complete.
    listed: BTreeSet<Uuid>,
}

struct Going {
    project: String,
    record: Arc<InstanceRecord>,
    gone: Option<Instant>,
}

impl Terminated {
    /// Follows the records of instances for as long as it is polled.
    pub(super) async fn follow(self, store: ServiceStore) {
        let mut follow = Follow::new(Arc::new(store), keys::all(Kind::Instance, None));
        loop {
            let update = follow.next().await;
            self.known().take(update, Instant::now());
        }
    }

    /// Instances of a project that are gone, or are about to be: those that are still there are known better elsewhere.
    pub(super) fn of(&self, project: &str) -> Vec<(Uuid, Arc<InstanceRecord>)> {
        self.known().of(project, Instant::now())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // Every change is whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    fn of(&self, project: &str, now: Instant) -> Vec<(Uuid, Arc<InstanceRecord>)> {
        let is_told = |going: &Going| going.gone.is_none_or(|gone| now.duration_since(gone) < TOLD_FOR);
        let own = self.going.iter().filter(|(_, going)| going.project == project && is_told(going));
        own.map(|(id, going)| (*id, Arc::clone(&going.record))).collect()
    }

    fn take(&mut self, update: Update, now: Instant) {
        match update {
            Update::Page(Page { records, next, .. }) => {
                for found in &records {
                    self.listed.extend(keys::id_of(&found.key));
                    self.see(&found.key, &found.value);
                }
                if next.is_none() {
                    let there = mem::take(&mut self.listed);
                    let gone = |(id, _): &(&Uuid, &mut Going)| !there.contains(*id);
                    self.going.iter_mut().filter(gone).for_each(|(_, going)| going.end(now));
                }
            }
            Update::Revision(Revision { events, .. }) => {
                for Event { key, value, .. } in &events {
                    match value {
                        Some(value) => self.see(key, value),
                        None => {
                            if let Some(going) = keys::id_of(key).and_then(|id| self.going.get_mut(&id)) {
                                going.end(now);
                            }
                        }
                    }
                }
            }
            Update::Lost(_why) => self.listed.clear(),
        }
        self.forget(now);
    }

    /// Remembers an instance that is being deleted.
    fn see(&mut self, key: &str, value: &Bytes) {
        let record = match decode::<InstanceRecord>(key, value) {
            Ok(record) if record.is_going => record,
            Ok(_stays) => return,
            Err(error) => {
                // A newer program has written it.
                tracing::debug!(error = %chain(&error), "an instance is passed over");
                return;
            }
        };
        if let Some(id) = keys::id_of(key) {
            let project = keys::project_of(key).to_owned();
            // It may be by far the most of it, and have secrets.
            let first_boot = FirstBootRecord { user_data: String::new(), ..record.first_boot };
            let record = InstanceRecord { first_boot, ..record };
            self.going.insert(id, Going { project, record: Arc::new(record), gone: None });
        }
    }

    fn forget(&mut self, now: Instant) {
        self.going.retain(|_, going| going.gone.is_none_or(|gone| now.duration_since(gone) < TOLD_FOR));
        while self.going.len() > KNOWN_MAX
            && let Some(id) = self.oldest_of_largest_project()
        {
            self.going.remove(&id);
        }
    }

    fn oldest_of_largest_project(&self) -> Option<Uuid> {
        let mut projects = BTreeMap::<&str, (usize, Uuid)>::new();
        for (id, going) in &self.going {
            projects.entry(&going.project).or_insert((0, *id)).0 += 1;
        }
        projects.into_values().max().map(|(_, oldest)| oldest)
    }
}

impl Going {
    fn end(&mut self, now: Instant) {
        self.gone = self.gone.or(Some(now));
    }
}

#[cfg(test)]
mod tests {
    use metadata_store::{Lost, Record, Version, encode};
    use plasmavmc_proto::v1::CreateInstanceRequest;

    use super::*;
    use crate::spec;

    fn value(is_going: bool) -> Bytes {
        let request =
            CreateInstanceRequest { user_data: b"secret".to_vec(), ..CreateInstanceRequest::default() };
        let record = spec::new_instance(&request, None).unwrap();
        encode(&InstanceRecord { is_going, ..record }).unwrap()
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

    fn told(known: &Known, project: &str, now: Instant) -> Vec<u128> {
        known.of(project, now).into_iter().map(|(id, _)| id.as_u128()).collect()
    }

    #[test]
    fn instance_is_remembered_for_an_hour_after_its_end() {
        let (mut known, start) = (Known::default(), Instant::now());
        known.take(list(&[1, 2, 3]), start);
        for id in [1, 2] {
            known.take(event(id, Some(value(true))), start);
        }
        known.take(event(1, None), start);
        // Nobody has seen it go.
        known.take(Update::Lost(Lost::Ended), start);
        known.take(list(&[3]), start + TOLD_FOR / 2);
        assert_eq!(told(&known, "shop", start), [1, 2]);
        assert!(told(&known, "lab", start).is_empty());
        assert!(known.going.values().all(|going| going.record.first_boot.user_data.is_empty()));
        assert_eq!(told(&known, "shop", start + TOLD_FOR), [2]);
        known.take(event(3, None), start + TOLD_FOR * 2);
        assert!(known.going.is_empty());
    }

    #[test]
    fn eviction_spares_smaller_projects() {
        let mut known = Known::default();
        for (project, id) in [("shop", 1), ("lab", 2), ("lab", 3)] {
            known.see(&keys::object(Kind::Instance, project, Uuid::from_u128(id)), &value(true));
        }
        assert_eq!(known.oldest_of_largest_project(), Some(Uuid::from_u128(2)));
    }
}
