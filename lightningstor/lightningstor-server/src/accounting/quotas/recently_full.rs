//! Tracks buckets that recently rejected a write for exceeding a quota.
//!
//! Only these buckets are checked before an upload's body is sent. Checking all would add a read to every
//! upload, and the commit enforces the quota anyway.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use uuid::Uuid;

/// How long a bucket is checked early after a rejection.
const ENTRY_TTL: Duration = Duration::from_secs(60);
const BUCKETS_MAX: usize = 1_000;

/// The time of each bucket's last rejection. Clones share the entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentlyFull(Arc<Mutex<HashMap<Uuid, Instant>>>);

impl RecentlyFull {
    pub(crate) fn record_rejection(&self, bucket: Uuid) {
        let mut entries = self.0.lock();
        entries.retain(|_, rejected_at| rejected_at.elapsed() < ENTRY_TTL);
        if entries.len() < BUCKETS_MAX {
            entries.insert(bucket, Instant::now());
        }
    }

    pub(crate) fn contains(&self, bucket: Uuid) -> bool {
        self.0.lock().get(&bucket).is_some_and(|rejected_at| rejected_at.elapsed() < ENTRY_TTL)
    }
}
