//! Limits on an instance's disk I/O. Pure.
//!
//! An instance has its own limits, and an operator can cap all instances of a project. The lower value applies.

use serde::{Deserialize, Serialize};

use crate::quota::{Quota, QuotaUsage};

/// The highest value of either limit.
pub(crate) const IO_LIMIT_MAX: u32 = 10_000_000;

/// Limits on the sum of reads and writes to all disks of an instance. 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IoLimits {
    pub(crate) iops: u32,
    pub(crate) mib_per_s: u32,
}

impl IoLimits {
    /// Returns the caps on each instance of a project.
    pub(crate) fn project_caps(usage: &QuotaUsage) -> Self {
        // The only stored value that does not fit is `u64::MAX`, which means unlimited.
        let cap = |quota| u32::try_from(usage.usage_and_limit(quota).1).unwrap_or(0);
        Self { iops: cap(Quota::InstanceDiskIops), mib_per_s: cap(Quota::InstanceDiskMibps) }
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn capped_by(self, caps: Self) -> Self {
        Self { iops: stricter(self.iops, caps.iops), mib_per_s: stricter(self.mib_per_s, caps.mib_per_s) }
    }
}

fn stricter(first: u32, second: u32) -> u32 {
    if first == 0 || second == 0 { first.max(second) } else { first.min(second) }
}
