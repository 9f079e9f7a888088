//! Reads and updates individual object versions.

use metadata_store::{Compare, Scan, StoreError, Write};

use super::{
    ATTEMPTS_MAX, ObjectError, Objects,
    events::Event,
    outbox,
    replace::HeadRecord,
    snapshot::{Snapshot, noncurrent_scan},
};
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
        notifications,
        tags::{self, Tags},
    },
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
        if version.is_none() {
            return self.head(bucket, key).await;
        }
        let head = self.version_or_marker(bucket, key, version).await?;
        if head.summary.is_marker { Err(ObjectError::DeleteMarker) } else { Ok(head) }
    }

    /// Like [`Self::version`], but also returns a delete marker.
    pub(crate) async fn version_or_marker(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Head, ObjectError> {
        if let Some(version) = version {
            let target = Box::pin(self.find_version(bucket, key, version)).await?;
            return Ok(target.ok_or(ObjectError::NoVersion)?.record.1);
        }
        match self.head(bucket, key).await {
            Err(ObjectError::NoObject) if bucket.record.versioning.is_some() => {
                Box::pin(self.latest_version(bucket, key)).await
            }
            result => result,
        }
    }

    /// Reads the current object, or else the delete marker that hides it, at one revision.
    async fn latest_version(&self, bucket: &Bucket, key: &str) -> Result<Head, ObjectError> {
        let mut snapshot = Snapshot::new(&self.store);
        if let Some((_, head)) = snapshot.head(&keys::object(bucket.record.id, key)).await? {
            return Ok(head);
        }
        let newest = snapshot.noncurrent(bucket.record.id, key, 1).await?.pop();
        newest.map(|(_, (_, head))| head).filter(|head| head.summary.is_marker).ok_or(ObjectError::NoObject)
    }

    /// Finds a version or delete marker. `None` means that it did not exist at one moment during the call.
    pub(super) async fn find_version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: VersionId,
    ) -> Result<Option<VersionRecord>, ObjectError> {
        let id = bucket.record.id;
        let select = |path: String, record: Option<HeadRecord>, is_current| {
            let record = record.filter(|(_, Head { summary, .. })| {
                summary.version() == version || VersionId::Imported(summary.nonce) == version
            });
            record.map(|record| VersionRecord { path, record, is_current })
        };
        // Point reads are cheaper, but only a hit is conclusive: the version can move between them.
        let current_path = keys::object(id, key);
        let current = self.load_head(&current_path).await?;
        if let Some(target) = select(current_path.clone(), current, true) {
            return Ok(Some(target));
        }
        if let VersionId::Numbered { sequence, .. } = version {
            let path = keys::version(id, key, sequence);
            let record = self.load_head(&path).await?;
            if let Some(target) = select(path, record, false) {
                return Ok(Some(target));
            }
        }
        let mut snapshot = Snapshot::new(&self.store);
        let current = snapshot.head(&current_path).await?;
        if let Some(target) = select(current_path, current, true) {
            return Ok(Some(target));
        }
        let sequence = match version {
            VersionId::Numbered { sequence, .. } => Some(sequence),
            VersionId::Null => snapshot.null_sequence(id, key).await?,
            VersionId::Imported(nonce) => {
                let scan = noncurrent_scan(id, key, IMPORTED_VERSIONS_MAX);
                Some(find_imported_sequence(&mut snapshot, scan, nonce).await?)
            }
        };
        let Some(sequence) = sequence else { return Ok(None) };
        let path = keys::version(id, key, sequence);
        let record = snapshot.head(&path).await?;
        Ok(select(path, record, false))
    }

    /// Commits a change to one version. On a conflict, reloads the bucket and returns false. An exempt change
    /// may exceed the metadata budget.
    pub(super) async fn try_change(
        &self,
        bucket: &mut Bucket,
        key: &str,
        mut change: Change,
        is_exempt: bool,
    ) -> Result<bool, ObjectError> {
        let current = keys::object(bucket.record.id, key);
        if change.writes.iter().any(|write| write.key() == current) {
            outbox::track(bucket, key, &mut change)?;
        } else {
            change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
        }
        match self.commit_charged(bucket, change, is_exempt).await {
            Ok(()) => Ok(true),
            Err(CommitError::Conflict(_)) => {
                *bucket = self.reload_bucket(bucket).await?;
                Ok(false)
            }
            Err(error) => Err(ObjectError::in_bucket(bucket, error)),
        }
    }

    /// Replaces the ACL of the version `authorized`, unless its ACL or tags have changed since authorization.
    pub(crate) async fn set_acl(
        &self,
        bucket: &Bucket,
        key: &str,
        authorized: &Head,
        acl: Option<Acl>,
    ) -> Result<HeadSummary, ObjectError> {
        let change = |details: &mut Details| {
            if details.acl != authorized.details.acl || details.tags() != authorized.tags() {
                return Err(ObjectError::Contended);
            }
            details.acl.clone_from(&acl);
            Ok(())
        };
        let version = Some(authorized.summary.version());
        self.update_details(bucket, key, version, Some(notifications::PUT_ACL), change).await
    }

    /// Updates the details of a version or the current object, and returns its summary.
    async fn update_details(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        event_name: Option<&'static str>,
        change: impl Fn(&mut Details) -> Result<(), ObjectError> + Send + Sync,
    ) -> Result<HeadSummary, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let target = match version {
                Some(version) => {
                    self.find_version(bucket, key, version).await?.ok_or(ObjectError::NoVersion)?
                }
                None => {
                    let path = keys::object(bucket.record.id, key);
                    let record = self.load_head(&path).await?.ok_or(ObjectError::NoObject)?;
                    VersionRecord { path, record, is_current: true }
                }
            };
            let (version, mut head) = target.record;
            if head.summary.is_marker {
                return Err(ObjectError::DeleteMarker);
            }
            let old_charge = head.details.charged_bytes;
            let old_size = Footprint::of(&head.clone().with_charge(key));
            change(&mut head.details)?;
            head = head.with_charge(key);
            // Only growth raises the charge, even for an object that an earlier release did not charge.
            if Footprint::of(&head).bytes <= old_size.bytes {
                head.details.charged_bytes = head.details.charged_bytes.min(old_charge);
            }
            let mut change = Change {
                compares: vec![Compare { key: target.path.clone(), version }],
                writes: vec![Write::Put { key: target.path, value: head.encode() }],
                ..Change::default()
            };
            change.charge(bucket.record.id, Footprint::of(&head) + -Footprint::from_charge(old_charge));
            event_name.map_or(Ok(()), |name| Event::on(name, &head).enqueue(bucket, key, &mut change))?;
            if self.try_change(bucket, key, change, false).await? {
                return Ok(head.summary);
            }
        }
        Err(ObjectError::Contended)
    }

    /// Replaces the tags of an object, or deletes them for `None`. If the authorization depended on its tags,
    /// they must still be `authorized`.
    pub(crate) async fn set_tags(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        tags: Option<&Tags>,
        authorized: Option<&Tags>,
    ) -> Result<HeadSummary, ObjectError> {
        let change = |details: &mut Details| {
            if authorized.is_some_and(|authorized| *authorized != details.tags()) {
                return Err(ObjectError::Contended);
            }
            details.headers.retain(|field| field.name != TAGS);
            if let Some(tags) = tags.filter(|tags| !tags.is_empty()) {
                details.headers.push(HeaderField { name: TAGS.to_owned(), value: tags::format(tags) });
            }
            Ok(())
        };
        let event_name = if tags.is_some() { notifications::PUT_TAGS } else { notifications::DELETE_TAGS };
        self.update_details(bucket, key, version, Some(event_name), change).await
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
        self.update_details(bucket, key, version, Some(notifications::PUT_RETENTION), change).await.map(drop)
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
        self.update_details(bucket, key, Some(version), None, change).await.map(|_summary| true)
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
        self.update_details(bucket, key, version, None, change).await.map(drop)
    }
}

async fn find_imported_sequence(
    snapshot: &mut Snapshot<'_>,
    scan: Scan,
    nonce: u64,
) -> Result<u64, ObjectError> {
    let scan = Scan { value_bytes_max: Some(SUMMARY_BYTES_MAX), ..scan };
    for record in snapshot.page(&scan).await?.records {
        let summary = HeadSummary::decode_from(&record.value).map_err(StoreError::from)?;
        if summary.nonce == nonce {
            return Ok(summary.sequence);
        }
    }
    Err(ObjectError::InvalidVersion)
}
