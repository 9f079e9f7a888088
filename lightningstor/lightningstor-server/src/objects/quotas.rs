//! Operations on a bucket's usage and quota.

use metadata_store::{Compare, MetadataStore as _, Scan, StoreError, Write};
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects};
use crate::{
    catalog::Bucket,
    commits::{Change, Refused},
    metadata::{keys, records::Versioning},
    quotas::{self, Books, Quota},
    usage::Usage,
};

/// Rows of a bucket's usage that one commit deletes. Each process that has ever written to the bucket has some.
const ROWS_MAX: usize = 900;

impl Objects {
    /// How much a bucket holds, and its quota, if it has one.
    pub(crate) async fn usage(&self, bucket: &Bucket) -> Result<(Usage, Option<Quota>), ObjectError> {
        let books = Books::read(&self.store, bucket.record.id).await?;
        Ok((books.used(), books.quota()))
    }

    /// Sets or removes a bucket's quota. Afterwards no write exceeds it, not even one that had begun before.
    pub(crate) async fn set_quota(&self, bucket: &Bucket, quota: Option<Quota>) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let bucket = self.again(bucket).await?;
            let unchanged = Compare { key: keys::bucket(&bucket.name), version: bucket.version };
            match quotas::set(&self.store, bucket.record.id, unchanged, quota).await {
                Err(StoreError::Conflict(_)) => {}
                outcome => return Ok(outcome?),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Commits a change of a bucket, within the quota and the metadata budget of its project.
    pub(super) async fn commit_in(&self, bucket: &Bucket, change: Change) -> Result<(), Refused> {
        self.commit_charged(bucket, change, false).await
    }

    /// Like [`Self::commit_in`], but an exempt change may exceed the metadata budget.
    pub(super) async fn commit_charged(
        &self,
        bucket: &Bucket,
        change: Change,
        is_exempt: bool,
    ) -> Result<(), Refused> {
        let (quotas, growth) = (&self.commits.project_quotas, change.usage_of(bucket.record.id));
        Box::pin(quotas.check(&bucket.record, growth))
            .await
            .inspect_err(|_full| self.commits.lately_full.note(bucket.record.id))?;
        let reservation = match is_exempt {
            true => self.budgets.reserve_unchecked(&bucket.record.project, change.footprint()),
            false => self.budgets.reserve(&bucket.record.project, change.footprint()).await?,
        };
        self.commits.commit(change).await.inspect_err(|_refused| reservation.cancel())?;
        quotas.count(&bucket.record.project, growth).await;
        Ok(())
    }

    /// Refuses an object before its data is sent, if its bucket was full lately and still has no room for it.
    pub(crate) async fn admit(&self, bucket: &Bucket, key: &str, bytes: u64) -> Result<(), ObjectError> {
        if !self.commits.lately_full.has(bucket.record.id) {
            return Ok(());
        }
        let mut change = match (bucket.record.versioning, self.head(bucket, key).await) {
            (None, Ok(replaced)) => -Usage::of(&replaced.listed),
            (None | Some(Versioning::Enabled), Ok(_) | Err(ObjectError::NoObject)) => Usage::default(),
            // It may replace one of several versions. The commit finds that out.
            (Some(Versioning::Suspended), _) => return Ok(()),
            (_, Err(error)) => return Err(error),
        };
        change += Usage { objects: 1, bytes: i64::try_from(bytes).unwrap_or(i64::MAX) };
        self.commits.project_quotas.check(&bucket.record, change).await?;
        let books = Books::read(&self.store, bucket.record.id).await?;
        let checked = books.check(bucket.record.id, &change);
        checked.map_err(|full| ObjectError::Full(bucket.name.clone(), full))
    }

    /// Writes that delete usage rows of a bucket, as many as fit into a commit.
    pub(super) async fn usage_rows(&self, bucket: Uuid) -> Result<Vec<Write>, StoreError> {
        let scan = Scan { limit: ROWS_MAX, value_bytes_max: Some(0), ..Scan::under(keys::usage(bucket)) };
        let (rows, quota) = (self.store.page(&scan, None).await?.records, keys::quota(bucket));
        let keys = rows.into_iter().map(|row| row.key).filter(|key| *key != quota);
        Ok(keys.map(|key| Write::Delete { key }).collect())
    }

    /// Deletes the remaining rows of a deleted bucket. No process adds any.
    pub(super) async fn forget_usage(&self, bucket: Uuid) {
        let forget = async {
            loop {
                let writes = self.usage_rows(bucket).await?;
                if writes.is_empty() {
                    return Ok::<_, ObjectError>(());
                }
                self.commits.commit(Change { writes, ..Change::default() }).await?;
            }
        };
        if let Err(error) = forget.await {
            tracing::warn!(error = %chain(&error), %bucket, "could not remove the usage records of a deleted bucket");
        }
    }
}
