//! The fields that describe replicas, and an instance's switch to them.

use serde::{Deserialize, Serialize};

/// How a replica's copy of a snapshot relates to the primary's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SnapshotCopy {
    Identical,
    /// Both have all flushed writes, but may differ in others. After a restore, the disk must be copied again.
    CrashConsistent,
}

/// How far a restore has changed the replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RestoreProgress {
    /// No replica that is in sync has been changed.
    #[default]
    Requested,
    /// Some replicas may be reverted and others not.
    Reverting,
    /// The instance failed over during `Reverting`, so its new node must repeat the restore.
    Interrupted,
    Done,
}

impl RestoreProgress {
    pub fn is_requested(&self) -> bool {
        *self == Self::Requested
    }
}

/// An instance's switch to its replicas, after a drive of its node has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandoverRecord {
    /// The drive's fault, including its node.
    pub reason: String,
    pub unix_ms: u64,
}

impl HandoverRecord {
    pub fn new(reason: String, unix_ms: u64) -> Self {
        Self { reason, unix_ms }
    }
}
