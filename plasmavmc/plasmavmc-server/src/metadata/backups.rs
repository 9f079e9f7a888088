//! Backup schedules and targets. The backups' own metadata is stored at their targets.

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// An instance's backup schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupSchedule {
    pub(crate) target: String,
    pub(crate) interval_s: u32,
    pub(crate) keep: u32,
    pub(crate) last_attempt_unix_ms: u64,
    /// The error of the last attempt, if it failed.
    pub(crate) error: String,
}

/// One disk of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupDisk {
    pub(crate) target: String,
    /// The object key of the backup's manifest.
    pub(crate) manifest: String,
    pub(crate) index: usize,
}

/// An S3 location for backups. The target's name is part of the record's key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TargetRecord {
    pub(crate) endpoint: String,
    pub(crate) region: String,
    pub(crate) bucket: String,
    pub(crate) prefix: String,
    pub(crate) access_key: String,
    pub(crate) sealed_secret_key: String,
    pub(crate) ca_pem: String,
}

impl Entity for TargetRecord {
    const KIND: &'static str = "BackupTarget";
    const SCHEMA: u32 = 1;
}
