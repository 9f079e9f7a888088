//! The settings that govern an instance's start, shutdown and deletion.

use serde::{Deserialize, Serialize};

/// The time that a guest gets to shut down, unless its instance has another.
pub const DEFAULT_SHUTDOWN_TIMEOUT_S: u32 = 60;

/// An instance's settings. The field names are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Lifecycle {
    pub shutdown_timeout_s: u32,
    /// 0: after all instances that have an order.
    pub start_order: u32,
    pub start_delay_s: u32,
    pub deletion_protection: bool,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self {
            shutdown_timeout_s: DEFAULT_SHUTDOWN_TIMEOUT_S,
            start_order: 0,
            start_delay_s: 0,
            deletion_protection: false,
        }
    }
}

impl Lifecycle {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Instances start by ascending rank after a reboot, and shut down by descending rank before it.
    pub fn rank(&self) -> u32 {
        if self.start_order == 0 { u32::MAX } else { self.start_order }
    }
}
