//! Reads, updates and permanently deletes individual object versions.

use metadata_store::{Compare, MetadataStore as _, Scan, StoreError, Version, Write};

use super::{ATTEMPTS_MAX, Condition, ObjectError, Objects, outbox, replace::HeadRecord};
use crate::{
    accounting::budgets::Footprint,
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{
        head::{Details, Head, HeadSummary, HeaderField, SUMMARY_BYTES_MAX, TAGS, VersionId},
        keys,
    },
    rules::{
        acl::Acl,
        locks::Lock,
        tags::{self, Tags},
    },
    storage::data::release_data,
};

/// How many noncurrent versions of a key are searched for an imported version ID.
const IMPORTED_VERSIONS_MAX: usize = 1_000;

/// A version and the key of its record.
pub(super) struct VersionRecord {
    pub(super) path: String,
    pub(super) record: HeadRecord,
    pub(super) is_current: bool,
}

impl Objects {
    /// Reads the head of a version, or of the current object if `version` is `None`.
    pub(crate) async fn version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Head, ObjectError> {
        let Some(version) = version else { return self.head(bucket, key).await };
        let target = Box::pin(self.find_version(bucket, key, version)).await?;
        let (_, head) = target.ok_or(ObjectError::NoVersion)?.record;
        if head.summary.is_marker { Err(ObjectError::DeleteMarker) } else { Ok(head) }
    }

    /// Returns the given version, or the latest one, if it is a delete marker.
    pub(crate) async fn find_delete_marker(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Option<HeadSummary>, ObjectError> {
        let head = match version {
            Some(version) => self.find_version(bucket, key, version).await?.map(|target| target.record.1),
            None => self.newest_versions(bucket, key, 1).await?.pop().map(|(_, (_, head))| head),
        };
        Ok(head.map(|head| head.summary).filter(|summary| summary.is_marker))
    }

    pub(super) async fn find_version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: VersionId,
    ) -> Result<Option<VersionRecord>, ObjectError> {
        let path = keys::object(bucket.record.id, key);
        let matches = |summary: &HeadSummary| {
            summary.version() == version || VersionId::Imported(summary.nonce) == version
        };
        if let Some(record) = self.load_head(&path).await?
            && matches(&record.1.summary)
        {
            return Ok(Some(VersionRecord { path, record, is_current: true }));
        }
        let sequence = match version {
            VersionId::Numbered { sequence, .. } => Some(sequence),
            VersionId::Imported(nonce) => Some(self.find_imported_sequence(bucket, key, nonce).await?),
            VersionId::Null => {
                self.null_version(bucket, key).await?.map(|(_, (_, head))| head.summary.sequence)
            }
        };
        let Some(sequence) = sequence else { return Ok(None) };
        let path = keys::version(bucket.record.id, key, sequence);
        let record = self.load_head(&path).await?.filter(|(_, head)| matches(&head.summary));
        Ok(record.map(|record| VersionRecord { path, record, is_current: false }))
    }

    async fn find_imported_sequence(
        &self,
        bucket: &Bucket,
        key: &str,
        nonce: u64,
    ) -> Result<u64, ObjectError> {
        let store_prefix = keys::versions(bucket.record.id);
        let begins = keys::versions_of(bucket.record.id, key)[store_prefix.len()..].to_owned();
        let scan = Scan {
            begins,
            limit: IMPORTED_VERSIONS_MAX,
            value_bytes_max: Some(SUMMARY_BYTES_MAX),
            ..Scan::under(store_prefix)
        };
        for record in self.store.page(&scan, None).await?.records {
            let summary = HeadSummary::decode_from(&record.value).map_err(StoreError::from)?;
            if summary.nonce == nonce {
                return Ok(summary.sequence);
            }
        }
        Err(ObjectError::InvalidVersion)
    }

    /// Commits a change to one version. On a conflict, reloads the bucket and returns false.
    async fn try_change(
        &self,
        bucket: &mut Bucket,
        key: &str,
        mut change: Change,
    ) -> Result<bool, ObjectError> {
        let current = keys::object(bucket.record.id, key);
        if change.writes.iter().any(|write| write.key() == current) {
            outbox::track(bucket, key, &mut change)?;
        }
        match self.commit_in(bucket, change).await {
            Ok(()) => Ok(true),
            Err(CommitError::Conflict(_)) => {
                *bucket = self.reload_bucket(bucket).await?;
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the ACL of the version `authorized`, unless it has changed since authorization.
    pub(crate) async fn set_acl(
        &self,
        bucket: &Bucket,
        key: &str,
        authorized: &Head,
        acl: Option<Acl>,
    ) -> Result<HeadSummary, ObjectError> {
        let change = |details: &mut Details| {
            if details.acl != authorized.details.acl {
                return Err(ObjectError::Contended);
            }
            details.acl.clone_from(&acl);
            Ok(())
        };
        self.update_details(bucket, key, Some(authorized.summary.version()), change).await
    }

    /// Updates the details of a version or the current object, and returns its summary.
    async fn update_details(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        change: impl Fn(&mut Details) -> Result<(), ObjectError> + Send + Sync,
    ) -> Result<HeadSummary, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let version = match version {
                Some(version) => version,
                None => self.head(bucket, key).await?.summary.version(),
            };
            let target = self.find_version(bucket, key, version).await?.ok_or(ObjectError::NoVersion)?;
            let (version, mut head) = target.record;
            if head.summary.is_marker {
                return Err(ObjectError::DeleteMarker);
            }
            let old_charge = head.details.charged_bytes;
            let old_size = head.clone().with_charge(key).footprint();
            change(&mut head.details)?;
            head = head.with_charge(key);
            // Only growth raises the charge, even for an object that an earlier release did not charge.
            if head.footprint().bytes <= old_size.bytes {
                head.details.charged_bytes = head.details.charged_bytes.min(old_charge);
            }
            let mut change = Change {
                compares: vec![Compare { key: target.path.clone(), version }],
                writes: vec![Write::Put { key: target.path, value: head.encode() }],
                ..Change::default()
            };
            change.charge(bucket.record.id, head.footprint() + -Footprint::from_charge(old_charge));
            if self.try_change(bucket, key, change).await? {
                return Ok(head.summary);
            }
        }
        Err(ObjectError::Contended)
    }

    /// Replaces the tags of an object.
    pub(crate) async fn set_tags(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        tags: &Tags,
    ) -> Result<HeadSummary, ObjectError> {
        let change = |details: &mut Details| {
            details.headers.retain(|field| field.name != TAGS);
            if !tags.is_empty() {
                details.headers.push(HeaderField { name: TAGS.to_owned(), value: tags::format(tags) });
            }
            Ok(())
        };
        self.update_details(bucket, key, version, change).await
    }

    /// Sets or removes a version's retention.
    pub(crate) async fn set_retention(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        requested: Lock,
        bypasses: bool,
    ) -> Result<(), ObjectError> {
        let now = self.data.earliest_unix_ms();
        let limits = self.budgets.limits(&bucket.record.project).await?;
        let change = |details: &mut Details| {
            let lock = details.lock.unwrap_or_default();
            if !lock.allows_change_to(&requested, now, bypasses) {
                return Err(ObjectError::Locked);
            }
            if requested.until_unix_ms > lock.until_unix_ms || requested.mode != lock.mode {
                limits
                    .check_retention(&bucket.record, &requested, clock::unix_ms())
                    .map_err(CommitError::from)?;
            }
            details.lock = Some(Lock { is_held: lock.is_held, ..requested });
            Ok(())
        };
        self.update_details(bucket, key, version, change).await.map(drop)
    }

    /// If the bucket has the version that `saved` describes, adds the saved lock to it and returns true.
    pub(crate) async fn recover_lock(
        &self,
        bucket: &Bucket,
        key: &str,
        saved: &Head,
    ) -> Result<bool, ObjectError> {
        let version = saved.summary.version();
        let existing = self.find_version(bucket, key, version).await?;
        if !existing.is_some_and(|existing| existing.record.1.summary.is_same_write(&saved.summary)) {
            return Ok(false);
        }
        let Some(lock) = saved.details.lock else { return Ok(true) };
        let change = |details: &mut Details| {
            details.lock = Some(details.lock.unwrap_or_default().strengthened(lock, clock::unix_ms()));
            Ok(())
        };
        self.update_details(bucket, key, Some(version), change).await.map(|_summary| true)
    }

    /// Sets or removes a version's legal hold.
    pub(crate) async fn set_legal_hold(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        is_held: bool,
    ) -> Result<(), ObjectError> {
        let change = |details: &mut Details| {
            details.lock = Some(Lock { is_held, ..details.lock.unwrap_or_default() });
            Ok(())
        };
        self.update_details(bucket, key, version, change).await.map(drop)
    }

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
        let meets_condition = |target: &VersionRecord, _change: &Change| {
            condition.check(Some(&target.record.1.summary)).map(|()| true)
        };
        self.delete_if(bucket, key, (version, bypasses), meets_condition).await
    }

    /// Permanently deletes a noncurrent version or delete marker for a lifecycle rule. Does nothing if the
    /// version has since been rewritten or become current, or if deleting it would restore a deleted object.
    pub(crate) async fn delete_expired_version(
        &self,
        bucket: &Bucket,
        key: &str,
        expected: &HeadSummary,
    ) -> Result<(), ObjectError> {
        let current_path = keys::object(bucket.record.id, key);
        let is_unchanged = |target: &VersionRecord, change: &Change| {
            let restores_object = change.writes.iter().any(|write| write.key() == current_path);
            Ok(!target.is_current && target.record.1.summary == *expected && !restores_object)
        };
        self.delete_if(bucket, key, (expected.version(), false), is_unchanged).await.map(drop)
    }

    async fn delete_if(
        &self,
        bucket: &Bucket,
        key: &str,
        (version, bypasses): (VersionId, bool),
        should_delete: impl Fn(&VersionRecord, &Change) -> Result<bool, ObjectError> + Send + Sync,
    ) -> Result<Option<HeadSummary>, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let Some(target) = self.find_version(bucket, key, version).await? else { return Ok(None) };
            let (_, head) = &target.record;
            // Use the slowest clock, so that a fast one ends no retention early.
            let now = self.data.earliest_unix_ms();
            if head.details.lock.is_some_and(|lock| lock.forbids_deletion(now, bypasses)) {
                return Err(ObjectError::Locked);
            }
            let mut change = self.version_deletion(bucket, key, &target).await?;
            if target.is_current {
                self.retain_last_copy(bucket, key, head, &mut change).await?;
            }
            if !should_delete(&target, &change)? {
                return Ok(None);
            }
            if self.try_change(bucket, key, change).await? {
                return Ok(Some(target.record.1.summary));
            }
        }
        Err(ObjectError::Contended)
    }

    /// Builds the change that deletes a version.
    async fn version_deletion(
        &self,
        bucket: &Bucket,
        key: &str,
        target: &VersionRecord,
    ) -> Result<Change, ObjectError> {
        let id = bucket.record.id;
        let (version, head) = &target.record;
        let mut change = Change {
            compares: vec![Compare { key: target.path.clone(), version: *version }],
            writes: vec![Write::Delete { key: target.path.clone() }],
            ..Change::default()
        };
        change.remove_version_usage(id, head);
        release_data(head, &mut change);
        let mut is_null = head.summary.version() == VersionId::Null && !target.is_current;
        let current_path = keys::object(id, key);
        let is_newest = target.is_current || {
            let newest = match self.load_head(&current_path).await? {
                Some((version, _)) => Some(Compare { key: current_path.clone(), version }),
                None => {
                    let newest = self.newest_versions(bucket, key, 1).await?;
                    newest.into_iter().next().map(|(path, (version, _))| Compare { key: path, version })
                }
            };
            let newer = newest.filter(|newest| newest.key != target.path);
            let is_newest = newer.is_none();
            // If the newer version is deleted concurrently, this marker is the latest, and deleting it must
            // restore the object.
            change.compares.extend(newer.filter(|_| head.summary.is_marker));
            is_newest
        };
        if is_newest {
            if !target.is_current {
                change.compares.push(Compare { key: current_path.clone(), version: Version::ABSENT });
            }
            // Conflict with a concurrent writer that takes the next sequence number.
            let next = keys::version(id, key, head.summary.sequence + 1);
            change.compares.push(Compare { key: next, version: Version::ABSENT });
            let previous = self.newest_versions(bucket, key, 2).await?;
            let previous = previous.into_iter().find(|(path, _)| *path != target.path);
            if let Some((path, (version, previous))) = previous {
                // Compare a delete marker too, because it may be deleted concurrently.
                change.compares.push(Compare { key: path.clone(), version });
                if !previous.summary.is_marker {
                    change.writes.push(Write::Delete { key: path });
                    change.writes.retain(|write| write.key() != current_path);
                    change.writes.push(Write::Put { key: current_path, value: previous.encode() });
                    is_null |= previous.summary.version() == VersionId::Null;
                }
            }
        }
        // The pointer record exists only while the `null` version is in the versions range.
        if is_null {
            change.writes.push(Write::Delete { key: keys::null_version(id, key) });
        }
        Ok(change)
    }
}
