//! Carries out changes of zones: reads, lets [`crate::plan`] decide, commits, and decides again when somebody
//! else was first.
//!
//! Changes of one zone queue up in this process (fairly), since they would only conflict; the compare in the
//! commit, not the queue, is what makes two processes safe. A commit whose outcome is unknown is sent again under
//! the same commit id until it is known: the store applies an id once. Every change answers after its commit;
//! waiting for the data plane is the caller's.

mod accounts;
mod assignment;
mod hosts;
mod names;
mod settings;

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _};
use metadata_store::{Commit, Entity, IdempotencyId, MetadataStore as _, StoreError, Version, Write};
use photon_projects::Projects;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

pub(crate) use self::{accounts::Effect, hosts::HOST_NAMES_MAX};
use crate::{
    metadata::{
        ServiceStore, decode, keys,
        records::{ChangeRecord, DoneRecord, Id, RecordSetRecord, SoaRecord, TrashRecord, ZoneRecord},
        unknown_fields::keep_unknown_fields,
    },
    plan::{self, Author, Basis, Refused, Request, Row},
    project_locks::ProjectLocks,
};

/// Zones whose changes queue up share one of these queues.
const QUEUES: usize = 64;

/// Lost races after which a change is given up; each means that another process made progress.
pub(crate) const ATTEMPTS_MAX: u32 = 64;

/// Longest pause after a lost race.
const GIVE_WAY_MS_MAX: u32 = 50;

/// Times that a commit of unknown outcome is sent again.
const RESENDS_MAX: u32 = 5;

/// Reads of rows under way at a time, for one change.
const READS_MAX: usize = 16;

/// Changes zones in the metadata store.
#[derive(Debug, Clone)]
pub struct Editor {
    store: ServiceStore,
    queues: Arc<[Mutex<()>; QUEUES]>,
    project_locks: ProjectLocks,
    /// The source of domain grants.
    projects: Option<Projects>,
    scope: Scope,
}

/// The caller that an editor acts for.
#[derive(Debug, Clone)]
pub(crate) enum Scope {
    /// An operator or a service. New zones belong to no project.
    Operator,
    /// An operator whose new zones belong to this project.
    OperatorIn(String),
    /// A member of this project. Other zones are not found.
    Member(String),
}

/// Why a zone was not changed.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// No such zone.
    #[error("zone {zone}: does not exist")]
    NoZone {
        /// Which.
        zone: String,
    },
    /// It is there already.
    #[error("zone {zone}: already exists")]
    ZoneExists {
        /// Which.
        zone: String,
    },
    /// The request cannot be carried out on what is there.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The idempotency id stands for another request.
    #[error("idempotency id {id:?}: already used for another change of this zone; use a new one")]
    IdReused {
        /// The id.
        id: String,
    },
    /// Others were first, again and again.
    #[error("zone {zone}: conflicted with concurrent changes {ATTEMPTS_MAX} times; try again")]
    Contended {
        /// Which.
        zone: String,
    },
    /// An import took so long that its rows were collected.
    #[error("zone {zone}: the import timed out; nothing was changed")]
    ImportExpired {
        /// Which.
        zone: String,
    },
    /// The store did not do it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A zone's name in the forms that are needed here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneName {
    /// Absolute, lower case, with the final dot.
    pub text: String,
    /// In wire form, lower case.
    pub wire: Vec<u8>,
}

impl ZoneName {
    /// Key of the zone's record.
    pub fn key(&self) -> String {
        keys::zone(&self.wire)
    }
}

/// What a change led to.
#[derive(Debug, Clone)]
pub struct Changed {
    /// Serial after it.
    pub serial: u32,
    /// Revision that wrote it.
    pub version: Version,
    /// Record sets that it wrote.
    pub record_sets: Vec<RecordSetRecord>,
}

/// A zone as it was read or written.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The zone.
    pub zone: ZoneRecord,
    /// Its version.
    pub version: Version,
}

/// What a new zone starts with.
#[derive(Debug, Clone)]
pub struct NewZone {
    /// Its name.
    pub name: ZoneName,
    /// Its start of authority.
    pub soa: SoaRecord,
    /// Its name servers.
    pub name_servers: RecordSetRecord,
}

impl Editor {
    /// An editor of what is in `store`.
    pub fn new(store: ServiceStore) -> Editor {
        Editor {
            store,
            queues: Arc::new(std::array::from_fn(|_| Mutex::new(()))),
            project_locks: ProjectLocks::default(),
            projects: None,
            scope: Scope::Operator,
        }
    }

    pub(crate) fn with_projects(self, projects: Projects) -> Editor {
        Editor { projects: Some(projects), ..self }
    }

    pub(crate) fn scoped(&self, scope: Scope) -> Editor {
        Editor { scope, ..self.clone() }
    }

    /// An editor for a member of `project`, or without one for the operator.
    pub(crate) fn for_member(&self, project: Option<&str>) -> Editor {
        self.scoped(project.map_or(Scope::Operator, |project| Scope::Member(project.to_owned())))
    }

    pub(crate) fn member_project(&self) -> Option<&str> {
        match &self.scope {
            Scope::Member(project) => Some(project),
            Scope::Operator | Scope::OperatorIn(_) => None,
        }
    }

    /// A record and its version, or the default if it is absent.
    pub(crate) async fn read<E: Entity + Default>(&self, key: &str) -> Result<(E, Version), EditError> {
        match self.store.get(key, Version::ABSENT).await? {
            Some(record) => Ok((decode(&record)?, record.version)),
            None => Ok((E::default(), Version::ABSENT)),
        }
    }

    /// The store that it edits.
    pub fn store(&self) -> &ServiceStore {
        &self.store
    }

    /// Waits until no other change of this zone is under way in this process.
    pub(crate) async fn queue(&self, name: &ZoneName) -> (Option<OwnedMutexGuard<()>>, MutexGuard<'_, ()>) {
        let project_turn = self.project_locks.lock(self.member_project()).await;
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&name.wire);
        let index = usize::try_from(hash % QUEUES as u64).unwrap_or(0);
        (project_turn, self.queues[index].lock().await)
    }

    /// The zone as it is now, if it is.
    ///
    /// # Errors
    /// The store's.
    pub async fn find(&self, name: &ZoneName) -> Result<Option<Stored>, EditError> {
        let Some(stored) = self.find_any(name).await? else { return Ok(None) };
        let Some(project) = self.member_project() else { return Ok(Some(stored)) };
        let owner = self.owner(&stored.zone).await?;
        Ok(owner.is_some_and(|owner| owner.project == project).then_some(stored))
    }

    async fn find_any(&self, name: &ZoneName) -> Result<Option<Stored>, EditError> {
        let Some(record) = self.store.get(&name.key(), Version(0)).await? else { return Ok(None) };
        Ok(Some(Stored { zone: decode(&record)?, version: record.version }))
    }

    /// The zone as it is now.
    ///
    /// # Errors
    /// [`EditError::NoZone`], or the store's.
    pub async fn zone(&self, name: &ZoneName) -> Result<Stored, EditError> {
        self.find(name).await?.ok_or_else(|| EditError::NoZone { zone: name.text.clone() })
    }

    /// The name servers of the zone, which are the NS records of its own name.
    ///
    /// # Errors
    /// The store's.
    pub(crate) async fn name_servers(
        &self,
        name: &ZoneName,
        zone: &ZoneRecord,
    ) -> Result<Option<RecordSetRecord>, EditError> {
        let key = keys::record_set(zone.root, &name.wire, "NS");
        let found = self.store.get(&key, Version(0)).await?;
        Ok(found.as_ref().map(decode).transpose()?)
    }

    /// Creates a zone.
    ///
    /// # Errors
    /// [`EditError::ZoneExists`], or the store's.
    pub async fn create(&self, new: &NewZone, author: &Author) -> Result<Stored, EditError> {
        let _turn = self.queue(&new.name).await;
        let zone = ZoneRecord {
            name: new.name.text.clone(),
            id: Id::random(),
            root: Id::random(),
            serial: first_serial(author.at_unix_ms),
            soa: new.soa.clone(),
            record_sets: 2,
            created_unix_ms: author.at_unix_ms,
            change_seq: 1,
        };
        let entry = ChangeRecord {
            serial: zone.serial,
            at_unix_ms: author.at_unix_ms,
            actor: author.actor.clone(),
            comment: author.comment.clone(),
            removed: Vec::new(),
            added: vec![plan::soa_set(&zone), new.name_servers.clone()],
            unlisted: false,
        };
        let rows = keys::record_set(zone.root, &new.name.wire, "NS");
        let writes = vec![
            plan::put(new.name.key(), &zone)?,
            plan::put(rows, &new.name_servers)?,
            plan::log_entry(&zone, &entry)?,
        ];
        for attempt in 1..=ATTEMPTS_MAX {
            let commit = commit_of(vec![plan::compare(new.name.key(), Version(0))], writes.clone());
            match self.commit_zone(&zone, Effect::Created(&[&new.name_servers]), commit).await {
                Err(EditError::Store(StoreError::Conflict(_))) => {}
                result => return result.map(|version| Stored { zone, version }),
            }
            if self.find_any(&new.name).await?.is_some() {
                return Err(EditError::ZoneExists { zone: zone.name });
            }
            give_way(attempt).await;
        }
        Err(EditError::Contended { zone: zone.name })
    }

    /// Deletes a zone with its rows and its log; answers the revision that did it.
    ///
    /// # Errors
    /// [`EditError::NoZone`], [`Refused::ZoneVersion`], or the store's.
    pub async fn delete(
        &self,
        name: &ZoneName,
        expected: Version,
        now_ms: i64,
    ) -> Result<Version, EditError> {
        let _turn = self.queue(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let Stored { zone, version } = self.zone(name).await?;
            if expected.0 != 0 && expected != version {
                return Err(Refused::ZoneVersion { zone: zone.name, expected, found: version }.into());
            }
            let trash = TrashRecord {
                prefixes: vec![keys::rows(zone.root), keys::log(zone.id), keys::answers(zone.id)],
                not_before_unix_ms: now_ms,
                doomed: false,
            };
            let writes = vec![
                Write::Delete { key: name.key() },
                Write::Delete { key: keys::settings(zone.id) },
                plan::put(keys::trash(zone.id), &trash)?,
            ];
            let commit = commit_of(vec![plan::compare(name.key(), version)], writes);
            match self.commit_zone(&zone, Effect::Deleted, commit).await {
                Err(EditError::Store(StoreError::Conflict(_))) => give_way(attempt).await,
                other => return other,
            }
        }
        Err(EditError::Contended { zone: name.text.clone() })
    }

    /// Changes record sets or the start of authority, as one step of the serial.
    ///
    /// # Errors
    /// [`EditError::NoZone`], [`EditError::Refused`], [`EditError::IdReused`], [`EditError::Contended`], or the
    /// store's.
    pub async fn change(&self, name: &ZoneName, request: &Request) -> Result<Changed, EditError> {
        let _turn = self.queue(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = self.zone(name).await?;
            if let Some(done) = self.answered(&stored.zone, request).await? {
                return Ok(done);
            }
            let basis = self
                .basis(name, stored, request.changes.iter().map(|change| change.owner.as_slice()).collect())
                .await?;
            let request = &plan::with_kept_ttls(&basis, request);
            let Some(planned) = plan::plan(&basis, request)? else { return Ok(unchanged(&basis, request)) };
            let serial = planned.zone.serial;
            let record_sets = planned.record_sets.clone();
            match self.commit_plan(&basis, request, planned).await {
                Err(EditError::Store(StoreError::Conflict(_))) => give_way(attempt).await,
                result => return result.map(|version| Changed { serial, version, record_sets }),
            }
        }
        Err(EditError::Contended { zone: name.text.clone() })
    }

    /// What the same request was answered before, if it was.
    async fn answered(&self, zone: &ZoneRecord, request: &Request) -> Result<Option<Changed>, EditError> {
        let Some((id, fingerprint)) = &request.repeat else { return Ok(None) };
        let Some(record) = self.store.get(&keys::answer(zone.id, id), Version(0)).await? else {
            return Ok(None);
        };
        let done: DoneRecord = decode(&record)?;
        if done.fingerprint != *fingerprint {
            return Err(EditError::IdReused { id: id.clone() });
        }
        Ok(Some(Changed { serial: done.serial, version: record.version, record_sets: done.record_sets }))
    }

    /// Reads every row of every owner that the request touches. The reads are of different moments; the compare
    /// of the zone, which every change of a row writes, makes them one.
    pub(crate) async fn basis(
        &self,
        name: &ZoneName,
        stored: Stored,
        mut owners: Vec<&[u8]>,
    ) -> Result<Basis, EditError> {
        let Stored { zone, version } = stored;

        owners.sort_unstable();
        owners.dedup();
        let prefixes: Vec<String> = owners.into_iter().map(|owner| keys::owner(zone.root, owner)).collect();
        let pages: Vec<Vec<(String, Row)>> = futures::stream::iter(prefixes)
            .map(|prefix| self.rows(prefix))
            .buffered(READS_MAX)
            .try_collect()
            .await?;
        let rows: BTreeMap<String, Row> = pages.into_iter().flatten().collect();
        Ok(Basis { zone, version, apex: name.wire.clone(), rows })
    }

    /// All rows of one owner; [`plan::OWNER_SETS_MAX`] bounds how many there can be.
    async fn rows(&self, prefix: String) -> Result<Vec<(String, Row)>, EditError> {
        let (mut rows, mut token) = (Vec::new(), None);
        loop {
            let page = self.store.scan(&prefix, plan::OWNER_SETS_MAX, token.as_ref()).await?;
            for record in page.records {
                let row = Row { set: decode(&record)?, version: record.version };
                rows.push((record.key, row));
            }
            token = page.next;
            if token.is_none() {
                return Ok(rows);
            }
        }
    }

    /// Commits, and finds out what became of it when that is not told at once.
    pub(crate) async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let commit = keep_unknown_fields(&self.store, commit).await?;
        let doubt = match self.store.commit(commit.clone()).await {
            Err(error) if error.may_have_happened() => error,
            answer => return answer,
        };
        for resends in 1..=RESENDS_MAX {
            tokio::time::sleep(Duration::from_millis(20) * resends).await;
            // Any other answer is one to this attempt alone.
            if let answer @ (Ok(_) | Err(StoreError::Conflict(_))) = self.store.commit(commit.clone()).await {
                return answer;
            }
        }
        Err(doubt)
    }
}

/// Waits after a lost race, longer each time: a writer that is further from the store would lose to a busy neighbour
/// for as long as that has work.
pub(crate) async fn give_way(attempt: u32) {
    tokio::time::sleep(Duration::from_millis(1) * attempt.min(GIVE_WAY_MS_MAX)).await;
}

/// A commit under an id of its own.
pub(crate) fn commit_of(compares: Vec<metadata_store::Compare>, writes: Vec<Write>) -> Commit {
    Commit { compares, writes, idempotency_id: Some(IdempotencyId::random()), ..Commit::default() }
}

/// A zone that is deleted and created again must not go back behind the serials that secondaries have seen, so a
/// new zone starts at the clock; it would take a change every second for its whole life to come past it.
pub(crate) fn first_serial(now_ms: i64) -> u32 {
    u32::try_from(now_ms / 1000).unwrap_or(1).max(1)
}

fn unchanged(basis: &Basis, request: &Request) -> Changed {
    let record_sets = request
        .changes
        .iter()
        .map(|change| &change.set)
        .filter(|set| !set.data.is_empty())
        .cloned()
        .collect();
    Changed { serial: basis.zone.serial, version: basis.version, record_sets }
}
