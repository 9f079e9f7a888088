//! Quota usage and limits for a project's buckets and access keys.
//!
//! One record of each project counts them. Every commit that makes or deletes one compares this record and writes it anew. So no
//! number of processes exceeds a limit, and nobody has to look at what is there.
//!
//! Projects are deleted in another namespace, which no commit here can compare. So a project is closed here first, by the same record:
//! that succeeds only if it has nothing, and from then on it gets nothing. No other project ever has its id, so the record stays.

use std::{fmt, sync::Arc};

use metadata_store::{Compare, Entity, MetadataStore as _, Record, StoreError, Version, Write};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    commits::{Change, Commits, Refused},
    metadata::{
        ServiceStore, keys,
        records::{AccessKeyRecord, BucketRecord},
        replacing,
    },
    quotas::ATTEMPTS_MAX,
};

/// Most buckets of a project, and most access keys, unless an operator has said otherwise.
const USUAL_MAX: u64 = 1_000;
/// Viewers can use up a tenth of a project's access keys, and leave the others to editors.
const VIEWERS_PART: u64 = 10;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bucket,
    AccessKey,
    /// One that was made by somebody who can only make some that read.
    ViewersKey,
}

/// How many a project has of a kind, and may have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KindUsage {
    pub(crate) count: u64,
    /// `None`: [`USUAL_MAX`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// What a project has and may have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProjectUsage {
    pub(crate) buckets: KindUsage,
    pub(crate) access_keys: KindUsage,
    /// How many of these are viewers'; `None`: nobody has counted them yet.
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

/// Why a project does not get something, or is not closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QuotaError {
    #[error(
        "quota exceeded: the project may have {}, and has {count}; delete some, or ask an operator to raise it: photon project limit",
        kind.counted(*limit)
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
    /// So many, in words.
    fn counted(self, count: u64) -> String {
        let name = match self {
            Self::Bucket => "bucket",
            Self::AccessKey | Self::ViewersKey => "access key",
        };
        format!("{count} {name}{}", if count == 1 { "" } else { "s" })
    }
}

impl KindUsage {
    /// Most that there may be.
    pub(crate) fn limit(&self) -> u64 {
        self.limit.unwrap_or(USUAL_MAX)
    }
}

impl ProjectUsage {
    fn stock(&mut self, kind: Kind) -> &mut KindUsage {
        match kind {
            Kind::Bucket => &mut self.buckets,
            Kind::AccessKey | Kind::ViewersKey => &mut self.access_keys,
        }
    }

    fn gain(&mut self, kind: Kind) -> Result<(), QuotaError> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let stock = self.stock(kind);
        let (limit, count) = (stock.limit(), stock.count);
        if count >= limit {
            return Err(QuotaError::TooMany { kind, limit, count });
        }
        if kind == Kind::ViewersKey {
            let count = self.viewers_keys.unwrap_or_default();
            let limit = self.access_keys.limit().div_ceil(VIEWERS_PART);
            if count >= limit {
                return Err(QuotaError::TooManyForViewers { limit, count });
            }
            self.viewers_keys = Some(count + 1);
        }
        self.stock(kind).count += 1;
        Ok(())
    }

    fn lose(&mut self, kind: Kind) {
        let stock = self.stock(kind);
        stock.count = stock.count.saturating_sub(1);
        if kind == Kind::ViewersKey {
            self.viewers_keys = self.viewers_keys.map(|count| count.saturating_sub(1));
        }
    }

    /// Closes the project, unless it has something.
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
        let buckets = Kind::Bucket.counted(self.buckets.count);
        write!(f, "{buckets} and {}", Kind::AccessKey.counted(self.access_keys.count))
    }
}

/// Counts what projects have. Clones count together.
#[derive(Debug, Clone)]
pub(crate) struct QuotaUsage {
    store: ServiceStore,
    commits: Commits,
    turn: Arc<Mutex<()>>,
}

impl QuotaUsage {
    pub(crate) fn new(store: ServiceStore, commits: Commits) -> Self {
        Self { store, commits, turn: Arc::default() }
    }

    /// What a project has and may have.
    pub(crate) async fn of(&self, project: &str) -> Result<ProjectUsage, StoreError> {
        Ok(self.read(project).await?.1)
    }

    /// Carries out a change that makes something for a project, if the project may have it.
    pub(crate) async fn gain(&self, project: &str, kind: Kind, change: &Change) -> Result<Version, Refused> {
        self.commit(project, change, |held| held.gain(kind)).await
    }

    /// Carries out a change that deletes something of a project.
    pub(crate) async fn lose(&self, project: &str, kind: Kind, change: &Change) -> Result<Version, Refused> {
        self.release(project, &[kind], change).await
    }

    /// Commits a change that takes several resources from a project.
    pub(crate) async fn release(
        &self,
        project: &str,
        kinds: &[Kind],
        change: &Change,
    ) -> Result<Version, Refused> {
        let lose = |held: &mut ProjectUsage| {
            kinds.iter().for_each(|kind| held.lose(*kind));
            Ok(())
        };
        self.commit(project, change, lose).await
    }

    /// Changes how much a project may have. What is `None` stays as it is.
    pub(crate) async fn limit(
        &self,
        project: &str,
        buckets: Option<u64>,
        access_keys: Option<u64>,
    ) -> Result<Version, Refused> {
        let limit = |held: &mut ProjectUsage| {
            held.buckets.limit = buckets.or(held.buckets.limit);
            held.access_keys.limit = access_keys.or(held.access_keys.limit);
            Ok(())
        };
        self.commit(project, &Change::default(), limit).await
    }

    /// Closes a project for good. It has nothing then, and never will.
    pub(crate) async fn close(&self, project: &str) -> Result<Version, Refused> {
        self.commit(project, &Change::default(), ProjectUsage::close).await
    }

    /// Carries out a change together with what `decide` makes of the project's record.
    async fn commit(
        &self,
        project: &str,
        change: &Change,
        decide: impl Fn(&mut ProjectUsage) -> Result<(), QuotaError> + Send + Sync,
    ) -> Result<Version, Refused> {
        let key = keys::project(project);
        for attempt in 0..ATTEMPTS_MAX {
            // Who was not first waits for a turn. Otherwise, all who wait would be refused for what one of them has just written.
            let _turn = if attempt == 0 { None } else { Some(self.turn.lock().await) };
            let (version, mut held) = self.read(project).await?;
            decide(&mut held)?;
            let mut change = change.clone();
            change.compares.push(Compare { key: key.clone(), version });
            change
                .writes
                .push(Write::Put { key: key.clone(), value: replacing(&self.store, &key, &held).await? });
            match self.commits.commit(change).await {
                Err(Refused::Conflict(mut conflict)) => {
                    conflict.found.retain(|found| found.key != key);
                    if !conflict.found.is_empty() {
                        return Err(Refused::Conflict(conflict));
                    }
                }
                outcome => return outcome,
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the project's quota usage").into())
    }

    /// The record of a project, with its version.
    async fn read(&self, project: &str) -> Result<(Version, ProjectUsage), StoreError> {
        if let Some(found) = self.store.get(&keys::project(project), Version::ABSENT).await? {
            let mut held: ProjectUsage = found.decode()?;
            if held.viewers_keys.is_none() {
                held.viewers_keys = Some(self.count_viewers(project).await?);
            }
            return Ok((found.version, held));
        }
        // What the project has may be older than its record. It is counted once.
        let mut held = ProjectUsage::default();
        let is_own = |found: &Record| Ok(found.decode::<BucketRecord>()?.project == project);
        held.buckets.count = self.count(keys::BUCKETS, is_own).await?;
        let is_own = |found: &Record| Ok(found.decode::<AccessKeyRecord>()?.project == project);
        held.access_keys.count = self.count(keys::ACCESS_KEYS, is_own).await?;
        held.viewers_keys = Some(self.count_viewers(project).await?);
        Ok((Version::ABSENT, held))
    }

    async fn count_viewers(&self, project: &str) -> Result<u64, StoreError> {
        let is_counted = |found: &Record| {
            let key: AccessKeyRecord = found.decode()?;
            Ok(key.project == project && key.is_viewers)
        };
        self.count(keys::ACCESS_KEYS, is_counted).await
    }

    async fn count(
        &self,
        prefix: &str,
        is_own: impl Fn(&Record) -> Result<bool, StoreError> + Send + Sync,
    ) -> Result<u64, StoreError> {
        let (mut count, mut token) = (0, None);
        loop {
            let page = self.store.scan(prefix, 0, token.as_ref()).await?;
            for found in &page.records {
                count += u64::from(is_own(found)?);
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
