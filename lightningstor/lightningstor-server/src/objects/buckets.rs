//! Creates, deletes, lists and configures buckets.

use std::sync::Arc;

use bytes::Bytes;
use metadata_store::{Compare, MetadataStore as _, Version, Write};
use photon_projects::SYSTEM_PROJECT;
use photon_records::declarations::dry_run;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects};
use crate::{
    accounting::{
        budgets::{Footprint, charge_for},
        resource_counts::Kind,
    },
    background::system,
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{
        encode_replacement, keys,
        records::{BucketRecord, Owner, Versioning},
    },
    rules::locks::BucketLock,
};

/// Settings up to this size are accepted over budget, because a lifecycle rule may be the remedy.
const EXEMPT_SETTINGS_BYTES: usize = 4 << 10;

impl Objects {
    #[cfg(test)]
    pub(crate) async fn create_bucket(
        &self,
        owner: impl Into<Owner>,
        name: &str,
        is_locked: bool,
    ) -> Result<bool, ObjectError> {
        self.create_bucket_with(owner.into(), name, is_locked, BucketRecord::default()).await
    }

    /// Creates a bucket with initial settings. Returns false, and changes nothing, if the project already
    /// owns it.
    pub(crate) async fn create_bucket_with(
        &self,
        owner: Owner,
        name: &str,
        is_locked: bool,
        settings: BucketRecord,
    ) -> Result<bool, ObjectError> {
        let Owner { project, account } = owner;
        // The name stays reserved after a tenant that held it has deleted its bucket.
        if self.catalog.bucket(&system::substitute_name(name)).await?.is_some() {
            let existing = self.catalog.fetch_bucket(name).await?;
            let is_own =
                project == SYSTEM_PROJECT || existing.is_some_and(|bucket| bucket.record.project == project);
            return if is_own { Ok(false) } else { Err(ObjectError::BucketNameTaken(name.to_owned())) };
        }
        let record = BucketRecord {
            id: Uuid::now_v7(),
            project,
            account,
            created_unix_ms: clock::unix_ms(),
            versioning: is_locked.then_some(Versioning::Enabled),
            lock: is_locked.then(BucketLock::default),
            has_retention_limit: is_locked,
            has_request_limit: true,
            ..settings
        };
        self.insert_bucket(name, &record.project, metadata_store::encode(&record)?, Change::default()).await
    }

    /// Commits a new bucket's record together with `change`. Returns false if its project already owns the name.
    pub(crate) async fn insert_bucket(
        &self,
        name: &str,
        project: &str,
        value: Bytes,
        mut change: Change,
    ) -> Result<bool, ObjectError> {
        let key = keys::bucket(name);
        change.compares.push(Compare { key: key.clone(), version: Version::ABSENT });
        change.writes.push(Write::Put { key, value });
        let error = match self.quota_usage.commit_create(project, Kind::Bucket, &change).await {
            Ok(_version) => return Ok(true),
            Err(error @ CommitError::Store(_)) => return Err(error.into()),
            Err(error) => error,
        };
        // Report an existing bucket even if the project has reached its bucket limit.
        match self.catalog.fetch_bucket(name).await? {
            Some(bucket) if bucket.record.project != project => {
                Err(ObjectError::BucketNameTaken(name.to_owned()))
            }
            Some(_) => Ok(false),
            None => Err(error.into()),
        }
    }

    /// Deletes a bucket that has no objects or versions.
    pub(crate) async fn delete_bucket(&self, bucket: Bucket) -> Result<(), ObjectError> {
        let name = &bucket.name;
        loop {
            let bucket = self.reload_bucket(&bucket).await?;
            let key = keys::bucket(name);
            // Always delete the quota, because it may be set concurrently.
            let quota = keys::quota(bucket.record.id);
            let usage_deletes = self.usage_row_deletes(bucket.record.id).await?;
            let mut change = Change {
                compares: vec![Compare { key: key.clone(), version: bucket.version }],
                nothing_under: [keys::objects, keys::versions, keys::uploads]
                    .map(|prefix_for| prefix_for(bucket.record.id))
                    .to_vec(),
                writes: [Write::Delete { key }, Write::Delete { key: quota }]
                    .into_iter()
                    .chain(usage_deletes)
                    .collect(),
                ..Change::default()
            };
            if dry_run::skips("whether the bucket is empty") {
                change.nothing_under.clear();
            }
            match self.quota_usage.commit_delete(&bucket.record.project, Kind::Bucket, &change).await {
                Ok(_) => {
                    self.delete_usage_rows(bucket.record.id).await;
                    return Ok(());
                }
                Err(CommitError::Conflict(_)) if dry_run::is_active() => {}
                Err(CommitError::Conflict(conflict)) => {
                    let uploads = keys::uploads(bucket.record.id);
                    let is_object = |key: &str| key != keys::bucket(name) && !key.starts_with(&uploads);
                    if conflict.found.iter().any(|mismatch| is_object(&mismatch.key)) {
                        return Err(ObjectError::NotEmpty(name.to_owned()));
                    }
                    // Incomplete uploads do not appear in object listings, so abort them for the user.
                    self.abort_all(&bucket).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// All buckets, in the order of their names.
    pub(crate) async fn all_buckets(&self) -> Result<Vec<Bucket>, ObjectError> {
        let mut buckets = Vec::new();
        let mut entries = self.store.stream_under(keys::BUCKETS);
        while let Some(entry) = entries.try_next().await? {
            buckets.push(self.catalog.decode_bucket(&entry.key[keys::BUCKETS.len()..], &entry)?);
        }
        Ok(buckets)
    }

    /// The project's buckets, in the order of their names.
    pub(crate) async fn buckets(&self, project: &str) -> Result<Vec<Bucket>, ObjectError> {
        let mut buckets = self.all_buckets().await?;
        buckets.retain(|bucket| bucket.record.project == project);
        Ok(buckets)
    }

    /// Reloads a bucket from the store. Fails if it was deleted, even if its name has been reused.
    pub(crate) async fn reload_bucket(&self, bucket: &Bucket) -> Result<Bucket, ObjectError> {
        bucket.continue_with(self.catalog.fetch_bucket(&bucket.name).await?)
    }

    /// Updates a bucket's configuration.
    pub(crate) async fn configure(
        &self,
        bucket: &Bucket,
        change: impl Fn(&mut BucketRecord) + Send + Sync,
    ) -> Result<(), ObjectError> {
        let change = |record: &mut BucketRecord| {
            change(record);
            Ok(())
        };
        self.try_configure(bucket, change).await
    }

    /// Updates a bucket's configuration, unless `change` returns an error.
    pub(crate) async fn try_configure(
        &self,
        bucket: &Bucket,
        change: impl Fn(&mut BucketRecord) -> Result<(), ObjectError> + Send + Sync,
    ) -> Result<(), ObjectError> {
        self.try_configure_with(bucket, change, &Change::default()).await
    }

    /// Like [`Self::try_configure`], in one commit with `extra_change`. Fails with
    /// [`ObjectError::ClaimLost`] if one of its compares does.
    pub(super) async fn try_configure_with(
        &self,
        bucket: &Bucket,
        change: impl Fn(&mut BucketRecord) -> Result<(), ObjectError> + Send + Sync,
        extra_change: &Change,
    ) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.reload_bucket(bucket).await?;
            if current.record.project != bucket.record.project {
                return Err(ObjectError::NoBucket(current.name));
            }
            let mut bucket = current.clone();
            let record = Arc::make_mut(&mut bucket.record);
            change(record)?;
            let key = keys::bucket(&bucket.name);
            let value = encode_replacement(&self.store, &key, record).await?;
            if record.lock != current.record.lock {
                self.budgets.check_new_lock(record, None).await?;
            }
            let old_size =
                Footprint::from_charge(charge_for(metadata_store::encode(&*current.record)?.len()));
            let growth = Footprint::from_charge(charge_for(value.len())) + -old_size;
            let reservation = match value.len() <= EXEMPT_SETTINGS_BYTES {
                true => self.budgets.reserve_unchecked(&record.project, growth),
                false => self.budgets.reserve(&record.project, growth).await?,
            };
            let mut change = extra_change.clone();
            change.compares.push(Compare { key: key.clone(), version: bucket.version });
            change.writes.push(Write::Put { key: key.clone(), value });
            let conflict = match self.commits.commit(change).await {
                Ok(version) => {
                    self.catalog.wait_for_bucket_version(version).await;
                    return Ok(());
                }
                Err(CommitError::Conflict(conflict)) => conflict,
                Err(error) => return Err(error.into()),
            };
            reservation.cancel();
            if conflict.found.iter().any(|mismatch| mismatch.key != key) {
                return Err(ObjectError::ClaimLost);
            }
        }
        Err(ObjectError::Contended)
    }
}
