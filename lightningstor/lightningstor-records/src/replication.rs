//! The record of a bucket's replication to another S3 service.

use lightningstor_proto::PAUSED_REPLICATION_PREFIX;
use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A bucket's replication state. It is active while the bucket's record references it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationRecord {
    pub id: Uuid,
    pub bucket: String,
    pub target: Target,
    /// The last key that the initial copy has queued, or `None` once all are queued.
    pub scan_after: Option<String>,
    /// No change older than this is pending. A queue entry has only the time of its key's latest change.
    pub behind_since_unix_ms: Option<u64>,
    /// Why the target is unavailable.
    pub error: Option<String>,
}

impl Entity for ReplicationRecord {
    const KIND: &'static str = "Replication";
    const SCHEMA: u32 = 1;
}

/// The bucket in the other service, and the key for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub endpoint: String,
    pub region: String,
    pub bucket: String,
    pub prefix: String,
    pub access_key: String,
    pub sealed_secret_key: String,
    pub ca_pem: String,
    pub keeps_deleted: bool,
}

impl Target {
    pub fn is_paused(&self) -> bool {
        self.sealed_secret_key.starts_with(PAUSED_REPLICATION_PREFIX)
    }

    pub fn with_pause(self, is_paused: bool) -> Self {
        let prefix = if is_paused { PAUSED_REPLICATION_PREFIX } else { "" };
        let secret = self.sealed_secret_key.trim_start_matches(PAUSED_REPLICATION_PREFIX);
        Self { sealed_secret_key: format!("{prefix}{secret}"), ..self }
    }

    pub fn destination(&self) -> [&str; 3] {
        [&self.endpoint, &self.bucket, &self.prefix]
    }
}
