//! A project's limits, their defaults, and the checks against them. Pure.

use metadata_store::{Backend, Entity};
use serde::{Deserialize, Serialize};

use super::Footprint;
use crate::{
    Config,
    accounting::quotas::Quota,
    clock::DAY_MS,
    metadata::records::BucketRecord,
    objects::{PART_BYTES_MIN, PART_NUMBER_MAX},
    rules::locks::{Lock, Mode},
};

const DEFAULT_RECORDS: u64 = 25_000_000;
/// Records for buckets and uploads, in addition to those that an object quota implies.
const SPARE_RECORDS: u64 = 1_000;
/// Ten years.
pub(crate) const DEFAULT_RETENTION_DAYS: u64 = 3_653;
/// A hundred years, which covers every default retention that earlier releases accepted.
const LEGACY_RETENTION_DAYS: u64 = 36_525;
/// Clients compute dates with their own clocks. Signatures tolerate the same skew.
const CLOCK_SKEW_MS: u64 = 15 * 60_000;

/// The limits of a project. `None`: not set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) records: Option<u64>,
    pub(crate) record_bytes: Option<u64>,
    pub(crate) retention_days: Option<u64>,
    pub(crate) requests: Option<u64>,
}

impl Entity for Limits {
    const KIND: &'static str = "Budget";
    const SCHEMA: u32 = 1;
}

/// The defaults that depend on the deployment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Defaults {
    record_bytes: u64,
    /// Concurrent requests that all projects share.
    pub(crate) request_capacity: u32,
}

impl From<&Config> for Defaults {
    fn from(config: &Config) -> Self {
        let record_bytes = match config.metadata.backend {
            // An eighth of etcd's default quota.
            Backend::Chainfire => 256 << 20,
            // A fifth of FlareDB's default namespace limit.
            Backend::Flaredb | Backend::Embedded => 10 << 30,
        };
        Self { record_bytes, request_capacity: config.server.connections_max.max(2) }
    }
}

/// A request exceeds a budget of its project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BudgetError {
    #[error(
        "quota exceeded: the project may have {0} metadata records; delete versions, delete markers or unfinished \
         uploads, or ask an operator to run: photon project limit --storage-records"
    )]
    Records(u64),
    #[error(
        "quota exceeded: the project may have {0} bytes of metadata, including objects up to 8 KiB; delete some, \
         or ask an operator to run: photon project limit --storage-metadata"
    )]
    RecordBytes(u64),
    #[error(
        "quota exceeded: the project may lock objects for {0} days; choose a shorter retention, or ask an operator \
         to run: photon project limit --retention-days"
    )]
    Retention(u64),
    #[error(
        "the project has too many concurrent requests; send fewer, or ask an operator to run: photon project limit \
         --s3-requests"
    )]
    Requests,
}

impl Limits {
    /// Applies the limits that `update` sets. The largest number restores a default.
    pub(super) fn merge(self, update: Self) -> Self {
        let merge = |new: Option<u64>, old| new.or(old).filter(|limit| *limit < u64::MAX);
        Self {
            records: merge(update.records, self.records),
            record_bytes: merge(update.record_bytes, self.record_bytes),
            retention_days: merge(update.retention_days, self.retention_days),
            requests: merge(update.requests, self.requests),
        }
    }

    /// Fills in the metadata limits. An object quota implies a delete marker per object, and parts for all
    /// bytes.
    pub(super) fn with_defaults(mut self, defaults: Defaults, quota: Quota) -> Self {
        let parts = quota.bytes.map_or_else(|| PART_NUMBER_MAX.into(), |bytes| bytes / PART_BYTES_MIN);
        let implied = |objects: u64| objects.saturating_mul(2).saturating_add(parts + SPARE_RECORDS);
        self.records.get_or_insert_with(|| quota.objects.map_or(DEFAULT_RECORDS, implied));
        self.record_bytes.get_or_insert(defaults.record_bytes);
        self
    }

    pub(super) fn check_growth(&self, used: Footprint, growth: Footprint) -> Result<(), BudgetError> {
        let exceeded = |limit: Option<u64>, used: i64, growth: i64| {
            limit.filter(|limit| growth > 0 && i128::from(used + growth) > i128::from(*limit))
        };
        if let Some(limit) = exceeded(self.records, used.records, growth.records) {
            return Err(BudgetError::Records(limit));
        }
        match exceeded(self.record_bytes, used.bytes, growth.bytes) {
            Some(limit) => Err(BudgetError::RecordBytes(limit)),
            None => Ok(()),
        }
    }

    pub(crate) fn check_retention(
        &self,
        bucket: &BucketRecord,
        lock: &Lock,
        now_unix_ms: u64,
    ) -> Result<(), BudgetError> {
        let days = match self.retention_days {
            Some(days) => days,
            // An operator can bypass governance retention.
            None if lock.mode() == Mode::Governance => return Ok(()),
            None if bucket.has_retention_limit => DEFAULT_RETENTION_DAYS,
            None => LEGACY_RETENTION_DAYS,
        };
        let retention_ms = lock.until_unix_ms.saturating_sub(now_unix_ms);
        let skew_ms = if days == 0 { 0 } else { CLOCK_SKEW_MS };
        if retention_ms.saturating_sub(skew_ms) > days.saturating_mul(DAY_MS) {
            return Err(BudgetError::Retention(days));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_quota_implies_a_record_limit() {
        let defaults = Defaults::from(&Config::default());
        let quota = Quota { objects: Some(10), bytes: Some(50 << 20) };
        assert_eq!(Limits::default().with_defaults(defaults, quota).records, Some(1_030));

        let explicit = Limits { records: Some(5), ..Limits::default() };
        assert_eq!(explicit.with_defaults(defaults, quota).records, Some(5));
        assert_eq!(explicit.merge(Limits { records: Some(u64::MAX), ..explicit }), Limits::default());
    }

    #[test]
    fn existing_locked_bucket_keeps_long_retentions() {
        let lock = Lock { mode: Mode::Compliance.into(), until_unix_ms: 36_500 * DAY_MS, is_held: false };
        let mut bucket = BucketRecord::default();
        assert_eq!(Limits::default().check_retention(&bucket, &lock, 0), Ok(()));

        bucket.has_retention_limit = true;
        assert_eq!(Limits::default().check_retention(&bucket, &lock, 0), Err(BudgetError::Retention(3_653)));
    }
}
