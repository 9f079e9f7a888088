//! Replaces or deletes an object in one commit that compares every record it has read.
//!
//! In a versioned bucket, the previous head becomes a noncurrent version. A key's versions have consecutive
//! sequence numbers, but deletions leave gaps, so an unused next number does not prove that nothing was
//! added. Instead, adding a version always changes a record that concurrent writers compare:
//!
//! | the latest version | the record |
//! | --- | --- |
//! | an object | its head |
//! | a delete marker | the marker, which is rewritten |
//! | none | version 1, or the gap record that its deletion leaves |
//! | none, while versioning is suspended | the pointer to the `null` version |

use bytes::Bytes;
use metadata_store::{Compare, Found, MetadataStore as _, Record, StoreError, Version, Write};
use uuid::Uuid;

use super::{
    ATTEMPTS_MAX, Condition, ObjectError, Objects, events::Event, lock_for_new_version, outbox,
    snapshot::Snapshot,
};
use crate::{
    background::system::is_system_object,
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{
        head::{Details, Head, HeadDecodeError, HeadSummary, VersionId},
        keys,
        records::{NullVersionRecord, Versioning},
    },
    rules::locks::Lock,
    storage::data::release_data,
};

/// A new head, and further changes for the same commit.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewHead<'a> {
    /// The head, with the requested lock. The bucket's default retention is applied later.
    pub(super) head: &'a Head,
    pub(super) extra_change: &'a Change,
    /// True if encryption and budgets were checked earlier, when a multipart upload was created.
    pub(super) is_prechecked: bool,
}

impl NewHead<'_> {
    /// Whether the extra change depends on the record at `path`.
    fn compares(&self, path: &str) -> bool {
        self.extra_change.compares.iter().any(|compare| compare.key == path)
    }

    /// Marks `old` as shared if the new head is a copy of it. This must precede moving or releasing `old`,
    /// which would otherwise count as the only holder of its data.
    fn mark_if_source(&self, old: &mut Head) {
        let first_data = |head: &Head| head.stored().next().map(|(data, _)| data);
        if self.head.details.is_shared && first_data(self.head) == first_data(old) {
            old.details.is_shared = true;
        }
    }

    /// Checks the head against the bucket's settings, which may have changed during the upload, and returns
    /// its lock.
    fn resolve_lock(&self, bucket: &Bucket) -> Result<Option<Lock>, ObjectError> {
        if bucket.record.encrypts && !self.is_prechecked && self.head.details.encryption.is_none() {
            return Err(ObjectError::NotSealed);
        }
        lock_for_new_version(bucket, self.head.details.lock)
    }
}

/// A head and the store version of its record.
pub(super) type HeadRecord = (Version, Head);

/// The state of a key's versions in a versioned bucket.
#[derive(Debug, Default)]
struct VersionState {
    /// The latest version and its record key, if there is no current object.
    marker: Option<(String, HeadRecord)>,
    /// The store version of the gap record. Only a node of an earlier release leaves one for an empty key.
    gap: Version,
    /// The `null` version, unless it is the current object.
    null: Option<(Version, HeadRecord)>,
}

impl Objects {
    /// Deletes an object, and returns the delete marker's version ID in a versioned bucket. The object need
    /// not exist unless `condition` requires it.
    pub(crate) async fn delete(
        &self,
        mut bucket: Bucket,
        key: &str,
        condition: &Condition,
    ) -> Result<Option<VersionId>, ObjectError> {
        let new_version = self.replace(&mut bucket, key, None, condition).await?;
        Ok(new_version.map(|marker| marker.version()))
    }

    /// Replaces the current head with `new`, or deletes it. Returns the summary of the version written, if
    /// any.
    ///
    /// A write first assumes that the key is absent, which saves a read; otherwise the conflict returns the
    /// existing head. The bucket is reloaded if it has changed. Fails with [`ObjectError::NotSealed`] if it
    /// now requires encryption and the data is plaintext.
    pub(super) async fn replace(
        &self,
        bucket: &mut Bucket,
        key: &str,
        new: Option<NewHead<'_>>,
        condition: &Condition,
    ) -> Result<Option<HeadSummary>, ObjectError> {
        let path = keys::object(bucket.record.id, key);
        let assumes_absent = new.is_some_and(|new| !new.compares(&path))
            && bucket.record.versioning.is_none()
            && !matches!(condition, Condition::Present | Condition::Etag(_) | Condition::Unchanged(_));
        let mut gap = Version::ABSENT;
        let mut current = if assumes_absent { None } else { self.load_head(&path).await? };
        for _ in 0..ATTEMPTS_MAX {
            if bucket.record.rejects_system_objects && new.is_some() && is_system_object(key) {
                return Err(ObjectError::ReservedKey);
            }
            bucket.check_actor()?;
            condition.check(current.as_ref().map(|(_, head)| head))?;
            if let (Some(new), Some((_, old))) = (new, &mut current) {
                new.mark_if_source(old);
            }
            let (mut change, new_version) = match bucket.record.versioning {
                None if new.is_none() && current.is_none() => return Ok(None),
                None => {
                    new.map_or(Ok(None), |new| new.resolve_lock(bucket))?;
                    let change = replacement(bucket.record.id, &path, current.as_ref(), new);
                    (change, new.map(|new| new.head.summary.clone()))
                }
                Some(versioning) => {
                    if let Some(new) = new.filter(|new| !new.is_prechecked) {
                        self.budgets.check_new_lock(&bucket.record, new.head.details.lock).await?;
                    }
                    let Some(state) = self.version_state(bucket, key, current.as_ref(), gap).await? else {
                        current = self.load_head(&path).await?;
                        continue;
                    };
                    let (change, summary) =
                        next_version(bucket, key, versioning, current.as_ref(), state, new)?;
                    (change, Some(summary))
                }
            };
            outbox::track(bucket, key, &mut change)?;
            let cause = bucket.actor.cause;
            let event = match (&new_version, new) {
                (Some(summary), Some(new)) => Some(Event::created(cause, summary, new.head)),
                (Some(summary), None) => Some(Event::marker_created(cause, summary)),
                (None, _) => current.as_ref().map(|(_, head)| Event::deleted(cause, &head.summary)),
            };
            event.map_or(Ok(()), |event| event.enqueue(bucket, key, &mut change))?;
            if let (None, Some((_, head))) = (new, &current) {
                self.retain_last_copy(bucket, key, head, &mut change).await?;
            }
            // Deleting an object and completing an upload each add at most one record to one that was
            // admitted.
            let is_exempt = new.map_or_else(|| current.is_some(), |new| new.is_prechecked);
            let conflict = match self.commit_charged(bucket, change, is_exempt).await {
                Ok(()) => return Ok(new_version),
                Err(CommitError::Conflict(conflict)) => conflict,
                Err(error @ (CommitError::Full(_) | CommitError::OverBudget(_))) => {
                    // The object being replaced may be larger than assumed, and free enough space.
                    let latest = self.load_head(&path).await?;
                    if version_of(latest.as_ref()) == version_of(current.as_ref()) {
                        return Err(ObjectError::in_bucket(bucket, error));
                    }
                    current = latest;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            for mismatch in &conflict.found {
                if new.is_some_and(|new| new.compares(&mismatch.key)) {
                    return Err(ObjectError::ClaimLost);
                }
                if mismatch.key == path {
                    current = self.head_from_conflict(mismatch, &path).await?;
                } else if mismatch.key == keys::bucket(&bucket.name) {
                    let reloaded = self.catalog.fetch_bucket(&bucket.name).await?;
                    // A tenant's upload must not follow its bucket into the system project.
                    let reloaded = reloaded.filter(|reloaded| {
                        reloaded.record.project == bucket.record.project || is_system_object(key)
                    });
                    *bucket = bucket.continue_with(reloaded)?;
                } else if mismatch.key == keys::version_gap(bucket.record.id, key) {
                    gap = mismatch.actual.as_ref().map_or(Version::ABSENT, |actual| actual.version);
                }
            }
        }
        Err(ObjectError::Contended)
    }

    pub(super) async fn load_head(&self, path: &str) -> Result<Option<HeadRecord>, ObjectError> {
        let record = self.store.get(path, Version::ABSENT).await?;
        record.map(|record| decode_head(&record)).transpose()
    }

    /// Returns the head reported by a conflict, or reads it from the store if its value was omitted.
    pub(super) async fn head_from_conflict(
        &self,
        mismatch: &Found,
        path: &str,
    ) -> Result<Option<HeadRecord>, ObjectError> {
        match &mismatch.actual {
            None => Ok(None),
            Some(actual) if actual.value.is_empty() => self.load_head(path).await,
            Some(actual) => decode_head(actual).map(Some),
        }
    }

    /// Reads what a new version depends on. Returns `None` if that shows `current` to be stale.
    async fn version_state(
        &self,
        bucket: &Bucket,
        key: &str,
        current: Option<&HeadRecord>,
        gap: Version,
    ) -> Result<Option<VersionState>, ObjectError> {
        let id = bucket.record.id;
        let mut marker = None;
        if current.is_none() {
            let mut snapshot = Snapshot::new(&self.store);
            marker = snapshot.noncurrent(id, key, 1).await?.pop();
            if marker.is_some() && Box::pin(snapshot.get(&keys::object(id, key))).await?.is_some() {
                return Ok(None);
            }
        }
        let replaces_null = bucket.record.versioning == Some(Versioning::Suspended);
        let null = if replaces_null { self.null_version(bucket, key).await? } else { None };
        // The commit must not write a record twice, even if its compares are going to fail.
        let latest = current.or_else(|| marker.as_ref().map(|(_, marker)| marker));
        let latest_sequence = latest.map_or(0, |(_, head)| head.summary.sequence);
        let is_stale = null.as_ref().is_some_and(|(_, (_, null))| {
            let sequence = null.summary.sequence;
            sequence == latest_sequence + 1 || (sequence == latest_sequence && current.is_some())
        });
        Ok((!is_stale).then_some(VersionState { marker, gap, null }))
    }

    /// Returns the `null` version, unless it is the current object, with the store version of its pointer
    /// record. The commit must compare both records.
    async fn null_version(
        &self,
        bucket: &Bucket,
        key: &str,
    ) -> Result<Option<(Version, HeadRecord)>, ObjectError> {
        let id = bucket.record.id;
        let Some(pointer) = self.store.get(&keys::null_version(id, key), Version::ABSENT).await? else {
            return Ok(None);
        };
        let NullVersionRecord { turn: sequence } = pointer.decode()?;
        let record = self.load_head(&keys::version(id, key, sequence)).await?;
        Ok(record.map(|record| (pointer.version, record)))
    }
}

pub(super) fn decode_head(record: &Record) -> Result<HeadRecord, ObjectError> {
    let head = Head::decode(&record.value).map_err(|error: HeadDecodeError| StoreError::from(error))?;
    Ok((record.version, head))
}

/// Builds the change that overwrites or deletes an unversioned object.
fn replacement(bucket: Uuid, path: &str, current: Option<&HeadRecord>, new: Option<NewHead<'_>>) -> Change {
    let mut change = Change { compares: vec![compare_unchanged(path, current)], ..Change::default() };
    match new {
        Some(NewHead { head, extra_change, .. }) => {
            change.writes.push(Write::Put { key: path.to_owned(), value: head.encode() });
            change.add_version_usage(bucket, head);
            merge_change(&mut change, extra_change);
        }
        None => change.writes.push(Write::Delete { key: path.to_owned() }),
    }
    if let Some((_, old)) = current {
        change.remove_version_usage(bucket, old);
        release_data(old, &mut change);
    }
    change
}

/// Builds the change that adds a new head or a delete marker as the latest version.
fn next_version(
    bucket: &Bucket,
    key: &str,
    versioning: Versioning,
    current: Option<&HeadRecord>,
    mut state: VersionState,
    new: Option<NewHead<'_>>,
) -> Result<(Change, HeadSummary), ObjectError> {
    if let Some(new) = new {
        state.mark_source(new);
    }
    let id = bucket.record.id;
    let path = keys::object(id, key);
    let latest = current.or_else(|| state.marker.as_ref().map(|(_, marker)| marker));
    let sequence = latest.map_or(0, |(_, head)| head.summary.sequence) + 1;
    // The sequence number must still be unused.
    let version_path = keys::version(id, key, sequence);
    let mut change = Change {
        compares: vec![
            compare_unchanged(&path, current),
            Compare { key: version_path.clone(), version: Version::ABSENT },
        ],
        ..Change::default()
    };
    if current.is_none() {
        state.guard_latest(id, key, versioning, &mut change);
    }
    let mut head = new.map_or_else(|| delete_marker().with_charge(key), |new| new.head.clone());
    head.details.lock = new.map_or(Ok(None), |new| new.resolve_lock(bucket))?;
    head.summary.sequence = sequence;
    head.summary.nonce = match (versioning, head.summary.nonce) {
        (Versioning::Suspended, _) => 0,
        (Versioning::Enabled, 0) => rand::random::<u64>().max(1),
        (Versioning::Enabled, imported) => imported,
    };
    change.add_version_usage(id, &head);
    let mut null_sequence = None;
    if let Some((_, old)) = current {
        let is_null = old.summary.version() == VersionId::Null;
        if is_null && versioning == Versioning::Suspended {
            change.remove_version_usage(id, old);
            release_data(old, &mut change);
        } else {
            let key = keys::version(id, key, old.summary.sequence);
            change.writes.push(Write::Put { key, value: old.encode() });
            null_sequence = is_null.then_some(old.summary.sequence);
        }
    }
    if let Some((pointer_version, (version, old))) = &state.null {
        let old_path = keys::version(id, key, old.summary.sequence);
        change.compares.push(Compare { key: keys::null_version(id, key), version: *pointer_version });
        change.compares.push(Compare { key: old_path.clone(), version: *version });
        change.writes.push(Write::Delete { key: old_path });
        change.remove_version_usage(id, old);
        release_data(old, &mut change);
    }
    match new {
        Some(NewHead { extra_change, .. }) => {
            change.writes.push(Write::Put { key: path, value: head.encode() });
            merge_change(&mut change, extra_change);
        }
        None => {
            change.writes.push(Write::Put { key: version_path, value: head.encode() });
            if current.is_some() {
                change.writes.push(Write::Delete { key: path });
            }
            null_sequence =
                null_sequence.or_else(|| (versioning == Versioning::Suspended).then_some(sequence));
        }
    }
    match null_sequence {
        Some(sequence) => {
            let value = metadata_store::encode(&NullVersionRecord { turn: sequence })?;
            change.writes.push(Write::Put { key: keys::null_version(id, key), value });
        }
        None if state.null.is_some() => {
            change.writes.push(Write::Delete { key: keys::null_version(id, key) })
        }
        None => {}
    }
    Ok((change, head.summary))
}

impl VersionState {
    fn mark_source(&mut self, new: NewHead<'_>) {
        if let Some((_, (_, latest))) = &mut self.marker {
            new.mark_if_source(latest);
        }
        if let Some((_, (_, null))) = &mut self.null {
            new.mark_if_source(null);
        }
    }

    /// Makes `change` conflict with every concurrent addition to a key that has no current object.
    fn guard_latest(&self, bucket: Uuid, key: &str, versioning: Versioning, change: &mut Change) {
        let Some((path, (version, marker))) = &self.marker else {
            change.compares.push(match versioning {
                Versioning::Enabled => Compare { key: keys::version_gap(bucket, key), version: self.gap },
                Versioning::Suspended => {
                    Compare { key: keys::null_version(bucket, key), version: Version::ABSENT }
                }
            });
            return;
        };
        change.compares.push(Compare { key: path.clone(), version: *version });
        let is_replaced =
            self.null.as_ref().is_some_and(|(_, (_, null))| null.summary.sequence == marker.summary.sequence);
        if !is_replaced {
            change.writes.push(Write::Put { key: path.clone(), value: marker.encode() });
        }
    }
}

fn delete_marker() -> Head {
    let summary =
        HeadSummary { modified_unix_ms: clock::latest_unix_ms(), is_marker: true, ..HeadSummary::default() };
    Head { summary, details: Details::default(), inline: Bytes::new() }
}

fn version_of(current: Option<&HeadRecord>) -> Version {
    current.map_or(Version::ABSENT, |(version, _)| *version)
}

fn compare_unchanged(path: &str, current: Option<&HeadRecord>) -> Compare {
    Compare { key: path.to_owned(), version: version_of(current) }
}

/// A copy's extra change rewrites its source to mark it as shared. That write is omitted if `change` itself
/// replaces, moves or deletes the source.
fn merge_change(change: &mut Change, extra_change: &Change) {
    change.compares.extend(extra_change.compares.iter().cloned());
    let own_count = change.writes.len();
    for write in &extra_change.writes {
        if change.writes[..own_count].iter().all(|own| own.key() != write.key()) {
            change.writes.push(write.clone());
        }
    }
    change.usage.extend(&extra_change.usage);
    change.charges.extend(&extra_change.charges);
}

impl Condition {
    /// Checks the precondition against the current object.
    pub(super) fn check(&self, head: Option<&Head>) -> Result<(), ObjectError> {
        let current = head.map(|head| &head.summary);
        let holds = match (self, current) {
            (Self::None | Self::NotEtag(_), None)
            | (Self::None | Self::Present, Some(_))
            | (Self::Absent, None) => true,
            (Self::Etag(etag), Some(summary)) => summary.has_etag(etag),
            (Self::NotEtag(etag), Some(summary)) => !summary.has_etag(etag),
            (Self::Unchanged(expected), Some(summary)) => summary == expected,
            // S3 reports a missing key here, not a failed precondition.
            (Self::Etag(_) | Self::Present | Self::Unchanged(_), None) => return Err(ObjectError::NoObject),
            (Self::Absent, Some(_)) => false,
            (Self::Tagged { tags, and }, _) => {
                and.check(head)?;
                head.is_some_and(|head| head.tags() == *tags)
            }
            (Self::Attributes { bytes, modified_unix_s, and }, _) => {
                and.check(head)?;
                current.is_none_or(|summary| {
                    bytes.is_none_or(|bytes| bytes == summary.bytes.cast_signed())
                        && modified_unix_s.is_none_or(|expected_s| {
                            expected_s == (summary.modified_unix_ms / 1_000).cast_signed()
                        })
                })
            }
        };
        if holds { Ok(()) } else { Err(ObjectError::PreconditionFailed) }
    }
}
