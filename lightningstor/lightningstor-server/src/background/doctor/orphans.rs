//! Orphans: data on disks that no record references. It is kept until an operator recovers or discards it.
//!
//! Each decision does a compare-and-swap on one guard record, which was read before the search, so data never
//! gets two owners.

use std::collections::BTreeSet;

use lightningstor_extents::DataId;
use lightningstor_proto::v1::{Orphan, OrphanAction, ResolveOrphansRequest};
use metadata_store::{Compare, MetadataStore as _, StoreError, Version, Write};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{
    Doctor,
    inventory::{Inventory, confirm_orphans},
};
use crate::{
    background::system,
    clock,
    commits::Change,
    metadata::{head::Head, keys, records::GarbageRecord},
    objects::{ObjectError, Objects},
    storage::data::{Manifest, schedule_deletion},
};

/// The orphans that a request has yet to process.
#[derive(Debug)]
pub(crate) struct Orphans {
    doctor: Doctor,
    objects: Objects,
    request: ResolveOrphansRequest,
    remaining: BTreeSet<DataId>,
    /// The version of [`keys::ORPHANS`] at which the remaining data is known to be orphaned.
    guard: Version,
}

#[derive(Debug, thiserror::Error)]
enum OrphanError {
    #[error("it has no manifest: it belongs to an unfinished upload, or an earlier release wrote it")]
    NoManifest,
    #[error(
        "its project has no bucket {0}; create that, or name another one with `photon storage orphan recover --bucket`"
    )]
    NoBucket(String),
    #[error("some of its parts are gone")]
    Incomplete,
    #[error("another request is resolving orphans; try again")]
    Contended,
    #[error(
        "it is locked; enable Object Lock for bucket {0}, or name another one with `photon storage orphan recover --bucket`"
    )]
    NeedsLock(String),
    #[error("its data cannot be copied: {0}")]
    Copy(String),
    #[error(transparent)]
    Object(ObjectError),
}

impl<E: Into<ObjectError>> From<E> for OrphanError {
    fn from(error: E) -> Self {
        match error.into() {
            ObjectError::NoUpload => Self::Incomplete,
            ObjectError::ClaimLost => Self::Contended,
            error => Self::Object(error),
        }
    }
}

impl Doctor {
    /// Searches all disks for orphans.
    pub(crate) async fn orphans(
        &self,
        objects: Objects,
        mut request: ResolveOrphansRequest,
    ) -> Result<Orphans, StoreError> {
        let guard = self
            .store
            .get(keys::ORPHANS, Version::ABSENT)
            .await?
            .map_or(Version::ABSENT, |record| record.version);
        let mut inventory = Inventory::new(&self.disks);
        let mut remaining = BTreeSet::new();
        request.ids.sort_unstable();
        loop {
            let mut batch = inventory.next(self.batch_ids_max).await;
            if batch.is_empty() {
                return Ok(Orphans { doctor: self.clone(), objects, request, remaining, guard });
            }
            if !self.mark_references(&mut batch, None).await? {
                return Err(StoreError::unavailable(
                    "the records changed faster than they were read; try again",
                ));
            }
            remaining.extend(confirm_orphans(&self.disks, &batch.unreferenced()).await.0);
        }
    }
}

impl Orphans {
    /// Applies the requested action to the next orphan. The newest data ID of an object comes first, because
    /// it has the manifest.
    pub(crate) async fn next(&mut self) -> Option<Orphan> {
        loop {
            let id = *self.remaining.last()?;
            let manifest = self.objects.data.read_manifest(id).await;
            let object = manifest.and_then(|manifest| Some((Head::decode(&manifest.head).ok()?, manifest)));
            let data_ids = object.iter().flat_map(|(head, _)| head.stored().map(|(data, _)| data));
            let data_ids: BTreeSet<_> = data_ids.chain([id]).collect();
            let (mut orphaned_ids, earlier_ids): (Vec<_>, Vec<_>) =
                data_ids.into_iter().partition(|data| self.remaining.remove(data));
            let mut orphan = describe(id, object.as_ref());
            if !self.request.is_all && self.request.ids.binary_search(&orphan.id).is_err() {
                continue;
            }
            let outcome = match (self.request.action(), object) {
                (OrphanAction::Unspecified, _) => Ok(()),
                (OrphanAction::Discard, object) => {
                    // Another orphan may need shared data.
                    if !self.request.is_all && object.is_some_and(|(head, _)| head.details.is_shared) {
                        orphaned_ids = vec![id];
                    }
                    self.discard(&GarbageRecord::new(&orphaned_ids, orphan.bytes)).await
                }
                (OrphanAction::Recover, None) => Err(OrphanError::NoManifest),
                (OrphanAction::Recover, Some(object)) => {
                    Box::pin(self.recover(id, object, earlier_ids, &mut orphan)).await
                }
            };
            orphan.error = outcome.err().map(|error| chain(&error).to_string()).unwrap_or_default();
            return Some(orphan);
        }
    }

    async fn discard(&mut self, garbage: &GarbageRecord) -> Result<(), OrphanError> {
        let mut change = Change::default();
        self.add_guard(&mut change)?;
        schedule_deletion(garbage, &mut change);
        self.guard = self.objects.commits.try_commit(change).await?.ok_or(OrphanError::Contended)?;
        Ok(())
    }

    async fn recover(
        &mut self,
        id: DataId,
        (head, manifest): (Head, Manifest),
        earlier_ids: Vec<DataId>,
        orphan: &mut Orphan,
    ) -> Result<(), OrphanError> {
        let has_explicit_bucket = !self.request.bucket.is_empty();
        let name = if has_explicit_bucket { &self.request.bucket } else { &manifest.bucket }.clone();
        let bucket = self.objects.catalog.fetch_bucket(&name).await?;
        let is_migrated = bucket.as_ref().is_some_and(|bucket| {
            bucket.record.project == SYSTEM_PROJECT || bucket.record.rejects_system_objects
        });
        let bucket = bucket.filter(|bucket| has_explicit_bucket || bucket.record.project == manifest.project);
        // The object may have been written before the migration, or before it was repeated after a restore.
        let is_system =
            manifest.project == SYSTEM_PROJECT || is_migrated && system::is_system_object(&manifest.key);
        let bucket = match is_system && !has_explicit_bucket {
            true => system::find_bucket(&self.objects.catalog, &name).await?.or(bucket),
            false => bucket,
        };
        let bucket = bucket.ok_or_else(|| OrphanError::NoBucket(name.clone()))?;
        let is_locked = head.details.lock.is_some_and(|lock| lock.forbids_deletion(clock::unix_ms(), false));
        if is_locked && bucket.record.lock.is_none() && !has_explicit_bucket {
            return Err(OrphanError::NeedsLock(name));
        }
        let mut head = bucket.adapt(head, &manifest.key);
        head.details.lock = head.details.lock.filter(|_| bucket.record.lock.is_some());
        head.details.is_shared = false;
        let is_detached = head.stored().all(|(data, _)| data != id);
        let detached_manifest = GarbageRecord::new(&[id], 0);
        if is_detached && self.objects.recover_lock(&bucket, &manifest.key, &head).await? {
            return self.discard(&detached_manifest).await;
        }
        let mut change = match self.objects.take_parts(&manifest, earlier_ids.into_iter().collect()).await {
            Err(ObjectError::NoUpload) if is_detached => self.copy_data(&mut head).await?,
            result => result?,
        };
        if is_detached {
            schedule_deletion(&detached_manifest, &mut change);
        }
        let token = self.add_guard(&mut change)?;
        let suffix = format!(".recovered-{}", orphan.id);
        let name = bucket.name.clone();
        orphan.key = self.objects.recover(bucket, &manifest.key, &suffix, &head, &change).await?;
        orphan.bucket = name;
        // If another request has replaced the token, keep the stale version so that the next decision fails.
        let guard_record = self.objects.store.fetch(keys::ORPHANS).await?;
        if guard_record.decode::<Token>()? == token {
            self.guard = guard_record.version;
        }
        Ok(())
    }

    /// Gives the head its own copy of data that belongs to another object. Returns the change that claims it.
    async fn copy_data(&self, head: &mut Head) -> Result<Change, OrphanError> {
        let permission = self.doctor.check_copyable(head).await;
        permission.map_err(|status| OrphanError::Copy(status.message().to_owned()))?;
        let reservation = self.objects.data.reserve(&self.objects.commits, head).await?;
        let copy = reservation.relocate(head);
        let result = self.objects.data.copy_raw(head, &copy).await;
        result.map_err(|error| OrphanError::Copy(chain(&error).to_string()))?;
        *head = copy;
        let mut change = Change::default();
        reservation.claim(&mut change);
        Ok(change)
    }

    fn add_guard(&self, change: &mut Change) -> Result<Token, StoreError> {
        let token = Token { id: Uuid::new_v4() };
        change.compares.push(Compare { key: keys::ORPHANS.to_owned(), version: self.guard });
        change
            .writes
            .push(Write::Put { key: keys::ORPHANS.to_owned(), value: metadata_store::encode(&token)? });
        Ok(token)
    }
}

/// Identifies the last writer of [`keys::ORPHANS`].
#[derive(Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Token {
    id: Uuid,
}

impl metadata_store::Entity for Token {
    const KIND: &'static str = "OrphanToken";
    const SCHEMA: u32 = 1;
}

fn describe(id: DataId, object: Option<&(Head, Manifest)>) -> Orphan {
    let written_unix_s = Uuid::from_bytes(id.0).get_timestamp().map_or(0, |time| time.to_unix().0);
    let written_unix_ms = (written_unix_s * 1_000).try_into().unwrap_or(0);
    let orphan = Orphan { id: id.to_string(), written_unix_ms, ..Orphan::default() };
    let Some((head, Manifest { bucket, key, .. })) = object else { return orphan };
    Orphan { bucket: bucket.clone(), key: key.clone(), bytes: head.summary.bytes, ..orphan }
}
