//! Bucket quotas.
//!
//! Quotas are exact across processes, yet most commits never read one. Each usage row ([`super::usage`]) has
//! an allowance that it may grow to. Only a commit that needs more reads the other rows
//! ([`acquire_allowance`]) and takes part of the unallocated quota. If that is not enough, it first revokes
//! other rows' unused allowances.
//!
//! - Allowances are granted one at a time: the commit compares and rewrites the quota record.
//! - Any process may revoke an allowance at any time. The row's owner then gets a conflict, and rechecks the
//!   quota before growing.
//! - A row without an allowance is unlimited. It is written only by a commit that verifies that no quota
//!   exists.

mod allowances;
mod projects;
mod recently_full;

use std::fmt;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use metadata_store::{
    Commit, Compare, Entity, IdempotencyId, MetadataStore as _, StoreError, Version, Write,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::allowances::{Step, next_step, stale_allowances};
pub(crate) use self::{projects::ProjectQuotas, recently_full::RecentlyFull};
use crate::{
    accounting::{
        budgets::Footprint,
        usage::{Row, RowUpdate, Usage},
    },
    metadata::{ServiceStore, keys},
};

/// The limit on optimistic retries. Every conflict means that another writer made progress.
pub(crate) const ATTEMPTS_MAX: usize = 1_000;
const REVOKE_CONCURRENCY: usize = 64;

/// Limits on size and object count, including noncurrent versions. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quota {
    pub(crate) bytes: Option<u64>,
    pub(crate) objects: Option<u64>,
}

impl Entity for Quota {
    const KIND: &'static str = "Quota";
    const SCHEMA: u32 = 1;
}

impl Quota {
    fn limits(&self) -> Usage {
        let limit =
            |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(i64::MAX);
        Usage { objects: limit(self.objects), bytes: limit(self.bytes) }
    }

    fn remaining(&self, used: &Usage) -> Usage {
        let limit = self.limits();
        Usage {
            objects: limit.objects.saturating_sub(used.objects),
            bytes: limit.bytes.saturating_sub(used.bytes),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.bytes, self.objects) {
            (Some(bytes), Some(objects)) => write!(f, "{bytes} bytes and {objects} objects"),
            (Some(bytes), None) => write!(f, "{bytes} bytes"),
            (None, Some(objects)) => write!(f, "{objects} objects"),
            (None, None) => f.write_str("unlimited"),
        }
    }
}

/// A change exceeds the quota of a bucket or its project.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{scope} quota is {quota}, and it holds {} bytes in {} objects", .used.bytes, .used.objects)]
pub(crate) struct QuotaExceeded {
    pub(crate) bucket: Uuid,
    scope: &'static str,
    quota: Quota,
    used: Usage,
}

impl QuotaExceeded {
    /// Adds a change to the usage if it fits, and returns whether it did.
    pub(crate) fn try_add(&mut self, change: Usage) -> bool {
        let fits = change.fits(&self.quota.remaining(&self.used));
        if fits {
            self.used += change;
        }
        fits
    }
}

/// An error while obtaining an allowance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AllowanceError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Full(#[from] QuotaExceeded),
}

/// A usage row with its key and version.
#[derive(Debug, Clone)]
struct StoredRow {
    key: String,
    version: Version,
    row: Row,
}

/// A consistent snapshot of a bucket's usage rows and quota.
#[derive(Debug, Default)]
pub(crate) struct BucketUsage {
    quota: Option<(Version, Quota)>,
    rows: Vec<StoredRow>,
}

impl BucketUsage {
    pub(crate) async fn read(store: &ServiceStore, bucket: Uuid) -> Result<Self, StoreError> {
        let mut snapshot = Self::default();
        let quota = keys::quota(bucket);
        let mut records = store.stream_under(&keys::usage(bucket));
        while let Some(record) = records.try_next().await? {
            if record.key == quota {
                snapshot.quota = Some((record.version, record.decode()?));
            } else {
                let row = record.decode()?;
                snapshot.rows.push(StoredRow { key: record.key, version: record.version, row });
            }
        }
        Ok(snapshot)
    }

    /// The bucket's total usage.
    pub(crate) fn used(&self) -> Usage {
        let mut used = Usage::default();
        self.rows.iter().for_each(|stored| used += stored.row.used);
        used
    }

    /// The bucket's metadata. An older release drops the count from rows that it rewrites, so the sum is
    /// clamped.
    pub(crate) fn footprint(&self) -> Footprint {
        self.rows.iter().fold(Footprint::default(), |sum, stored| sum + stored.row.metadata).non_negative()
    }

    pub(crate) fn quota(&self) -> Option<Quota> {
        self.quota.map(|(_, quota)| quota)
    }

    /// Checks that a change fits within the quota.
    pub(crate) fn check(&self, bucket: Uuid, change: &Usage) -> Result<(), QuotaExceeded> {
        let used = self.used();
        let Some((_, quota)) = self.quota else { return Ok(()) };
        if change.fits(&quota.remaining(&used)) {
            Ok(())
        } else {
            Err(QuotaExceeded { bucket, scope: "its", quota, used })
        }
    }

    /// Removes a row from the snapshot, and returns it with its version.
    fn take(&mut self, key: &str) -> (Version, Row) {
        let index = self.rows.iter().position(|stored| stored.key == key);
        index.map_or((Version::ABSENT, Row::NEW), |index| {
            let StoredRow { version, row, .. } = self.rows.swap_remove(index);
            (version, row)
        })
    }

    fn rows(&self) -> Vec<Row> {
        self.rows.iter().map(|stored| stored.row).collect()
    }

    async fn revoke_allowances(&self, store: &ServiceStore, rows: &[usize]) -> Result<(), StoreError> {
        let rows = rows.iter().filter_map(|index| self.rows.get(*index));
        let revocations: Vec<_> = rows.map(|stored| revoke_allowance(store, stored.clone())).collect();
        stream::iter(revocations).buffer_unordered(REVOKE_CONCURRENCY).try_collect::<()>().await
    }
}

/// Revokes a row's allowance, unless it has been granted a different one since.
async fn revoke_allowance(store: &ServiceStore, mut stored: StoredRow) -> Result<(), StoreError> {
    let allowed = stored.row.allowed;
    for _ in 0..ATTEMPTS_MAX {
        let row = Row { allowed: Some(Usage::MIN), ..stored.row };
        let value = metadata_store::encode(&row)?;
        let conflict = match store.compare_and_set(&stored.key, stored.version, value).await {
            Err(StoreError::Conflict(conflict)) => conflict,
            outcome => return outcome.map(drop),
        };
        // A busy process rewrites its row constantly. The value in the conflict saves a read, during which it
        // would go stale.
        let Some(actual) = conflict.found.into_iter().next().and_then(|mismatch| mismatch.actual) else {
            return Ok(());
        };
        stored = StoredRow { row: actual.decode()?, version: actual.version, key: actual.key };
        if stored.row.allowed != allowed {
            return Ok(());
        }
    }
    Ok(())
}

/// The error for exhausted retries.
pub(crate) fn contended() -> StoreError {
    StoreError::unavailable("too many processes write to the bucket at once")
}

/// Obtains an allowance for the growing row at `row_key`, as part of the commit that updates it.
pub(crate) async fn acquire_allowance(
    store: &ServiceStore,
    bucket: Uuid,
    row_key: &str,
    update: &mut RowUpdate,
    commit: &mut Commit,
) -> Result<(), AllowanceError> {
    for _ in 0..ATTEMPTS_MAX {
        let mut snapshot = BucketUsage::read(store, bucket).await?;
        snapshot.check(bucket, &update.change)?;
        (update.version, update.row) = snapshot.take(row_key);
        update.row.used += update.change;
        let key = keys::quota(bucket);
        let Some((version, quota)) = snapshot.quota else {
            update.row.allowed = None;
            commit.compares.push(Compare { key, version: Version::ABSENT });
            return Ok(());
        };
        match next_step(&quota, &snapshot.rows(), &update.row.used, &update.change) {
            Step::Allow(allowed) => {
                update.row.allowed = Some(allowed);
                commit.compares.push(Compare { key: key.clone(), version });
                commit.writes.push(Write::Put { key, value: metadata_store::encode(&quota)? });
                return Ok(());
            }
            Step::Revoke(idle_rows) => snapshot.revoke_allowances(store, &idle_rows).await?,
        }
    }
    Err(contended().into())
}

/// Sets or removes a bucket's quota if the compare `unchanged` holds. On success, every process enforces it.
/// After a partial failure, it may be stored but not enforced everywhere until it is set again.
pub(crate) async fn set(
    store: &ServiceStore,
    bucket: Uuid,
    unchanged: Compare,
    quota: Option<Quota>,
) -> Result<(), StoreError> {
    let key = keys::quota(bucket);
    let write = match &quota {
        Some(quota) => Write::Put { key, value: metadata_store::encode(quota)? },
        None => Write::Delete { key },
    };
    let idempotency_id = Some(IdempotencyId::random());
    let commit =
        Commit { compares: vec![unchanged], writes: vec![write], idempotency_id, ..Commit::default() };
    store.commit(commit).await?;
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = BucketUsage::read(store, bucket).await?;
        let stale_rows =
            snapshot.quota().map_or_else(Vec::new, |quota| stale_allowances(&quota, &snapshot.rows()));
        if stale_rows.is_empty() {
            return Ok(());
        }
        snapshot.revoke_allowances(store, &stale_rows).await?;
    }
    Err(contended())
}

#[cfg(test)]
mod tests;
