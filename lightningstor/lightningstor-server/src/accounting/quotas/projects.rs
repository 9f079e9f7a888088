//! Project quotas, summed over all buckets.
//!
//! While a project receives writes, each process sums its buckets every two seconds, and adds its own changes
//! in between. In-flight writes, and other processes' writes in that interval, can therefore exceed the
//! quota.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::try_join_all;
use metadata_store::{MetadataStore as _, StoreError, Version};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{BucketUsage, Quota, QuotaExceeded};
use crate::{
    accounting::usage::Usage,
    commits::CommitError,
    metadata::{ServiceStore, encode_replacement, keys, records::BucketRecord},
};

const CACHE_TTL: Duration = Duration::from_secs(2);
/// The number of buckets read concurrently.
const BUCKETS_MAX: usize = 64;

/// The quotas of all projects. Clones share the cache.
#[derive(Debug, Clone)]
pub(crate) struct ProjectQuotas {
    store: ServiceStore,
    cached: Arc<Mutex<HashMap<String, Arc<tokio::sync::Mutex<Cached>>>>>,
}

#[derive(Debug, Default)]
struct Cached {
    loaded_at: Option<Instant>,
    quota: Quota,
    used: Usage,
}

impl ProjectQuotas {
    pub(crate) fn new(store: ServiceStore) -> Self {
        Self { store, cached: Arc::default() }
    }

    /// Rejects a change that would exceed the quota of the bucket's project.
    pub(crate) async fn check(&self, bucket: &BucketRecord, change: Usage) -> Result<(), CommitError> {
        if change.fits(&Usage::default()) {
            return Ok(());
        }
        let mut cached = self.cached(&bucket.project).lock_owned().await;
        if cached.loaded_at.is_none_or(|loaded_at| loaded_at.elapsed() > CACHE_TTL) {
            let (_, quota) = self.quota(&bucket.project).await?;
            let used =
                if quota == Quota::default() { Usage::default() } else { self.used(&bucket.project).await? };
            *cached = Cached { loaded_at: Some(Instant::now()), quota, used };
        }
        let Cached { quota, used, .. } = *cached;
        match change.fits(&quota.remaining(&used)) {
            true => Ok(()),
            false => Err(CommitError::Full(QuotaExceeded {
                bucket: bucket.id,
                scope: "its project's",
                quota,
                used,
            })),
        }
    }

    /// Adds a committed change to the cached usage.
    pub(crate) async fn count(&self, project: &str, change: Usage) {
        self.cached(project).lock().await.used += change;
    }

    /// Updates the given limits. `u64::MAX` removes a limit.
    pub(crate) async fn set(&self, project: &str, update: Quota) -> Result<(), StoreError> {
        let key = keys::project_quota(project);
        let (version, old) = self.quota(project).await?;
        let merge = |update: Option<u64>, old| update.or(old).filter(|limit| *limit < u64::MAX);
        let quota =
            Quota { bytes: merge(update.bytes, old.bytes), objects: merge(update.objects, old.objects) };
        if quota != old {
            let value = encode_replacement(&self.store, &key, &quota).await?;
            self.store.compare_and_set(&key, version, value).await?;
            self.cached(project).lock().await.loaded_at = None;
        }
        Ok(())
    }

    /// Deletes the quota of a closed project.
    pub(crate) async fn delete(&self, project: &str) -> Result<(), StoreError> {
        let (version, _) = self.quota(project).await?;
        if version != Version::ABSENT {
            self.store.compare_and_delete(&keys::project_quota(project), version).await?;
        }
        Ok(())
    }

    pub(crate) async fn quota(&self, project: &str) -> Result<(Version, Quota), StoreError> {
        match self.store.get(&keys::project_quota(project), Version::ABSENT).await? {
            Some(record) => Ok((record.version, record.decode()?)),
            None => Ok((Version::ABSENT, Quota::default())),
        }
    }

    /// Sums the usage of a project's buckets.
    pub(crate) async fn used(&self, project: &str) -> Result<Usage, StoreError> {
        let mut used = Usage::default();
        let mut token = None;
        loop {
            let page = self.store.scan(keys::BUCKETS, BUCKETS_MAX, token.as_ref()).await?;
            let mut reads = Vec::new();
            for record in &page.records {
                let bucket: BucketRecord = record.decode()?;
                if bucket.project == project {
                    reads.push(BucketUsage::read(&self.store, bucket.id));
                }
            }
            try_join_all(reads).await?.iter().for_each(|snapshot| used += snapshot.used());
            token = page.next;
            if token.is_none() {
                return Ok(used);
            }
        }
    }

    fn cached(&self, project: &str) -> Arc<tokio::sync::Mutex<Cached>> {
        let mut projects = self.cached.lock();
        Arc::clone(projects.entry(project.to_owned()).or_default())
    }
}
