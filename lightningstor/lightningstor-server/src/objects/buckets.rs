//! Buckets as wholes: made, deleted, listed and configured.

use std::sync::Arc;

use metadata_store::{Compare, MetadataStore as _, Version, Write};
use photon_projects::SYSTEM_PROJECT;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects};
use crate::{
    budgets::{Footprint, charge_for},
    catalog::Bucket,
    clock,
    commits::{Change, Refused},
    locks::BucketLock,
    metadata::{
        keys,
        records::{BucketRecord, Owner, Versioning},
        replacing,
    },
    quota_usage::Kind,
    system,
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

    /// Creates a bucket with initial settings; returns whether it is new. A bucket that the project has already is left as it is.
    pub(crate) async fn create_bucket_with(
        &self,
        owner: Owner,
        name: &str,
        is_locked: bool,
        settings: BucketRecord,
    ) -> Result<bool, ObjectError> {
        let (key, Owner { project, account }) = (keys::bucket(name), owner);
        // The name stays reserved after a tenant that held it has deleted its bucket.
        if self.catalog.bucket(&system::substitute_name(name)).await?.is_some() {
            let existing = self.catalog.bucket_now(name).await?;
            let is_own =
                project == SYSTEM_PROJECT || existing.is_some_and(|bucket| bucket.record.project == project);
            return if is_own { Ok(false) } else { Err(ObjectError::Taken(name.to_owned())) };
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
        let change = Change {
            compares: vec![Compare { key: key.clone(), version: Version::ABSENT }],
            writes: vec![Write::Put { key, value: metadata_store::encode(&record)? }],
            ..Change::default()
        };
        let refused = match self.quota_usage.gain(&record.project, Kind::Bucket, &change).await {
            Ok(_version) => return Ok(true),
            Err(refused @ Refused::Store(_)) => return Err(refused.into()),
            Err(refused) => refused,
        };
        // Also who may have no more buckets is told that this one is there.
        match self.catalog.bucket_now(name).await? {
            Some(bucket) if bucket.record.project != record.project => {
                Err(ObjectError::Taken(name.to_owned()))
            }
            Some(_) => Ok(false),
            None => Err(refused.into()),
        }
    }

    /// Deletes a bucket that has no objects, and no versions of any.
    pub(crate) async fn delete_bucket(&self, bucket: Bucket) -> Result<(), ObjectError> {
        let name = &bucket.name;
        loop {
            let bucket = self.again(&bucket).await?;
            let key = keys::bucket(name);
            // The quota may be set at this moment, so it is deleted in any case.
            let quota = keys::quota(bucket.record.id);
            let counted = self.usage_rows(bucket.record.id).await?;
            let change = Change {
                compares: vec![Compare { key: key.clone(), version: bucket.version }],
                nothing_under: [keys::objects, keys::versions, keys::uploads]
                    .map(|of| of(bucket.record.id))
                    .to_vec(),
                writes: [Write::Delete { key }, Write::Delete { key: quota }]
                    .into_iter()
                    .chain(counted)
                    .collect(),
                ..Change::default()
            };
            match self.quota_usage.lose(&bucket.record.project, Kind::Bucket, &change).await {
                Ok(_) => {
                    self.forget_usage(bucket.record.id).await;
                    return Ok(());
                }
                Err(Refused::Conflict(conflict)) => {
                    let uploads = keys::uploads(bucket.record.id);
                    let is_object = |key: &str| key != keys::bucket(name) && !key.starts_with(&uploads);
                    if conflict.found.iter().any(|found| is_object(&found.key)) {
                        return Err(ObjectError::NotEmpty(name.to_owned()));
                    }
                    // Nobody sees uploads that were begun, and so nobody would know what to delete.
                    self.abort_all(&bucket).await?;
                }
                Err(refused) => return Err(refused.into()),
            }
        }
    }

    /// All buckets, in the order of their names.
    pub(crate) async fn all_buckets(&self) -> Result<Vec<Bucket>, ObjectError> {
        let (mut buckets, mut token) = (Vec::new(), None);
        loop {
            let page = self.store.scan(keys::BUCKETS, 0, token.as_ref()).await?;
            for found in &page.records {
                buckets.push(self.catalog.read_bucket(&found.key[keys::BUCKETS.len()..], found)?);
            }
            token = page.next;
            if token.is_none() {
                return Ok(buckets);
            }
        }
    }

    /// The project's buckets, in the order of their names.
    pub(crate) async fn buckets(&self, project: &str) -> Result<Vec<Bucket>, ObjectError> {
        let mut buckets = self.all_buckets().await?;
        buckets.retain(|bucket| bucket.record.project == project);
        Ok(buckets)
    }

    /// Reads a bucket again. Another one of the same name does not count.
    pub(crate) async fn again(&self, bucket: &Bucket) -> Result<Bucket, ObjectError> {
        let found = self.catalog.bucket_now(&bucket.name).await?;
        let same = found.filter(|found| found.record.id == bucket.record.id);
        same.ok_or_else(|| ObjectError::NoBucket(bucket.name.clone()))
    }

    /// Changes what is configured for a bucket.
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

    /// Changes what is configured for a bucket, unless `change` refuses to.
    pub(crate) async fn try_configure(
        &self,
        bucket: &Bucket,
        change: impl Fn(&mut BucketRecord) -> Result<(), ObjectError> + Send + Sync,
    ) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.again(bucket).await?;
            if current.record.project != bucket.record.project {
                return Err(ObjectError::NoBucket(current.name));
            }
            let mut bucket = current.clone();
            let record = Arc::make_mut(&mut bucket.record);
            change(record)?;
            let key = keys::bucket(&bucket.name);
            let value = replacing(&self.store, &key, record).await?;
            if record.lock != current.record.lock {
                self.budgets.check_new_lock(record, None).await?;
            }
            let old_size = Footprint::of(charge_for(metadata_store::encode(&*current.record)?.len()));
            let growth = Footprint::of(charge_for(value.len())) + -old_size;
            let reservation = match value.len() <= EXEMPT_SETTINGS_BYTES {
                true => self.budgets.reserve_unchecked(&record.project, growth),
                false => self.budgets.reserve(&record.project, growth).await?,
            };
            let change = Change {
                compares: vec![Compare { key: key.clone(), version: bucket.version }],
                writes: vec![Write::Put { key, value }],
                ..Change::default()
            };
            if let Some(version) = self.commits.try_commit(change).await? {
                self.catalog.caught_up(version).await;
                return Ok(());
            }
            reservation.cancel();
        }
        Err(ObjectError::Contended)
    }
}
