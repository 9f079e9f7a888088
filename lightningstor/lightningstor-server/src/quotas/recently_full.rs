//! Buckets that have refused something lately because they were full.
//!
//! Before the data of an object is sent, only these are asked whether there is room for it. For all others that would be one more
//! question with each upload, and their commits find out anyway.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use uuid::Uuid;

/// How long a bucket is asked after it has refused something.
const LATELY: Duration = Duration::from_secs(60);
const BUCKETS_MAX: usize = 1_000;

/// Clones share what they know.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentlyFull(Arc<Mutex<HashMap<Uuid, Instant>>>);

impl RecentlyFull {
    fn known(&self) -> MutexGuard<'_, HashMap<Uuid, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bucket has just refused something.
    pub(crate) fn note(&self, bucket: Uuid) {
        let mut known = self.known();
        known.retain(|_, at| at.elapsed() < LATELY);
        if known.len() < BUCKETS_MAX {
            known.insert(bucket, Instant::now());
        }
    }

    pub(crate) fn has(&self, bucket: Uuid) -> bool {
        self.known().get(&bucket).is_some_and(|at| at.elapsed() < LATELY)
    }
}
