//! Bucket quotas.
//!
//! No number of processes can exceed a quota, and yet most commits look at none: each row in which usage is counted
//! ([`crate::usage`]) has an allowance, up to which it may grow. Only who needs more reads the other rows ([`settle`]), and gets some of
//! what nobody has yet. If that is too little, others first lose what they do not use.
//!
//! - Only one row at a time gets an allowance: the commit compares the quota's record, and writes it anew.
//! - Anybody may take an allowance away at any time. Its owner finds the row changed, and has a look at the quota before it grows again.
//! - A row without an allowance may grow for ever. It is written only by a commit that finds that there is no quota.

mod projects;
mod recently_full;
mod shares;

use std::fmt;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use metadata_store::{
    Commit, Compare, Entity, IdempotencyId, MetadataStore as _, StoreError, Version, Write,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::shares::{Step, next_step, outgrown};
pub(crate) use self::{projects::ProjectQuotas, recently_full::RecentlyFull};
use crate::{
    budgets::Footprint,
    metadata::{ServiceStore, keys},
    usage::{Changed, Row, Usage},
};

/// How often something begins anew because somebody else was first. Each time somebody gets through.
pub(crate) const ATTEMPTS_MAX: usize = 1_000;
/// Allowances that are taken away at the same time.
const WITHDRAWALS_AT_ONCE: usize = 64;

/// Most that a bucket may hold, with what its objects were before. `None`: any number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quota {
    pub(crate) bytes: Option<u64>,
    pub(crate) objects: Option<u64>,
}

impl Entity for Quota {
    const KIND: &'static str = "Quota";
    const SCHEMA: u32 = 1;
}

impl Quota {
    fn most(&self) -> Usage {
        let most = |most: Option<u64>| most.and_then(|most| i64::try_from(most).ok()).unwrap_or(i64::MAX);
        Usage { objects: most(self.objects), bytes: most(self.bytes) }
    }

    /// What is left of it.
    fn left(&self, used: &Usage) -> Usage {
        let most = self.most();
        Usage {
            objects: most.objects.saturating_sub(used.objects),
            bytes: most.bytes.saturating_sub(used.bytes),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.bytes, self.objects) {
            (Some(bytes), Some(objects)) => write!(f, "{bytes} bytes and {objects} objects"),
            (Some(bytes), None) => write!(f, "{bytes} bytes"),
            (None, Some(objects)) => write!(f, "{objects} objects"),
            (None, None) => f.write_str("unlimited"),
        }
    }
}

/// A bucket has no room for a change.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{whose} quota is {quota}, and it holds {} bytes in {} objects", .used.bytes, .used.objects)]
pub(crate) struct Full {
    pub(crate) bucket: Uuid,
    whose: &'static str,
    quota: Quota,
    used: Usage,
}

impl Full {
    /// Whether there would be room for another change. If so, it counts from now on.
    pub(crate) fn admits(&mut self, change: Usage) -> bool {
        let fits = change.fits(&self.quota.left(&self.used));
        if fits {
            self.used += change;
        }
        fits
    }
}

/// Why a row may not grow.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsettled {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Full(#[from] Full),
}

/// A row, and where it is.
#[derive(Debug, Clone)]
struct Counted {
    key: String,
    version: Version,
    row: Row,
}

/// All that is counted of a bucket, and its quota, as they were at one moment.
#[derive(Debug, Default)]
pub(crate) struct Books {
    quota: Option<(Version, Quota)>,
    rows: Vec<Counted>,
}

impl Books {
    pub(crate) async fn read(store: &ServiceStore, bucket: Uuid) -> Result<Self, StoreError> {
        let (mut books, mut token, quota) = (Self::default(), None, keys::quota(bucket));
        loop {
            let page = store.scan(&keys::usage(bucket), 0, token.as_ref()).await?;
            for found in page.records {
                if found.key == quota {
                    books.quota = Some((found.version, found.decode()?));
                } else {
                    let row = found.decode()?;
                    books.rows.push(Counted { key: found.key, version: found.version, row });
                }
            }
            token = page.next;
            if token.is_none() {
                return Ok(books);
            }
        }
    }

    /// What the bucket holds.
    pub(crate) fn used(&self) -> Usage {
        let mut used = Usage::default();
        self.rows.iter().for_each(|counted| used += counted.row.used);
        used
    }

    /// The bucket's metadata. An older release drops the count from rows that it rewrites, so the sum is clamped.
    pub(crate) fn footprint(&self) -> Footprint {
        self.rows.iter().fold(Footprint::default(), |sum, counted| sum + counted.row.metadata).non_negative()
    }

    pub(crate) fn quota(&self) -> Option<Quota> {
        self.quota.map(|(_, quota)| quota)
    }

    /// Whether there is room for a change.
    pub(crate) fn check(&self, bucket: Uuid, change: &Usage) -> Result<(), Full> {
        let (Some((_, quota)), used) = (self.quota, self.used()) else { return Ok(()) };
        if change.fits(&quota.left(&used)) { Ok(()) } else { Err(Full { bucket, whose: "its", quota, used }) }
    }

    /// Takes a row out, with its version.
    fn take(&mut self, key: &str) -> (Version, Row) {
        let at = self.rows.iter().position(|counted| counted.key == key);
        at.map_or((Version::ABSENT, Row::NEW), |at| {
            let Counted { version, row, .. } = self.rows.swap_remove(at);
            (version, row)
        })
    }

    fn rows(&self) -> Vec<Row> {
        self.rows.iter().map(|counted| counted.row).collect()
    }

    /// Takes the allowances of these rows away.
    async fn withdraw(&self, store: &ServiceStore, rows: &[usize]) -> Result<(), StoreError> {
        let rows = rows.iter().filter_map(|at| self.rows.get(*at));
        let withdrawals: Vec<_> = rows.map(|counted| withdraw(store, counted.clone())).collect();
        stream::iter(withdrawals).buffer_unordered(WITHDRAWALS_AT_ONCE).try_collect::<()>().await
    }
}

/// Takes a row's allowance away, unless it has got another one meanwhile.
async fn withdraw(store: &ServiceStore, mut counted: Counted) -> Result<(), StoreError> {
    let allowed = counted.row.allowed;
    for _ in 0..ATTEMPTS_MAX {
        let row = Row { allowed: Some(Usage::LEAST), ..counted.row };
        let value = metadata_store::encode(&row)?;
        let conflict = match store.compare_and_set(&counted.key, counted.version, value).await {
            Err(StoreError::Conflict(conflict)) => conflict,
            outcome => return outcome.map(drop),
        };
        // A busy process writes its row all the time. What the refusal says is newer than what could be read now.
        let Some(actual) = conflict.found.into_iter().next().and_then(|found| found.actual) else {
            return Ok(());
        };
        counted = Counted { row: actual.decode()?, version: actual.version, key: actual.key };
        if counted.row.allowed != allowed {
            return Ok(());
        }
    }
    Ok(())
}

/// Somebody else was first again and again.
pub(crate) fn contended() -> StoreError {
    StoreError::unavailable("too many processes write to the bucket at once")
}

/// Gets an allowance for a row that is to grow, in the commit that changes it. `own` is its key.
pub(crate) async fn settle(
    store: &ServiceStore,
    bucket: Uuid,
    own: &str,
    changed: &mut Changed,
    commit: &mut Commit,
) -> Result<(), Unsettled> {
    for _ in 0..ATTEMPTS_MAX {
        let mut books = Books::read(store, bucket).await?;
        books.check(bucket, &changed.change)?;
        (changed.version, changed.row) = books.take(own);
        changed.row.used += changed.change;
        let key = keys::quota(bucket);
        let Some((version, quota)) = books.quota else {
            changed.row.allowed = None;
            commit.compares.push(Compare { key, version: Version::ABSENT });
            return Ok(());
        };
        match next_step(&quota, &books.rows(), &changed.row.used, &changed.change) {
            Step::Allow(allowed) => {
                changed.row.allowed = Some(allowed);
                commit.compares.push(Compare { key: key.clone(), version });
                commit.writes.push(Write::Put { key, value: metadata_store::encode(&quota)? });
                return Ok(());
            }
            Step::Withdraw(idle) => books.withdraw(store, &idle).await?,
        }
    }
    Err(contended().into())
}

/// Gives a bucket a quota, or takes it away, if the bucket is as `unchanged` says. Then the quota is in force. If it fails in between,
/// it may be there without being in force everywhere; whoever sets it again ends that.
pub(crate) async fn set(
    store: &ServiceStore,
    bucket: Uuid,
    unchanged: Compare,
    quota: Option<Quota>,
) -> Result<(), StoreError> {
    let key = keys::quota(bucket);
    let write = match &quota {
        Some(quota) => Write::Put { key, value: metadata_store::encode(quota)? },
        None => Write::Delete { key },
    };
    let idempotency_id = Some(IdempotencyId::random());
    let commit =
        Commit { compares: vec![unchanged], writes: vec![write], idempotency_id, ..Commit::default() };
    store.commit(commit).await?;
    for _ in 0..ATTEMPTS_MAX {
        let books = Books::read(store, bucket).await?;
        let outgrown = books.quota().map_or_else(Vec::new, |quota| outgrown(&quota, &books.rows()));
        if outgrown.is_empty() {
            return Ok(());
        }
        books.withdraw(store, &outgrown).await?;
    }
    Err(contended())
}

#[cfg(test)]
mod tests;
