//! Orphans: data on disks that no record names. It stays until an operator recovers or discards it.
//!
//! Each such decision compares and rewrites one record, which was read before the search. So no data gets two owners.

use std::collections::BTreeSet;

use lightningstor_extents::DataId;
use lightningstor_proto::v1::{Orphan, OrphanAction, ResolveOrphansRequest};
use metadata_store::{Compare, MetadataStore as _, StoreError, Version, Write};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{
    Doctor,
    inventory::{Inventory, left_over},
};
use crate::{
    commits::Change,
    data::{Manifest, bury_data},
    metadata::{head::Head, keys, records::DeadRecord},
    objects::{ObjectError, Objects},
    system,
};

/// The orphans that a request has yet to go through.
#[derive(Debug)]
pub(crate) struct Orphans {
    objects: Objects,
    request: ResolveOrphansRequest,
    left: BTreeSet<DataId>,
    /// Version of [`keys::ORPHANS`] at which all of them are still orphans.
    guard: Version,
}

#[derive(Debug, thiserror::Error)]
enum OrphanError {
    #[error("it has no manifest: it belongs to an unfinished upload, or an earlier release wrote it")]
    Nameless,
    #[error("its project has no bucket {0}; create that, or name another one with --bucket")]
    NoBucket(String),
    #[error("some of its parts are gone")]
    Incomplete,
    #[error("another request is resolving orphans; try again")]
    Contended,
    #[error(transparent)]
    Object(ObjectError),
}

impl<E: Into<ObjectError>> From<E> for OrphanError {
    fn from(error: E) -> Self {
        match error.into() {
            ObjectError::NoUpload => Self::Incomplete,
            ObjectError::TooLate => Self::Contended,
            error => Self::Object(error),
        }
    }
}

impl Doctor {
    /// Searches all disks.
    pub(crate) async fn orphans(
        &self,
        objects: Objects,
        mut request: ResolveOrphansRequest,
    ) -> Result<Orphans, StoreError> {
        let guard = self
            .store
            .get(keys::ORPHANS, Version::ABSENT)
            .await?
            .map_or(Version::ABSENT, |found| found.version);
        let (mut listings, mut left) = (Inventory::new(&self.disks), BTreeSet::new());
        request.ids.sort_unstable();
        loop {
            let mut unnamed = listings.next(self.pieces_max).await;
            if unnamed.is_empty() {
                return Ok(Orphans { objects, request, left, guard });
            }
            if !self.read_records(&mut unnamed, None).await? {
                return Err(StoreError::unavailable(
                    "the records changed faster than they were read; try again",
                ));
            }
            left.extend(left_over(&self.disks, &unnamed.left()).await.0);
        }
    }
}

impl Orphans {
    /// Does what was requested with the next orphan. The newest piece of an object comes first, and has its manifest.
    pub(crate) async fn next(&mut self) -> Option<Orphan> {
        loop {
            let id = *self.left.last()?;
            let manifest = self.objects.data.read_manifest(id).await;
            let object = manifest.and_then(|manifest| Some((Head::decode(&manifest.head).ok()?, manifest)));
            let pieces = object.iter().flat_map(|(head, _)| head.stored().map(|(data, _)| data));
            let pieces: BTreeSet<_> = pieces.chain([id]).collect();
            let (own, earlier): (Vec<_>, Vec<_>) =
                pieces.into_iter().partition(|data| self.left.remove(data));
            let mut orphan = describe(id, object.as_ref());
            if !self.request.is_all && self.request.ids.binary_search(&orphan.id).is_err() {
                continue;
            }
            let outcome = match (self.request.action(), object) {
                (OrphanAction::Unspecified, _) => Ok(()),
                (OrphanAction::Discard, _) => self.discard(&DeadRecord::of(&own, orphan.bytes)).await,
                (OrphanAction::Recover, None) => Err(OrphanError::Nameless),
                (OrphanAction::Recover, Some(object)) => {
                    Box::pin(self.recover(object, earlier, &mut orphan)).await
                }
            };
            orphan.error = outcome.err().map(|error| chain(&error).to_string()).unwrap_or_default();
            return Some(orphan);
        }
    }

    async fn discard(&mut self, dead: &DeadRecord) -> Result<(), OrphanError> {
        let mut change = Change::default();
        self.add_guard(&mut change)?;
        bury_data(dead, &mut change);
        self.guard = self.objects.commits.try_commit(change).await?.ok_or(OrphanError::Contended)?;
        Ok(())
    }

    async fn recover(
        &mut self,
        (mut head, manifest): (Head, Manifest),
        earlier: Vec<DataId>,
        orphan: &mut Orphan,
    ) -> Result<(), OrphanError> {
        let is_chosen = !self.request.bucket.is_empty();
        let name = if is_chosen { &self.request.bucket } else { &manifest.bucket }.clone();
        let bucket = self.objects.catalog.bucket_now(&name).await?;
        let is_migrated = bucket.as_ref().is_some_and(|bucket| {
            bucket.record.project == SYSTEM_PROJECT || bucket.record.rejects_system_objects
        });
        let bucket = bucket.filter(|bucket| is_chosen || bucket.record.project == manifest.project);
        // The object may have been written before the migration, or before it was repeated after a restore.
        let is_system =
            manifest.project == SYSTEM_PROJECT || is_migrated && system::is_system_object(&manifest.key);
        let bucket = match is_system && !is_chosen {
            true => system::find_bucket(&self.objects.catalog, &name).await?.or(bucket),
            false => bucket,
        };
        let bucket = bucket.ok_or_else(|| OrphanError::NoBucket(name.clone()))?;
        head.details.lock = head.details.lock.filter(|_| bucket.record.lock.is_some());
        let mut along = self.objects.take_parts(&manifest, earlier.into_iter().collect()).await?;
        let token = self.add_guard(&mut along)?;
        let suffix = format!(".recovered-{}", orphan.id);
        let name = bucket.name.clone();
        orphan.key = self.objects.recover(bucket, &manifest.key, &suffix, &head, &along).await?;
        orphan.bucket = name;
        // With somebody else's token there, the guard stays behind, and the next decision fails.
        let written = self.objects.store.fetch(keys::ORPHANS).await?;
        if written.decode::<Token>()? == token {
            self.guard = written.version;
        }
        Ok(())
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

/// Tells who wrote [`keys::ORPHANS`] last.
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
    let nameless = Orphan { id: id.to_string(), written_unix_ms, ..Orphan::default() };
    let Some((head, Manifest { bucket, key, .. })) = object else { return nameless };
    Orphan { bucket: bucket.clone(), key: key.clone(), bytes: head.listed.bytes, ..nameless }
}
