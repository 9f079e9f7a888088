//! Project quotas, summed over all buckets.
//!
//! Each process adds up the project's buckets every two seconds while it is written to, and counts its own changes in between. So writes
//! that are under way, and those of other processes within that time, can exceed the quota.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::future::try_join_all;
use metadata_store::{MetadataStore as _, StoreError, Version};
use tokio::time::Instant;

use super::{Books, Full, Quota};
use crate::{
    commits::Refused,
    metadata::{ServiceStore, keys, records::BucketRecord, replacing},
    usage::Usage,
};

const FRESH: Duration = Duration::from_secs(2);
/// Buckets that are read at once.
const BUCKETS_MAX: usize = 64;

/// The quotas of all projects. Clones share what was read.
#[derive(Debug, Clone)]
pub(crate) struct ProjectQuotas {
    store: ServiceStore,
    cached: Arc<Mutex<HashMap<String, Arc<tokio::sync::Mutex<Cached>>>>>,
}

#[derive(Debug, Default)]
struct Cached {
    read: Option<Instant>,
    quota: Quota,
    used: Usage,
}

impl ProjectQuotas {
    pub(crate) fn new(store: ServiceStore) -> Self {
        Self { store, cached: Arc::default() }
    }

    /// Refuses a change of a bucket for which its project has no room.
    pub(crate) async fn check(&self, bucket: &BucketRecord, change: Usage) -> Result<(), Refused> {
        if change.fits(&Usage::default()) {
            return Ok(());
        }
        let mut cached = self.cached(&bucket.project).lock_owned().await;
        if cached.read.is_none_or(|read| read.elapsed() > FRESH) {
            let (_, quota) = self.quota(&bucket.project).await?;
            let used =
                if quota == Quota::default() { Usage::default() } else { self.used(&bucket.project).await? };
            *cached = Cached { read: Some(Instant::now()), quota, used };
        }
        let Cached { quota, used, .. } = *cached;
        match change.fits(&quota.left(&used)) {
            true => Ok(()),
            false => Err(Refused::Full(Full { bucket: bucket.id, whose: "its project's", quota, used })),
        }
    }

    /// Counts a change that was committed.
    pub(crate) async fn count(&self, project: &str, change: Usage) {
        self.cached(project).lock().await.used += change;
    }

    /// Changes the limits that are given. The largest number removes one.
    pub(crate) async fn set(&self, project: &str, given: Quota) -> Result<(), StoreError> {
        let (key, (version, old)) = (keys::project_quota(project), self.quota(project).await?);
        let merged = |given: Option<u64>, old| given.or(old).filter(|limit| *limit < u64::MAX);
        let quota =
            Quota { bytes: merged(given.bytes, old.bytes), objects: merged(given.objects, old.objects) };
        if quota != old {
            self.store.compare_and_set(&key, version, replacing(&self.store, &key, &quota).await?).await?;
            self.cached(project).lock().await.read = None;
        }
        Ok(())
    }

    pub(crate) async fn quota(&self, project: &str) -> Result<(Version, Quota), StoreError> {
        match self.store.get(&keys::project_quota(project), Version::ABSENT).await? {
            Some(found) => Ok((found.version, found.decode()?)),
            None => Ok((Version::ABSENT, Quota::default())),
        }
    }

    /// What all buckets of a project hold.
    pub(crate) async fn used(&self, project: &str) -> Result<Usage, StoreError> {
        let (mut used, mut token) = (Usage::default(), None);
        loop {
            let (page, mut reads) =
                (self.store.scan(keys::BUCKETS, BUCKETS_MAX, token.as_ref()).await?, Vec::new());
            for record in &page.records {
                let bucket: BucketRecord = record.decode()?;
                if bucket.project == project {
                    reads.push(Books::read(&self.store, bucket.id));
                }
            }
            try_join_all(reads).await?.iter().for_each(|books| used += books.used());
            token = page.next;
            if token.is_none() {
                return Ok(used);
            }
        }
    }

    fn cached(&self, project: &str) -> Arc<tokio::sync::Mutex<Cached>> {
        let mut all = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(project.to_owned()).or_default())
    }
}
