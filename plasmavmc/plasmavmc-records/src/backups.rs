//! Backup schedules and targets. The backups' own metadata is stored at their targets.

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// An instance's backup schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    pub target: String,
    pub interval_s: u32,
    pub keep: u32,
    pub last_attempt_unix_ms: u64,
    /// The error of the last attempt, if it failed.
    pub error: String,
    /// A restore on a new host has stopped the schedule until it is set again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

/// One disk of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDisk {
    pub target: String,
    /// The object key of the backup's manifest.
    pub manifest: String,
    pub index: usize,
}

/// An S3 location for backups. The target's name is part of the record's key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRecord {
    pub endpoint: String,
    pub region: String,
    pub bucket: String,
    pub prefix: String,
    pub access_key: String,
    pub sealed_secret_key: String,
    pub ca_pem: String,
}

impl Entity for TargetRecord {
    const KIND: &'static str = "BackupTarget";
    const SCHEMA: u32 = 1;
}
