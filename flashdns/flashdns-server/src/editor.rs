//! Applies zone changes: reads the current state, lets [`crate::plan`] compute the commit, commits it, and
//! retries on conflict.
//!
//! Within a process, changes to one zone wait on a fair lock, since they would only conflict. Safety across
//! processes comes from the commit's compares, not from the lock. A commit with an unknown outcome is resent
//! with the same idempotency ID, which the store applies only once. Each method returns after its commit; the
//! caller waits for the data plane.

mod accounts;
mod assignment;
mod delegations;
mod hosts;
mod names;
mod owners;
mod restore;
mod settings;

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _};
use metadata_store::{Commit, Entity, IdempotencyId, MetadataStore as _, Scan, StoreError, Version, Write};
use photon_projects::Projects;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

pub(crate) use self::{
    accounts::Effect,
    delegations::Permission,
    hosts::HOST_NAMES_MAX,
    owners::{InheritedName, OwnedChange},
};
use crate::{
    metadata::{
        ServiceStore, decode, keys,
        records::{ChangeRecord, DoneRecord, Id, RecordSetRecord, SoaRecord, TrashRecord, ZoneRecord},
        settings::Settings,
        unknown_fields::keep_unknown_fields,
    },
    plan::{self, Author, Basis, Refused, Request, Row},
    project_locks::ProjectLocks,
};

/// Number of locks that zones are hashed onto.
const ZONE_LOCK_COUNT: usize = 64;

/// Maximum number of attempts for a change that keeps conflicting. Each conflict means that another process
/// made progress.
pub(crate) const ATTEMPTS_MAX: u32 = 64;

const BACKOFF_MS_MAX: u32 = 50;

/// Maximum number of times that a commit with an unknown outcome is resent.
const RESENDS_MAX: u32 = 5;

/// Maximum number of concurrent row reads per change.
const READ_CONCURRENCY: usize = 16;

/// Changes zones in the metadata store.
#[derive(Debug, Clone)]
pub struct Editor {
    store: ServiceStore,
    zone_locks: Arc<[Mutex<()>; ZONE_LOCK_COUNT]>,
    project_locks: ProjectLocks,
    /// The source of domain grants.
    pub(crate) projects: Option<Projects>,
    scope: Scope,
    /// The settings in the backup, if this editor restores a zone.
    restored: Option<Arc<Settings>>,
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

/// An error from reading or changing a zone.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// No such zone.
    #[error("zone {zone}: does not exist")]
    NoZone {
        /// The zone's name.
        zone: String,
    },
    /// The zone already exists.
    #[error("zone {zone}: already exists")]
    ZoneExists {
        /// The zone's name.
        zone: String,
    },
    /// The request is not valid for the zone's current contents.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The idempotency ID was already used for a different request.
    #[error("idempotency id {id:?}: already used for another change of this zone; use a new one")]
    IdReused {
        /// The id.
        id: String,
    },
    /// Every attempt conflicted with a concurrent change.
    #[error("zone {zone}: conflicted with concurrent changes {ATTEMPTS_MAX} times; try again")]
    Contended {
        /// The zone's name.
        zone: String,
    },
    /// An import took so long that its staged rows were garbage collected.
    #[error("zone {zone}: the import timed out; nothing was changed")]
    ImportExpired {
        /// The zone's name.
        zone: String,
    },
    /// The metadata store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A zone's name in presentation and wire format.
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

/// The result of a change.
#[derive(Debug, Clone)]
pub struct Changed {
    /// The zone's serial after the change.
    pub serial: u32,
    /// The store revision of the change.
    pub version: Version,
    /// The record sets that the change wrote.
    pub record_sets: Vec<RecordSetRecord>,
}

/// A zone record with its store version.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The zone.
    pub zone: ZoneRecord,
    /// The record's version.
    pub version: Version,
}

/// The initial contents of a new zone.
#[derive(Debug, Clone)]
pub struct NewZone {
    /// The zone's name.
    pub name: ZoneName,
    /// The SOA fields.
    pub soa: SoaRecord,
    /// The apex NS set.
    pub name_servers: RecordSetRecord,
}

impl Editor {
    /// Creates an editor for the zones in `store`.
    pub fn new(store: ServiceStore) -> Editor {
        Editor {
            store,
            zone_locks: Arc::new(std::array::from_fn(|_| Mutex::new(()))),
            project_locks: ProjectLocks::default(),
            projects: None,
            scope: Scope::Operator,
            restored: None,
        }
    }

    pub(crate) fn with_projects(self, projects: Projects) -> Editor {
        Editor { projects: Some(projects), ..self }
    }

    pub(crate) fn scoped(&self, scope: Scope) -> Editor {
        Editor { scope, ..self.clone() }
    }

    /// Returns an editor for a member of `project`, or for the operator if `project` is `None`.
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

    /// The underlying store.
    pub fn store(&self) -> &ServiceStore {
        &self.store
    }

    /// Locks the zone, and a member's project, against other changes in this process.
    pub(crate) async fn lock_zone(
        &self,
        name: &ZoneName,
    ) -> (Option<OwnedMutexGuard<()>>, MutexGuard<'_, ()>) {
        let project_guard = self.project_locks.lock(self.member_project()).await;
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&name.wire);
        let index = usize::try_from(hash % ZONE_LOCK_COUNT as u64).unwrap_or(0);
        (project_guard, self.zone_locks[index].lock().await)
    }

    /// Reads a zone. Returns `None` if it does not exist or the caller may not see it.
    ///
    /// # Errors
    /// [`EditError::Store`] if the read fails.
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

    /// Reads a zone that must exist.
    ///
    /// # Errors
    /// [`EditError::NoZone`] or [`EditError::Store`].
    pub async fn zone(&self, name: &ZoneName) -> Result<Stored, EditError> {
        self.find(name).await?.ok_or_else(|| EditError::NoZone { zone: name.text.clone() })
    }

    /// Reads the zone's apex NS set.
    pub(crate) async fn name_servers(
        &self,
        name: &ZoneName,
        zone: &ZoneRecord,
    ) -> Result<Option<RecordSetRecord>, EditError> {
        let key = keys::record_set(zone.root, &name.wire, "NS");
        let record = self.store.get(&key, Version(0)).await?;
        Ok(record.as_ref().map(decode).transpose()?)
    }

    /// Creates a zone, with the managed names that it takes over from its parent.
    ///
    /// # Errors
    /// [`EditError::ZoneExists`], [`EditError::Contended`] or [`EditError::Store`].
    pub async fn create(&self, spec: &NewZone, author: &Author) -> Result<Stored, EditError> {
        let _guard = self.lock_zone(&spec.name).await;
        let inherited = self.inherited_names(&spec.name).await?;
        let mut sets = vec![&spec.name_servers];
        sets.extend(inherited.iter().flat_map(|entry| &entry.owner.sets));
        let zone = ZoneRecord {
            name: spec.name.text.clone(),
            id: Id::random(),
            root: Id::random(),
            serial: first_serial(author.at_unix_ms),
            soa: spec.soa.clone(),
            record_sets: sets.len() as u64 + 1,
            created_unix_ms: author.at_unix_ms,
            change_seq: 1,
        };
        let entry = ChangeRecord {
            serial: zone.serial,
            at_unix_ms: author.at_unix_ms,
            actor: author.actor.clone(),
            comment: author.comment.clone(),
            removed: Vec::new(),
            added: [plan::soa_set(&zone)].into_iter().chain(sets.iter().copied().cloned()).collect(),
            unlisted: false,
        };
        let ns_key = keys::record_set(zone.root, &spec.name.wire, "NS");
        let mut writes = vec![
            plan::put(spec.name.key(), &zone)?,
            plan::put(ns_key, &spec.name_servers)?,
            plan::log_entry(&zone, &entry)?,
        ];
        for entry in &inherited {
            writes.push(entry.put_owner(zone.id)?);
            for set in &entry.owner.sets {
                writes.push(plan::put(keys::record_set(zone.root, entry.name.as_wire(), &set.rtype), set)?);
            }
        }
        for attempt in 1..=ATTEMPTS_MAX {
            let commit = new_commit(vec![plan::compare(spec.name.key(), Version(0))], writes.clone());
            match self.commit_zone(&zone, Effect::Created(&sets), commit).await {
                Err(EditError::Store(StoreError::Conflict(_))) => {}
                result => return result.map(|version| Stored { zone, version }),
            }
            if self.find_any(&spec.name).await?.is_some() {
                return Err(EditError::ZoneExists { zone: zone.name });
            }
            back_off(attempt).await;
        }
        Err(EditError::Contended { zone: zone.name })
    }

    /// Deletes a zone with its rows and change log, and returns the commit's revision.
    ///
    /// # Errors
    /// [`EditError::NoZone`], [`Refused::ZoneVersion`], [`EditError::Contended`] or [`EditError::Store`].
    pub async fn delete(
        &self,
        name: &ZoneName,
        expected: Version,
        now_ms: i64,
    ) -> Result<Version, EditError> {
        let _guard = self.lock_zone(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let Stored { zone, version } = self.zone(name).await?;
            if expected.0 != 0 && expected != version {
                return Err(Refused::ZoneVersion { zone: zone.name, expected, found: version }.into());
            }
            let trash = TrashRecord {
                prefixes: vec![
                    keys::rows(zone.root),
                    keys::log(zone.id),
                    keys::answers(zone.id),
                    keys::delegations(zone.id),
                    keys::name_owners(zone.id),
                ],
                not_before_unix_ms: now_ms,
                doomed: false,
            };
            let writes = vec![
                Write::Delete { key: name.key() },
                Write::Delete { key: keys::settings(zone.id) },
                plan::put(keys::trash(zone.id), &trash)?,
            ];
            let commit = new_commit(vec![plan::compare(name.key(), version)], writes);
            match self.commit_zone(&zone, Effect::Deleted, commit).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                other => return other,
            }
        }
        Err(EditError::Contended { zone: name.text.clone() })
    }

    /// Atomically changes record sets or the SOA, and increments the serial once.
    ///
    /// # Errors
    /// [`EditError::NoZone`], [`EditError::Refused`], [`EditError::IdReused`], [`EditError::Contended`] or
    /// [`EditError::Store`].
    pub async fn change(&self, name: &ZoneName, request: &Request) -> Result<Changed, EditError> {
        self.change_with(name, |_| Ok(request.clone())).await
    }

    /// Like [`Editor::change`], but each attempt builds its request from the zone's current record.
    pub(crate) async fn change_with<E: From<EditError>>(
        &self,
        name: &ZoneName,
        build_request: impl Fn(&ZoneRecord) -> Result<Request, E>,
    ) -> Result<Changed, E> {
        let _guard = self.lock_zone(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = self.zone(name).await?;
            let request = build_request(&stored.zone)?;
            match self.attempt_change(name, stored, &request).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return result.map_err(E::from),
            }
        }
        Err(EditError::Contended { zone: name.text.clone() }.into())
    }

    async fn attempt_change(
        &self,
        name: &ZoneName,
        stored: Stored,
        request: &Request,
    ) -> Result<Changed, EditError> {
        if let Some(previous_result) = self.previous_result(&stored.zone, request.repeat.as_ref()).await? {
            return Ok(previous_result);
        }
        let owners = request.changes.iter().map(|change| change.owner.as_slice()).collect();
        let basis = self.read_basis(name, stored, owners).await?;
        let request = self.yield_maintained(&basis, request).await?;
        let request = &plan::with_kept_ttls(&basis, &request);
        let Some(change_plan) = plan::plan(&basis, request)? else {
            return Ok(unchanged(&basis, request));
        };
        let serial = change_plan.zone.serial;
        let record_sets = change_plan.record_sets.clone();
        let version = self.commit_plan(&basis, request, change_plan).await?;
        Ok(Changed { serial, version, record_sets })
    }

    /// Returns the stored result of an earlier request with the same idempotency ID, if any.
    pub(crate) async fn previous_result(
        &self,
        zone: &ZoneRecord,
        repeat: Option<&(String, u32)>,
    ) -> Result<Option<Changed>, EditError> {
        let Some((id, fingerprint)) = repeat else { return Ok(None) };
        let Some(record) = self.store.get(&keys::answer(zone.id, id), Version(0)).await? else {
            return Ok(None);
        };
        let stored_response: DoneRecord = decode(&record)?;
        if stored_response.fingerprint != *fingerprint {
            return Err(EditError::IdReused { id: id.clone() });
        }
        Ok(Some(Changed {
            serial: stored_response.serial,
            version: record.version,
            record_sets: stored_response.record_sets,
        }))
    }

    /// Reads all rows of `owners`. The reads are not one snapshot, but every row change also writes the zone
    /// record, so the commit's compare on that record detects any inconsistency.
    pub(crate) async fn read_basis(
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
            .map(|prefix| self.read_rows(prefix))
            .buffered(READ_CONCURRENCY)
            .try_collect()
            .await?;
        let rows: BTreeMap<String, Row> = pages.into_iter().flatten().collect();
        Ok(Basis { zone, version, apex: name.wire.clone(), rows })
    }

    /// All rows of one owner; [`plan::OWNER_SETS_MAX`] bounds how many there can be.
    async fn read_rows(&self, prefix: String) -> Result<Vec<(String, Row)>, EditError> {
        let mut rows = Vec::new();
        let mut records = self.store.stream(Scan { limit: plan::OWNER_SETS_MAX, ..Scan::under(prefix) });
        while let Some(record) = records.try_next().await? {
            let row = Row { set: decode(&record)?, version: record.version };
            rows.push((record.key, row));
        }
        Ok(rows)
    }

    /// Commits, and resends the commit a few times if its outcome is unknown.
    pub(crate) async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let commit = keep_unknown_fields(&self.store, commit).await?;
        let original_error = match self.store.commit(commit.clone()).await {
            Err(error) if error.may_have_happened() => error,
            result => return result,
        };
        for resends in 1..=RESENDS_MAX {
            tokio::time::sleep(Duration::from_millis(20) * resends).await;
            // Any other error concerns only this resend, and leaves the original outcome unknown.
            if let result @ (Ok(_) | Err(StoreError::Conflict(_))) = self.store.commit(commit.clone()).await {
                return result;
            }
        }
        Err(original_error)
    }
}

/// Sleeps after a conflict, longer with each attempt. Otherwise a writer with a higher latency to the store
/// would keep losing to a busy one.
pub(crate) async fn back_off(attempt: u32) {
    tokio::time::sleep(Duration::from_millis(1) * attempt.min(BACKOFF_MS_MAX)).await;
}

/// Builds a commit with a fresh idempotency ID.
pub(crate) fn new_commit(compares: Vec<metadata_store::Compare>, writes: Vec<Write>) -> Commit {
    Commit { compares, writes, idempotency_id: Some(IdempotencyId::random()), ..Commit::default() }
}

/// Returns the initial serial of a zone, which is the Unix time. A recreated zone must not fall behind
/// serials that secondaries have seen, and the old zone could only pass the clock by averaging more than one
/// change per second.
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
