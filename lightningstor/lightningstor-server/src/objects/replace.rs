//! An object takes another one's place, or is deleted: one commit, which compares all that it has seen.
//!
//! In a bucket with versions, what was there before moves to the versions of its key. These have consecutive turns. Who writes the
//! next one compares that nobody else has taken that turn.

use bytes::Bytes;
use metadata_store::{Compare, Found, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use uuid::Uuid;

use super::{ATTEMPTS_MAX, Condition, ObjectError, Objects, lock_of_new};
use crate::{
    catalog::Bucket,
    clock,
    commits::{Change, Refused},
    data::bury,
    locks::Lock,
    metadata::{
        head::{Details, Head, Listed, Unreadable, VersionId},
        keys,
        records::{NullVersionRecord, Versioning},
    },
    replication,
    system::is_system_object,
};

/// A new head, and what has to happen in the same commit.
#[derive(Debug, Clone, Copy)]
pub(super) struct New<'a> {
    /// Its lock is the one that the request gave; the bucket may have a default.
    pub(super) head: &'a Head,
    pub(super) along: &'a Change,
    /// Whether its data is encrypted was decided earlier, when its upload was begun.
    pub(super) was_begun: bool,
}

impl New<'_> {
    /// The lock that it gets in a bucket. The bucket may have other rules by now than when the data arrived.
    fn lock_in(&self, bucket: &Bucket) -> Result<Option<Lock>, ObjectError> {
        if bucket.record.encrypts && !self.was_begun && self.head.details.sealed.is_none() {
            return Err(ObjectError::NotSealed);
        }
        lock_of_new(bucket, self.head.details.lock)
    }
}

/// A record with a head.
pub(super) type Known = (Version, Head);

/// The other versions of a key, in a bucket with versions.
#[derive(Debug, Default)]
struct Behind {
    /// The newest turn that was taken.
    turn: u64,
    /// The version without an id, if it is not the object that is there now.
    null: Option<(Version, Known)>,
}

impl Objects {
    /// Deletes an object; returns the version that says so, in a bucket that has any. Whether there is an object makes no difference,
    /// unless the condition says so.
    pub(crate) async fn delete(
        &self,
        mut bucket: Bucket,
        key: &str,
        condition: &Condition,
    ) -> Result<Option<VersionId>, ObjectError> {
        let written = self.replace(&mut bucket, key, None, condition).await?;
        Ok(written.map(|marker| marker.version()))
    }

    /// Puts a head in place of what is there, or nothing; returns what is the newest version then, if that is new. A new object
    /// begins with the guess that there is none, which costs no question where it is true; where it is not, the refusal brings
    /// what is there. The bucket is read again where it has changed. If it encrypts by now what is not encrypted, that is
    /// [`ObjectError::NotSealed`].
    pub(super) async fn replace(
        &self,
        bucket: &mut Bucket,
        key: &str,
        new: Option<New<'_>>,
        condition: &Condition,
    ) -> Result<Option<Listed>, ObjectError> {
        let path = keys::object(bucket.record.id, key);
        let guesses = new.is_some()
            && bucket.record.versioning.is_none()
            && !matches!(condition, Condition::Present | Condition::Etag(_) | Condition::Same(_));
        let mut there = if guesses { None } else { self.there(&path).await? };
        for _ in 0..ATTEMPTS_MAX {
            if bucket.record.rejects_system_objects && new.is_some() && is_system_object(key) {
                return Err(ObjectError::ReservedKey);
            }
            condition.check(there.as_ref().map(|(_, head)| &head.listed))?;
            let (change, written) = match bucket.record.versioning {
                None if new.is_none() && there.is_none() => return Ok(None),
                None => {
                    new.map_or(Ok(None), |new| new.lock_in(bucket))?;
                    let change = replacement(bucket.record.id, &path, there.as_ref(), new);
                    (change, new.map(|new| new.head.listed.clone()))
                }
                Some(versioning) => {
                    if let Some(new) = new.filter(|new| !new.was_begun) {
                        self.budgets.check_new_lock(&bucket.record, new.head.details.lock).await?;
                    }
                    let behind = self.behind(bucket, key, there.as_ref(), versioning).await?;
                    let (change, listed) =
                        next_version(bucket, key, versioning, there.as_ref(), &behind, new)?;
                    (change, Some(listed))
                }
            };
            let mut change = change;
            replication::track(bucket, key, &mut change)?;
            // Deleting an object and completing an upload each add at most one record to one that was admitted.
            let is_exempt = new.map_or_else(|| there.is_some(), |new| new.was_begun);
            let conflict = match self.commit_charged(bucket, change, is_exempt).await {
                Ok(()) => return Ok(written),
                Err(Refused::Conflict(conflict)) => conflict,
                Err(refused @ (Refused::Full(_) | Refused::OverBudget(_))) => {
                    // What it replaces may be larger than was known, or guessed.
                    let now = self.there(&path).await?;
                    if version_of(now.as_ref()) == version_of(there.as_ref()) {
                        return Err(ObjectError::in_bucket(bucket, refused));
                    }
                    there = now;
                    continue;
                }
                Err(refused) => return Err(refused.into()),
            };
            for found in &conflict.found {
                if new.is_some_and(|new| new.along.compares.iter().any(|compare| compare.key == found.key)) {
                    return Err(ObjectError::TooLate);
                }
                if found.key == path {
                    there = self.look(found, &path).await?;
                } else if found.key == keys::bucket(&bucket.name) {
                    let known = self.catalog.bucket_now(&bucket.name).await?;
                    let known = known.filter(|known| known.record.id == bucket.record.id);
                    // A tenant's upload must not follow its bucket into the system project.
                    let known = known.filter(|known| {
                        known.record.project == bucket.record.project || is_system_object(key)
                    });
                    *bucket = known.ok_or_else(|| ObjectError::NoBucket(bucket.name.clone()))?;
                }
            }
        }
        Err(ObjectError::Contended)
    }

    pub(super) async fn there(&self, path: &str) -> Result<Option<Known>, ObjectError> {
        let found = self.store.get(path, Version::ABSENT).await?;
        found.map(|found| known(&found)).transpose()
    }

    /// The record that a conflict reports. If the conflict had no room for its value, the store is asked.
    pub(super) async fn look(&self, found: &Found, path: &str) -> Result<Option<Known>, ObjectError> {
        match &found.actual {
            None => Ok(None),
            Some(actual) if actual.value.is_empty() => self.there(path).await,
            Some(actual) => known(actual).map(Some),
        }
    }

    async fn behind(
        &self,
        bucket: &Bucket,
        key: &str,
        there: Option<&Known>,
        versioning: Versioning,
    ) -> Result<Behind, ObjectError> {
        let turn = match there {
            Some((_, head)) => head.listed.turn,
            None => self
                .newest_versions(bucket, key, 1)
                .await?
                .first()
                .map_or(0, |(_, (_, head))| head.listed.turn),
        };
        let is_looked_for = versioning == Versioning::Suspended;
        let null = if is_looked_for { self.null_version(bucket, key).await? } else { None };
        Ok(Behind { turn, null })
    }

    /// The newest versions of a key that are not the object that is there now, with their paths.
    pub(super) async fn newest_versions(
        &self,
        bucket: &Bucket,
        key: &str,
        limit: usize,
    ) -> Result<Vec<(String, Known)>, ObjectError> {
        let all = keys::versions(bucket.record.id);
        let begins = keys::versions_of(bucket.record.id, key)[all.len()..].to_owned();
        let page = self.store.page(&Scan { begins, limit, ..Scan::under(all) }, None).await?;
        page.records.iter().map(|record| Ok((record.key.clone(), known(record)?))).collect()
    }

    /// The version without an id that is not the object that is there now, with the version of the record that names it.
    pub(super) async fn null_version(
        &self,
        bucket: &Bucket,
        key: &str,
    ) -> Result<Option<(Version, Known)>, ObjectError> {
        let id = bucket.record.id;
        let Some(named) = self.store.get(&keys::null_version(id, key), Version::ABSENT).await? else {
            return Ok(None);
        };
        let NullVersionRecord { turn } = named.decode()?;
        let there = self.there(&keys::version(id, key, turn)).await?;
        Ok(there.map(|there| (named.version, there)))
    }
}

fn known(record: &Record) -> Result<Known, ObjectError> {
    let head = Head::decode(&record.value).map_err(|error: Unreadable| StoreError::from(error))?;
    Ok((record.version, head))
}

/// The commit that puts a new head, or none, in place of what is there, which is lost.
fn replacement(bucket: Uuid, path: &str, there: Option<&Known>, new: Option<New<'_>>) -> Change {
    let mut change = Change { compares: vec![is_at(path, there)], ..Change::default() };
    match new {
        Some(New { head, along, .. }) => {
            change.writes.push(Write::Put { key: path.to_owned(), value: head.encode() });
            change.gain(bucket, head);
            add(&mut change, along);
        }
        None => change.writes.push(Write::Delete { key: path.to_owned() }),
    }
    if let Some((_, old)) = there {
        change.lose(bucket, old);
        bury(old, &mut change);
    }
    change
}

/// The commit that makes a new head, or a delete marker, the newest version.
fn next_version(
    bucket: &Bucket,
    key: &str,
    versioning: Versioning,
    there: Option<&Known>,
    behind: &Behind,
    new: Option<New<'_>>,
) -> Result<(Change, Listed), ObjectError> {
    let id = bucket.record.id;
    let (path, turn) = (keys::object(id, key), behind.turn + 1);
    // Nobody else has taken this turn.
    let own_version = keys::version(id, key, turn);
    let mut change = Change {
        compares: vec![is_at(&path, there), Compare { key: own_version.clone(), version: Version::ABSENT }],
        ..Change::default()
    };
    let mut head = new.map_or_else(|| marker().charged(key), |new| new.head.clone());
    head.details.lock = new.map_or(Ok(None), |new| new.lock_in(bucket))?;
    head.listed.turn = turn;
    head.listed.nonce = match (versioning, head.listed.nonce) {
        (Versioning::Suspended, _) => 0,
        (Versioning::Enabled, 0) => rand::random::<u64>().max(1),
        (Versioning::Enabled, imported) => imported,
    };
    change.gain(id, &head);
    let mut null = None;
    if let Some((_, old)) = there {
        let is_null = old.listed.version() == VersionId::Null;
        if is_null && versioning == Versioning::Suspended {
            change.lose(id, old);
            bury(old, &mut change);
        } else {
            let key = keys::version(id, key, old.listed.turn);
            change.writes.push(Write::Put { key, value: old.encode() });
            null = is_null.then_some(old.listed.turn);
        }
    }
    if let Some((named, (version, old))) = &behind.null {
        let old_path = keys::version(id, key, old.listed.turn);
        change.compares.push(Compare { key: keys::null_version(id, key), version: *named });
        change.compares.push(Compare { key: old_path.clone(), version: *version });
        change.writes.push(Write::Delete { key: old_path });
        change.lose(id, old);
        bury(old, &mut change);
    }
    match new {
        Some(New { along, .. }) => {
            change.writes.push(Write::Put { key: path, value: head.encode() });
            add(&mut change, along);
        }
        None => {
            change.writes.push(Write::Put { key: own_version, value: head.encode() });
            if there.is_some() {
                change.writes.push(Write::Delete { key: path });
            }
            null = null.or_else(|| (versioning == Versioning::Suspended).then_some(turn));
        }
    }
    match null {
        Some(turn) => {
            let value = metadata_store::encode(&NullVersionRecord { turn })?;
            change.writes.push(Write::Put { key: keys::null_version(id, key), value });
        }
        None if behind.null.is_some() => {
            change.writes.push(Write::Delete { key: keys::null_version(id, key) })
        }
        None => {}
    }
    Ok((change, head.listed))
}

/// A delete marker.
fn marker() -> Head {
    let listed = Listed { modified_unix_ms: clock::unix_ms(), is_marker: true, ..Listed::default() };
    Head { listed, details: Details::default(), inline: Bytes::new() }
}

fn version_of(there: Option<&Known>) -> Version {
    there.map_or(Version::ABSENT, |(version, _)| *version)
}

fn is_at(path: &str, there: Option<&Known>) -> Compare {
    Compare { key: path.to_owned(), version: version_of(there) }
}

fn add(change: &mut Change, along: &Change) {
    change.compares.extend(along.compares.iter().cloned());
    change.writes.extend(along.writes.iter().cloned());
    change.usage.extend(&along.usage);
    change.charges.extend(&along.charges);
}

impl Condition {
    /// Checks the object that is there.
    pub(super) fn check(&self, there: Option<&Listed>) -> Result<(), ObjectError> {
        let holds = match (self, there) {
            (Self::None | Self::NotEtag(_), None)
            | (Self::None | Self::Present, Some(_))
            | (Self::Absent, None) => true,
            (Self::Etag(etag), Some(listed)) => listed.has_etag(etag),
            (Self::NotEtag(etag), Some(listed)) => !listed.has_etag(etag),
            (Self::Same(known), Some(listed)) => listed == known,
            // S3 says so to whoever wants a certain object replaced.
            (Self::Etag(_) | Self::Present | Self::Same(_), None) => return Err(ObjectError::NoObject),
            (Self::Absent, Some(_)) => false,
            (Self::Attributes { bytes, modified_unix_s, and }, _) => {
                and.check(there)?;
                there.is_none_or(|listed| {
                    bytes.is_none_or(|bytes| bytes == listed.bytes.cast_signed())
                        && modified_unix_s
                            .is_none_or(|at| at == (listed.modified_unix_ms / 1_000).cast_signed())
                })
            }
        };
        if holds { Ok(()) } else { Err(ObjectError::Condition) }
    }
}
