//! Commits the creation and deletion of buckets and access keys together with their project's counts.
//!
//! One record per project holds the counts. Every commit that creates or deletes a resource does a
//! compare-and-swap on it, so limits are exact across processes without scanning.
//!
//! Projects are deleted in another namespace, which these commits cannot compare. A project is therefore
//! closed first, through the same record: closing requires it to be empty, and blocks new resources. Project
//! IDs are never reused, so the record is kept.

use std::sync::Arc;

use metadata_store::{Compare, MetadataStore as _, Record, StoreError, Version, Write};
use tokio::sync::Mutex;

use crate::{
    accounting::{
        quotas::ATTEMPTS_MAX,
        resource_counts::{Kind, ProjectUsage, QuotaError},
    },
    commits::{Change, CommitError, Commits},
    metadata::{
        ServiceStore, encode_replacement, keys,
        records::{AccessKeyRecord, BucketRecord},
    },
};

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
    pub(crate) async fn commit(
        &self,
        project: &str,
        change: &Change,
        update: impl Fn(&mut ProjectUsage) -> Result<(), QuotaError> + Send + Sync,
    ) -> Result<Version, CommitError> {
        for attempt in 0..ATTEMPTS_MAX {
            // Serialize retries. Otherwise each winner's write would make all the others conflict again.
            let _guard = if attempt == 0 { None } else { Some(self.retry_lock.lock().await) };
            let (version, mut usage) = self.read(project).await?;
            update(&mut usage)?;
            if let Some(version) = self.try_commit(project, change, version, &usage).await? {
                return Ok(version);
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the project's quota usage").into())
    }

    /// Commits a change with the project's new record. Returns `None` if that is no longer at `version`.
    pub(crate) async fn try_commit(
        &self,
        project: &str,
        change: &Change,
        version: Version,
        usage: &ProjectUsage,
    ) -> Result<Option<Version>, CommitError> {
        let key = keys::project(project);
        let mut change = change.clone();
        change.compares.push(Compare { key: key.clone(), version });
        let value = encode_replacement(&self.store, &key, usage).await?;
        change.writes.push(Write::Put { key: key.clone(), value });
        match self.commits.commit(change).await {
            Err(CommitError::Conflict(mut conflict)) => {
                conflict.found.retain(|mismatch| mismatch.key != key);
                if conflict.found.is_empty() { Ok(None) } else { Err(CommitError::Conflict(conflict)) }
            }
            outcome => outcome.map(Some),
        }
    }

    /// The record of a project, with its version.
    pub(crate) async fn read(&self, project: &str) -> Result<(Version, ProjectUsage), StoreError> {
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
        let mut records = self.store.stream_under(prefix);
        while let Some(record) = records.try_next().await? {
            count += u64::from(is_in_project(&record)?);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
