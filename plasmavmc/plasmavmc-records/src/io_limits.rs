//! Limits on an instance's disk I/O. Pure.
//!
//! An instance has its own limits, and an operator can cap all instances of a project. The lower value applies.

use serde::{Deserialize, Serialize};

/// The highest value of either limit.
pub const IO_LIMIT_MAX: u32 = 10_000_000;

/// Limits on the sum of reads and writes to all disks of an instance. 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IoLimits {
    pub iops: u32,
    pub mib_per_s: u32,
}

impl IoLimits {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    pub fn capped_by(self, caps: Self) -> Self {
        Self { iops: stricter(self.iops, caps.iops), mib_per_s: stricter(self.mib_per_s, caps.mib_per_s) }
    }
}

fn stricter(first: u32, second: u32) -> u32 {
    if first == 0 || second == 0 { first.max(second) } else { first.min(second) }
}
