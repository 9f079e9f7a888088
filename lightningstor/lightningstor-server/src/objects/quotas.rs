//! Operations on a bucket's usage and quota.

use metadata_store::{Compare, MetadataStore as _, Scan, StoreError, Write};
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects};
use crate::{
    accounting::{
        quotas::{self, BucketUsage, Quota},
        usage::Usage,
    },
    catalog::Bucket,
    commits::{Change, CommitError},
    metadata::{keys, records::Versioning},
};

/// The number of usage rows deleted per commit. Every process that has ever written to the bucket has rows.
const ROWS_MAX: usize = 900;

impl Objects {
    /// Returns a bucket's usage and quota.
    pub(crate) async fn usage(&self, bucket: &Bucket) -> Result<(Usage, Option<Quota>), ObjectError> {
        let bucket_usage = BucketUsage::read(&self.store, bucket.record.id).await?;
        Ok((bucket_usage.used(), bucket_usage.quota()))
    }

    /// Sets or removes a bucket's quota. It also applies to writes that are already in flight.
    pub(crate) async fn set_quota(&self, bucket: &Bucket, quota: Option<Quota>) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let bucket = self.reload_bucket(bucket).await?;
            let unchanged = Compare { key: keys::bucket(&bucket.name), version: bucket.version };
            match quotas::set(&self.store, bucket.record.id, unchanged, quota).await {
                Err(StoreError::Conflict(_)) => {}
                outcome => return Ok(outcome?),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Commits a change of a bucket, within the quota and the metadata budget of its project.
    pub(super) async fn commit_in(&self, bucket: &Bucket, change: Change) -> Result<(), CommitError> {
        self.commit_charged(bucket, change, false).await
    }

    /// Like [`Self::commit_in`], but an exempt change may exceed the metadata budget.
    pub(super) async fn commit_charged(
        &self,
        bucket: &Bucket,
        change: Change,
        is_exempt: bool,
    ) -> Result<(), CommitError> {
        let quotas = &self.commits.project_quotas;
        let growth = change.usage_of(bucket.record.id);
        Box::pin(quotas.check(&bucket.record, growth))
            .await
            .inspect_err(|_full| self.commits.recently_full.record_rejection(bucket.record.id))?;
        let reservation = match is_exempt {
            true => self.budgets.reserve_unchecked(&bucket.record.project, change.footprint()),
            false => self.budgets.reserve(&bucket.record.project, change.footprint()).await?,
        };
        self.commits.commit(change).await.inspect_err(|_error| reservation.cancel())?;
        quotas.count(&bucket.record.project, growth).await;
        Ok(())
    }

    /// Rejects an upload before its body is sent, if the bucket was recently over quota and the object still
    /// does not fit.
    pub(crate) async fn admit(&self, bucket: &Bucket, key: &str, bytes: u64) -> Result<(), ObjectError> {
        if !self.commits.recently_full.contains(bucket.record.id) {
            return Ok(());
        }
        let mut change = match (bucket.record.versioning, self.head(bucket, key).await) {
            (None, Ok(previous)) => -Usage::for_version(&previous.summary),
            (None | Some(Versioning::Enabled), Ok(_) | Err(ObjectError::NoObject)) => Usage::default(),
            // The upload may replace a noncurrent version, so leave the check to the commit.
            (Some(Versioning::Suspended), _) => return Ok(()),
            (_, Err(error)) => return Err(error),
        };
        change += Usage { objects: 1, bytes: i64::try_from(bytes).unwrap_or(i64::MAX) };
        self.commits.project_quotas.check(&bucket.record, change).await?;
        let bucket_usage = BucketUsage::read(&self.store, bucket.record.id).await?;
        let result = bucket_usage.check(bucket.record.id, &change);
        result.map_err(|full| ObjectError::QuotaExceeded(bucket.name.clone(), full))
    }

    /// Returns deletes for as many of a bucket's usage rows as fit in one commit.
    pub(super) async fn usage_row_deletes(&self, bucket: Uuid) -> Result<Vec<Write>, StoreError> {
        let scan = Scan { limit: ROWS_MAX, value_bytes_max: Some(0), ..Scan::under(keys::usage(bucket)) };
        let rows = self.store.page(&scan, None).await?.records;
        let quota = keys::quota(bucket);
        let keys = rows.into_iter().map(|row| row.key).filter(|key| *key != quota);
        Ok(keys.map(|key| Write::Delete { key }).collect())
    }

    /// Deletes the remaining rows of a deleted bucket. No process adds any.
    pub(super) async fn delete_usage_rows(&self, bucket: Uuid) {
        let delete_rows = async {
            loop {
                let writes = self.usage_row_deletes(bucket).await?;
                if writes.is_empty() {
                    return Ok::<_, ObjectError>(());
                }
                self.commits.commit(Change { writes, ..Change::default() }).await?;
            }
        };
        if let Err(error) = delete_rows.await {
            tracing::warn!(error = %chain(&error), %bucket, "could not remove the usage records of a deleted bucket");
        }
    }
}
