//! Adds saved versions to a live bucket, under their original version IDs and in any order.
//!
//! Nothing is overwritten, and a version is never placed above one that was written later.

use metadata_store::{Compare, MetadataStore as _, Version, Write};

use super::{ATTEMPTS_MAX, ObjectError, Objects, outbox, snapshot::Snapshot, version_deletion::put_gap};
use crate::{
    background::system::is_system_object,
    catalog::Bucket,
    commits::{Change, CommitError},
    metadata::{
        head::{Head, HeadSummary, VersionId},
        keys,
        records::NullVersionRecord,
    },
    storage::data::Reservation,
};

/// A version from a backup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Saved<'a> {
    pub(crate) key: &'a str,
    pub(crate) head: &'a Head,
    pub(crate) is_current: bool,
}

/// The result of restoring a version. `is_latest` is true if the key has no later version.
#[derive(Debug, PartialEq)]
pub(crate) enum Restored {
    Added {
        is_latest: bool,
    },
    Present {
        head: Box<Head>,
        is_latest: bool,
    },
    /// The version can be added once its data is written.
    NeedsData,
    /// A later change of the key has taken the version's place.
    Superseded,
}

impl Bucket {
    /// Returns the head as this bucket stores it under `key`.
    pub(crate) fn adapt(&self, mut head: Head, key: &str) -> Head {
        if self.record.versioning.is_none() {
            head.summary.sequence = 0;
            head.summary.nonce = 0;
        }
        head.with_charge(key)
    }
}

impl Objects {
    /// Adds a version. If it has data on disks, `reservation` must hold a copy of that data.
    pub(crate) async fn restore_version(
        &self,
        mut bucket: Bucket,
        saved: Saved<'_>,
        reservation: Option<&Reservation>,
    ) -> Result<Restored, ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let head = reservation.map_or_else(|| saved.head.clone(), |data| data.relocate(saved.head));
            let head = bucket.adapt(head, saved.key);
            let mut change = Change::default();
            let outcome = self.plan_restore(&bucket, Saved { head: &head, ..saved }, &mut change).await?;
            if !matches!(outcome, Restored::Added { .. }) {
                return Ok(outcome);
            }
            match reservation {
                Some(reservation) => reservation.claim(&mut change),
                None if head.details.stored.is_empty() => {}
                None => {
                    self.admit(&bucket, saved.key, head.summary.bytes).await?;
                    return Ok(Restored::NeedsData);
                }
            }
            change.add_version_usage(bucket.record.id, &head);
            outbox::track(&bucket, saved.key, &mut change)?;
            let conflict = match self.commit_in(&bucket, change).await {
                Ok(()) => {
                    self.data.write_manifest(&bucket, saved.key, &head, "").await;
                    return Ok(outcome);
                }
                Err(CommitError::Conflict(conflict)) => conflict,
                Err(error) => return Err(ObjectError::in_bucket(&bucket, error)),
            };
            if conflict.found.iter().any(|mismatch| mismatch.key.starts_with(keys::GARBAGE)) {
                return Err(ObjectError::ClaimLost);
            }
            bucket = self.reload_bucket(&bucket).await?;
        }
        Err(ObjectError::Contended)
    }

    /// Decides where the version belongs. If it can be added, fills `change`.
    async fn plan_restore(
        &self,
        bucket: &Bucket,
        Saved { key, head, is_current }: Saved<'_>,
        change: &mut Change,
    ) -> Result<Restored, ObjectError> {
        if bucket.record.rejects_system_objects && is_system_object(key) {
            return Err(ObjectError::ReservedKey);
        }
        if head.details.lock.is_some() && bucket.record.lock.is_none() {
            return Err(ObjectError::ObjectLockDisabled);
        }
        if bucket.record.versioning.is_none() && !is_current {
            return Ok(Restored::Superseded);
        }
        let id = bucket.record.id;
        let sequence = head.summary.sequence;
        let current_path = keys::object(id, key);
        let own_path = keys::version(id, key, sequence);
        let mut snapshot = Snapshot::new(&self.store);
        let latest = match snapshot.head(&current_path).await? {
            Some(record) => Some((current_path.clone(), record)),
            None => {
                change.compares.push(absent(current_path.clone()));
                snapshot.noncurrent(id, key, 1).await?.pop()
            }
        };
        let latest_sequence = latest.as_ref().map_or(0, |(_, (_, latest))| latest.summary.sequence);
        if let Some(existing) = self.find_version(bucket, key, head.summary.version()).await? {
            let (_, existing_head) = existing.record;
            return Ok(match existing_head.summary.is_same_write(&head.summary) {
                true => Restored::Present { head: Box::new(existing_head), is_latest: existing.is_current },
                false => Restored::Superseded,
            });
        }
        if self.load_head(&own_path).await?.is_some() {
            return Ok(Restored::Superseded);
        }
        change.compares.push(absent(own_path));
        if sequence != latest_sequence + 1 {
            change.compares.push(absent(keys::version(id, key, latest_sequence + 1)));
        }
        let is_latest = latest.is_none() || sequence > latest_sequence;
        if latest.is_none() && sequence != 1 && bucket.record.versioning.is_some() {
            change.writes.push(put_gap(id, key)?);
        }
        if let Some((path, (version, latest))) = latest {
            if sequence == latest_sequence || is_latest && !may_cover(&head.summary, &latest.summary) {
                return Ok(Restored::Superseded);
            }
            change.compares.push(Compare { key: path.clone(), version });
            if is_latest && path == current_path {
                put_noncurrent(bucket, key, &latest, change)?;
            } else {
                // A concurrent deletion of the latest version must conflict, because it promotes the next.
                change.writes.push(Write::Put { key: path, value: latest.encode() });
            }
        }
        if is_latest && !head.summary.is_marker {
            change.writes.push(Write::Put { key: current_path, value: head.encode() });
            return Ok(Restored::Added { is_latest });
        }
        if is_latest && sequence != latest_sequence + 1 {
            // A concurrent upload would not notice a marker that skips numbers, but it compares the bucket.
            let record = self.store.fetch(&keys::bucket(&bucket.name)).await?;
            change.writes.push(Write::Put { key: record.key, value: record.value });
        }
        put_noncurrent(bucket, key, head, change)?;
        Ok(Restored::Added { is_latest })
    }
}

/// Whether a saved version with a higher sequence number may become the latest. Numbers start again after
/// all versions of a key are deleted, so they do not prove that it is newer.
fn may_cover(saved: &HeadSummary, latest: &HeadSummary) -> bool {
    if saved.is_marker { latest.is_marker } else { saved.modified_unix_ms >= latest.modified_unix_ms }
}

fn absent(key: String) -> Compare {
    Compare { key, version: Version::ABSENT }
}

fn put_noncurrent(bucket: &Bucket, key: &str, head: &Head, change: &mut Change) -> Result<(), ObjectError> {
    let id = bucket.record.id;
    let sequence = head.summary.sequence;
    change.writes.push(Write::Put { key: keys::version(id, key, sequence), value: head.encode() });
    if head.summary.version() == VersionId::Null {
        let value = metadata_store::encode(&NullVersionRecord { turn: sequence })?;
        change.writes.push(Write::Put { key: keys::null_version(id, key), value });
    }
    Ok(())
}
