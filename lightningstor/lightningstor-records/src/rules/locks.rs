//! Retention periods and legal holds ("Object Lock" in the S3 user guide). Pure.

use prost::Message;
use serde::{Deserialize, Serialize};

use super::DAY_MS;

/// 100 years, as in AWS.
pub const DAYS_MAX: u32 = 36_500;
pub const YEARS_MAX: u32 = 100;

/// The retention mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, prost::Enumeration)]
#[serde(rename_all = "lowercase")]
#[repr(i32)]
pub enum Mode {
    /// An authorized caller can explicitly bypass the retention.
    Governance = 0,
    /// No caller can bypass the retention.
    Compliance = 1,
}

/// The retention and legal hold of a version.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Lock {
    #[prost(enumeration = "Mode", tag = "1")]
    pub mode: i32,
    /// The end of the retention, or 0 for none.
    #[prost(uint64, tag = "2")]
    pub until_unix_ms: u64,
    /// A legal hold protects the version until it is removed, regardless of retention.
    #[prost(bool, tag = "3")]
    pub is_held: bool,
}

/// The Object Lock configuration of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLock {
    /// The default for new versions whose request specifies no retention.
    pub retention: Option<Retention>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub mode: Mode,
    pub period: Period,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Period {
    Days(u32),
    Years(u32),
}

impl Lock {
    pub fn is_retained(&self, now_unix_ms: u64) -> bool {
        self.until_unix_ms > now_unix_ms
    }

    /// Whether the lock prevents deletion. `bypasses` is true if an authorized caller bypasses governance
    /// mode.
    pub fn forbids_deletion(&self, now_unix_ms: u64, bypasses: bool) -> bool {
        self.is_held || self.is_retained(now_unix_ms) && !(bypasses && self.mode() == Mode::Governance)
    }

    /// The weakest lock that forbids everything that either lock forbids.
    pub fn strengthened(self, other: Self, now_unix_ms: u64) -> Self {
        let active = [self, other].into_iter().filter(|lock| lock.is_retained(now_unix_ms));
        Self {
            mode: active.map(|lock| lock.mode).max().unwrap_or(self.mode),
            until_unix_ms: self.until_unix_ms.max(other.until_unix_ms),
            is_held: self.is_held || other.is_held,
        }
    }

    /// Whether the retention may change to `requested`. Extending it is always allowed; other changes require
    /// that it has expired or is bypassed.
    pub fn allows_change_to(&self, requested: &Self, now_unix_ms: u64, bypasses: bool) -> bool {
        let is_longer = requested.mode == self.mode && requested.until_unix_ms >= self.until_unix_ms;
        !self.is_retained(now_unix_ms) || is_longer || bypasses && self.mode() == Mode::Governance
    }
}

impl BucketLock {
    /// The lock of a new version: the requested one, with the bucket's default retention if it has none.
    pub fn lock_for_new_version(&self, requested: Option<Lock>, now_unix_ms: u64) -> Option<Lock> {
        let retention = self.retention.filter(|_| requested.is_none_or(|lock| lock.until_unix_ms == 0));
        let Some(Retention { mode, period }) = retention else { return requested };
        let days = match period {
            Period::Days(days) => days,
            Period::Years(years) => years * 365,
        };
        let until_unix_ms = now_unix_ms + u64::from(days) * DAY_MS;
        Some(Lock { mode: mode.into(), until_unix_ms, is_held: requested.is_some_and(|lock| lock.is_held) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000;

    fn lock(mode: Mode, until_unix_ms: u64) -> Lock {
        Lock { mode: mode.into(), until_unix_ms, is_held: false }
    }

    #[test]
    fn deletion_requires_expiry_or_governance_bypass() {
        let governance = lock(Mode::Governance, 2_000);
        let compliance = lock(Mode::Compliance, 2_000);
        assert!(governance.forbids_deletion(NOW, false) && !governance.forbids_deletion(NOW, true));
        assert!(compliance.forbids_deletion(NOW, true) && !compliance.forbids_deletion(2_000, false));
        let legal_hold = Lock { is_held: true, ..Lock::default() };
        assert!(legal_hold.forbids_deletion(u64::MAX, true));
    }

    #[test]
    fn shortening_retention_requires_governance_bypass() {
        let governance = lock(Mode::Governance, 2_000);
        let compliance = lock(Mode::Compliance, 2_000);
        assert!(compliance.allows_change_to(&lock(Mode::Compliance, 2_001), NOW, false));
        for weaker in [lock(Mode::Compliance, 1_999), lock(Mode::Governance, 3_000), Lock::default()] {
            assert!(!compliance.allows_change_to(&weaker, NOW, true), "{weaker:?}");
            assert!(compliance.allows_change_to(&weaker, 2_000, false), "{weaker:?}");
        }
        assert!(!governance.allows_change_to(&lock(Mode::Compliance, 3_000), NOW, false));
        assert!(governance.allows_change_to(&lock(Mode::Governance, 1_500), NOW, true));
    }

    #[test]
    fn recovered_lock_never_weakens() {
        let held = Lock { is_held: true, ..lock(Mode::Governance, 3_000) };
        let compliance = lock(Mode::Compliance, 2_000);
        let both = Lock { is_held: true, ..lock(Mode::Compliance, 3_000) };
        assert_eq!(held.strengthened(compliance, NOW), both);
        assert_eq!(compliance.strengthened(held, NOW), both);
        assert_eq!(compliance.strengthened(held, 2_000), held);
    }

    #[test]
    fn default_retention_applies_unless_overridden() {
        let retention = Retention { mode: Mode::Compliance, period: Period::Days(1) };
        let bucket = BucketLock { retention: Some(retention) };
        assert_eq!(bucket.lock_for_new_version(None, NOW), Some(lock(Mode::Compliance, NOW + DAY_MS)));
        let requested = Some(lock(Mode::Governance, 5_000));
        assert_eq!(bucket.lock_for_new_version(requested, NOW), requested);
        let legal_hold = Lock { is_held: true, ..Lock::default() };
        let expected = Lock { is_held: true, ..lock(Mode::Compliance, NOW + DAY_MS) };
        assert_eq!(bucket.lock_for_new_version(Some(legal_hold), NOW), Some(expected));
        assert_eq!(BucketLock::default().lock_for_new_version(None, NOW), None);
    }
}
