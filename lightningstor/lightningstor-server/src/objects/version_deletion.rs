//! Permanently deletes object versions. [`super::replace`] explains which records detect a concurrent
//! addition.

use metadata_store::{Compare, StoreError, Version, Write};
use uuid::Uuid;

use super::{
    ATTEMPTS_MAX, Condition, ObjectError, Objects, events::Event, replace::HeadRecord, snapshot::Snapshot,
    versions::VersionRecord,
};
use crate::{
    catalog::Bucket,
    commits::Change,
    metadata::{
        head::{HeadSummary, VersionId},
        keys,
        records::VersionGapRecord,
    },
    storage::data::release_data,
};

/// The place of a version among those of its key.
enum Position {
    /// A later version exists. For a delete marker, the compare ensures that it still does.
    Older(Option<Compare>),
    /// The latest version, with the one before it and that one's record key.
    Latest(Option<Box<(String, HeadRecord)>>),
}

pub(super) fn put_gap(bucket: Uuid, key: &str) -> Result<Write, StoreError> {
    let value = metadata_store::encode(&VersionGapRecord {})?;
    Ok(Write::Put { key: keys::version_gap(bucket, key), value })
}

impl Objects {
    /// Permanently deletes a version and returns its summary. If it was the latest, the previous version
    /// becomes the latest. `bypasses` overrides governance retention.
    pub(crate) async fn delete_version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: VersionId,
        bypasses: bool,
        condition: &Condition,
    ) -> Result<Option<HeadSummary>, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let Some(target) = self.find_version(bucket, key, version).await? else { return Ok(None) };
            let change = self.version_deletion(bucket, key, &target, bypasses).await?;
            condition.check(Some(&target.record.1))?;
            // An event may be larger than the record, but a project over budget must be able to delete.
            if self.try_change(bucket, key, change, true).await? {
                return Ok(Some(target.record.1.summary));
            }
        }
        Err(ObjectError::Contended)
    }

    /// Builds the change that deletes a version, unless it is locked.
    pub(super) async fn version_deletion(
        &self,
        bucket: &Bucket,
        key: &str,
        target: &VersionRecord,
        bypasses: bool,
    ) -> Result<Change, ObjectError> {
        let id = bucket.record.id;
        let (version, head) = &target.record;
        // Use the slowest clock, so that a fast one ends no retention early.
        let now = self.data.earliest_unix_ms();
        if head.details.lock.is_some_and(|lock| lock.forbids_deletion(now, bypasses)) {
            return Err(ObjectError::Locked);
        }
        let mut change = Change {
            compares: vec![Compare { key: target.path.clone(), version: *version }],
            writes: vec![Write::Delete { key: target.path.clone() }],
            ..Change::default()
        };
        change.remove_version_usage(id, head);
        release_data(head, &mut change);
        let mut is_null = head.summary.version() == VersionId::Null && !target.is_current;
        let current_path = keys::object(id, key);
        match self.position(id, key, target).await? {
            Position::Older(later) => {
                change.compares.extend(later);
                if head.summary.sequence == 1 {
                    change.writes.push(put_gap(id, key)?);
                }
            }
            Position::Latest(previous) => {
                if !target.is_current {
                    change.compares.push(Compare { key: current_path.clone(), version: Version::ABSENT });
                }
                // A node of an earlier release adds a version without rewriting the latest delete marker.
                let next = keys::version(id, key, head.summary.sequence + 1);
                change.compares.push(Compare { key: next, version: Version::ABSENT });
                if let Some((path, (version, previous))) = previous.map(|previous| *previous) {
                    // Compare a delete marker too, because it may be deleted concurrently.
                    change.compares.push(Compare { key: path.clone(), version });
                    if !previous.summary.is_marker {
                        change.writes.push(Write::Delete { key: path });
                        change.writes.retain(|write| write.key() != current_path);
                        change.writes.push(Write::Put { key: current_path, value: previous.encode() });
                        is_null |= previous.summary.version() == VersionId::Null;
                    }
                } else if bucket.record.versioning.is_some() {
                    change.writes.push(Write::Delete { key: keys::version_gap(id, key) });
                }
            }
        }
        // The pointer record exists only while the `null` version is in the versions range.
        if is_null {
            change.writes.push(Write::Delete { key: keys::null_version(id, key) });
        }
        if target.is_current {
            self.retain_last_copy(bucket, key, head, &mut change).await?;
        }
        Event::deleted(bucket.actor.cause, &head.summary).enqueue(bucket, key, &mut change)?;
        Ok(change)
    }

    /// Finds the place of `target`. The result holds while the target's record is unchanged.
    async fn position(
        &self,
        bucket: Uuid,
        key: &str,
        target: &VersionRecord,
    ) -> Result<Position, ObjectError> {
        let mut snapshot = Snapshot::new(&self.store);
        if target.is_current {
            return Ok(Position::Latest(snapshot.noncurrent(bucket, key, 1).await?.pop().map(Box::new)));
        }
        // An object that becomes the latest version moves to another record.
        if !target.record.1.summary.is_marker {
            return Ok(Position::Older(None));
        }
        let mut newest = snapshot.noncurrent(bucket, key, 2).await?.into_iter();
        if let Some((path, (version, _))) = newest.next().filter(|(path, _)| *path != target.path) {
            // If that is an object which becomes current, the commit conflicts and this is read again.
            return Ok(Position::Older(Some(Compare { key: path, version })));
        }
        Ok(match snapshot.get(&keys::object(bucket, key)).await? {
            Some(current) => Position::Older(Some(Compare { key: current.key, version: current.version })),
            None => Position::Latest(newest.next().map(Box::new)),
        })
    }
}
