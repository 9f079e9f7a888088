//! Quota usage and limits for a project's buckets and access keys.
//!
//! One record per project holds the counts. Every commit that creates or deletes a resource does a
//! compare-and-swap on it, so limits are exact across processes without scanning.
//!
//! Projects are deleted in another namespace, which these commits cannot compare. A project is therefore
//! closed first, through the same record: closing requires it to be empty, and blocks new resources. Project
//! IDs are never reused, so the record is kept.

use std::{fmt, sync::Arc};

use metadata_store::{Compare, Entity, MetadataStore as _, Record, StoreError, Version, Write};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    commits::{Change, CommitError, Commits},
    metadata::{
        ServiceStore, encode_replacement, keys,
        records::{AccessKeyRecord, BucketRecord},
    },
    quotas::ATTEMPTS_MAX,
};

/// The default limit on a project's buckets, and on its access keys.
const DEFAULT_LIMIT: u64 = 1_000;
/// Viewers may use a tenth of a project's access keys, which leaves the rest for editors.
const VIEWER_SHARE_DIVISOR: u64 = 10;

/// A counted resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bucket,
    AccessKey,
    /// A read-only access key created by a viewer.
    ViewersKey,
}

/// A project's count and limit for one resource type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KindUsage {
    pub(crate) count: u64,
    /// `None`: [`DEFAULT_LIMIT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// A project's resource counts and limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProjectUsage {
    pub(crate) buckets: KindUsage,
    pub(crate) access_keys: KindUsage,
    /// The number of access keys created by viewers, or `None` if not counted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    viewers_keys: Option<u64>,
    /// The project is being deleted, or is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_closed: bool,
}

impl Entity for ProjectUsage {
    const KIND: &'static str = "Project";
    const SCHEMA: u32 = 1;
}

/// An error while creating a project resource or closing a project.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QuotaError {
    #[error(
        "quota exceeded: the project may have {}, and has {count}; delete some, or ask an operator to raise it: photon project limit",
        kind.format_count(*limit)
    )]
    TooMany { kind: Kind, limit: u64, count: u64 },
    #[error(
        "viewers may have {limit} of the project's access keys, and have {count}; delete some, or ask an editor to: photon storage key \
         list"
    )]
    TooManyForViewers { limit: u64, count: u64 },
    #[error("the project is being deleted, and accepts no new resources")]
    Closed,
    #[error("{0} must be deleted first; to see them: photon storage usage, photon storage key list")]
    InUse(ProjectUsage),
}

impl Kind {
    /// Formats a count such as "2 buckets".
    fn format_count(self, count: u64) -> String {
        let name = match self {
            Self::Bucket => "bucket",
            Self::AccessKey | Self::ViewersKey => "access key",
        };
        format!("{count} {name}{}", if count == 1 { "" } else { "s" })
    }
}

impl KindUsage {
    /// The effective limit.
    pub(crate) fn limit(&self) -> u64 {
        self.limit.unwrap_or(DEFAULT_LIMIT)
    }
}

impl ProjectUsage {
    fn usage_mut(&mut self, kind: Kind) -> &mut KindUsage {
        match kind {
            Kind::Bucket => &mut self.buckets,
            Kind::AccessKey | Kind::ViewersKey => &mut self.access_keys,
        }
    }

    fn increment(&mut self, kind: Kind) -> Result<(), QuotaError> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let usage = self.usage_mut(kind);
        let limit = usage.limit();
        let count = usage.count;
        if count >= limit {
            return Err(QuotaError::TooMany { kind, limit, count });
        }
        if kind == Kind::ViewersKey {
            let count = self.viewers_keys.unwrap_or_default();
            let limit = self.access_keys.limit().div_ceil(VIEWER_SHARE_DIVISOR);
            if count >= limit {
                return Err(QuotaError::TooManyForViewers { limit, count });
            }
            self.viewers_keys = Some(count + 1);
        }
        self.usage_mut(kind).count += 1;
        Ok(())
    }

    fn decrement(&mut self, kind: Kind) {
        let usage = self.usage_mut(kind);
        usage.count = usage.count.saturating_sub(1);
        if kind == Kind::ViewersKey {
            self.viewers_keys = self.viewers_keys.map(|count| count.saturating_sub(1));
        }
    }

    /// Closes the project if it is empty.
    pub(crate) fn close(&mut self) -> Result<(), QuotaError> {
        if self.buckets.count + self.access_keys.count > 0 {
            return Err(QuotaError::InUse(*self));
        }
        self.is_closed = true;
        Ok(())
    }
}

impl fmt::Display for ProjectUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let buckets = Kind::Bucket.format_count(self.buckets.count);
        write!(f, "{buckets} and {}", Kind::AccessKey.format_count(self.access_keys.count))
    }
}

/// Commits resource changes together with the project's counts.
#[derive(Debug, Clone)]
pub(crate) struct QuotaUsage {
    store: ServiceStore,
    commits: Commits,
    retry_lock: Arc<Mutex<()>>,
}

impl QuotaUsage {
    pub(crate) fn new(store: ServiceStore, commits: Commits) -> Self {
        Self { store, commits, retry_lock: Arc::default() }
    }

    /// Reads a project's counts and limits.
    pub(crate) async fn project_usage(&self, project: &str) -> Result<ProjectUsage, StoreError> {
        Ok(self.read(project).await?.1)
    }

    /// Commits a change that creates a resource, if the project's limit allows it.
    pub(crate) async fn commit_create(
        &self,
        project: &str,
        kind: Kind,
        change: &Change,
    ) -> Result<Version, CommitError> {
        self.commit(project, change, |usage| usage.increment(kind)).await
    }

    /// Commits a change that deletes a resource.
    pub(crate) async fn commit_delete(
        &self,
        project: &str,
        kind: Kind,
        change: &Change,
    ) -> Result<Version, CommitError> {
        self.release(project, &[kind], change).await
    }

    /// Commits a change that removes several resources from a project.
    pub(crate) async fn release(
        &self,
        project: &str,
        kinds: &[Kind],
        change: &Change,
    ) -> Result<Version, CommitError> {
        let decrement = |usage: &mut ProjectUsage| {
            kinds.iter().for_each(|kind| usage.decrement(*kind));
            Ok(())
        };
        self.commit(project, change, decrement).await
    }

    /// Updates a project's limits. `None` leaves a limit unchanged.
    pub(crate) async fn set_limits(
        &self,
        project: &str,
        buckets: Option<u64>,
        access_keys: Option<u64>,
    ) -> Result<Version, CommitError> {
        let limit = |usage: &mut ProjectUsage| {
            usage.buckets.limit = buckets.or(usage.buckets.limit);
            usage.access_keys.limit = access_keys.or(usage.access_keys.limit);
            Ok(())
        };
        self.commit(project, &Change::default(), limit).await
    }

    /// Permanently closes an empty project to new resources.
    pub(crate) async fn close(&self, project: &str) -> Result<Version, CommitError> {
        self.commit(project, &Change::default(), ProjectUsage::close).await
    }

    /// Commits a change atomically with an `update` of the project's record.
    async fn commit(
        &self,
        project: &str,
        change: &Change,
        update: impl Fn(&mut ProjectUsage) -> Result<(), QuotaError> + Send + Sync,
    ) -> Result<Version, CommitError> {
        let key = keys::project(project);
        for attempt in 0..ATTEMPTS_MAX {
            // Serialize retries. Otherwise each winner's write would make all the others conflict again.
            let _guard = if attempt == 0 { None } else { Some(self.retry_lock.lock().await) };
            let (version, mut usage) = self.read(project).await?;
            update(&mut usage)?;
            let mut change = change.clone();
            change.compares.push(Compare { key: key.clone(), version });
            let value = encode_replacement(&self.store, &key, &usage).await?;
            change.writes.push(Write::Put { key: key.clone(), value });
            match self.commits.commit(change).await {
                Err(CommitError::Conflict(mut conflict)) => {
                    conflict.found.retain(|mismatch| mismatch.key != key);
                    if !conflict.found.is_empty() {
                        return Err(CommitError::Conflict(conflict));
                    }
                }
                outcome => return outcome,
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the project's quota usage").into())
    }

    /// The record of a project, with its version.
    async fn read(&self, project: &str) -> Result<(Version, ProjectUsage), StoreError> {
        if let Some(record) = self.store.get(&keys::project(project), Version::ABSENT).await? {
            let mut usage: ProjectUsage = record.decode()?;
            if usage.viewers_keys.is_none() {
                usage.viewers_keys = Some(self.count_viewers(project).await?);
            }
            return Ok((record.version, usage));
        }
        // The project's resources may predate its record, so count them once.
        let mut usage = ProjectUsage::default();
        let is_in_project = |record: &Record| Ok(record.decode::<BucketRecord>()?.project == project);
        usage.buckets.count = self.count(keys::BUCKETS, is_in_project).await?;
        let is_in_project = |record: &Record| Ok(record.decode::<AccessKeyRecord>()?.project == project);
        usage.access_keys.count = self.count(keys::ACCESS_KEYS, is_in_project).await?;
        usage.viewers_keys = Some(self.count_viewers(project).await?);
        Ok((Version::ABSENT, usage))
    }

    async fn count_viewers(&self, project: &str) -> Result<u64, StoreError> {
        let is_counted = |record: &Record| {
            let key: AccessKeyRecord = record.decode()?;
            Ok(key.project == project && key.is_viewers)
        };
        self.count(keys::ACCESS_KEYS, is_counted).await
    }

    async fn count(
        &self,
        prefix: &str,
        is_in_project: impl Fn(&Record) -> Result<bool, StoreError> + Send + Sync,
    ) -> Result<u64, StoreError> {
        let mut count = 0;
        let mut token = None;
        loop {
            let page = self.store.scan(prefix, 0, token.as_ref()).await?;
            for record in &page.records {
                count += u64::from(is_in_project(record)?);
            }
            token = page.next;
            if token.is_none() {
                return Ok(count);
            }
        }
    }
}

#[cfg(test)]
mod tests;
