//! Usage accounting per bucket: objects and bytes, including older versions.
//!
//! Usage is updated in the same commit as the objects, so it is always exact. To avoid contention, each
//! process has its own counter rows, one for each commit that it can have in flight. A bucket's usage is the
//! sum of its rows.

use std::collections::HashMap;

use metadata_store::{Commit, Compare, Entity, MetadataStore as _, StoreError, Version, Write};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    accounting::budgets::Footprint,
    metadata::{
        ServiceStore,
        head::{Head, HeadSummary},
        keys,
    },
};

/// The maximum number of buckets whose rows are cached.
const ROWS_MAX: usize = 10_000;

/// Objects and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) objects: i64,
    pub(crate) bytes: i64,
}

/// One counter of a bucket's usage. It can be negative if a process deletes objects that others wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    #[serde(flatten)]
    pub(crate) used: Usage,
    /// How far `used` may grow before the bucket's quota is checked again. `None` if there was no quota at
    /// the last check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) allowed: Option<Usage>,
    #[serde(default, skip_serializing_if = "Footprint::is_zero")]
    pub(crate) metadata: Footprint,
}

impl Entity for Row {
    const KIND: &'static str = "Usage";
    const SCHEMA: u32 = 1;
}

impl Row {
    /// A new row. The process that writes it does not know yet whether the bucket has a quota.
    pub(crate) const NEW: Self = Self {
        used: Usage { objects: 0, bytes: 0 },
        allowed: Some(Usage::MIN),
        metadata: Footprint { records: 0, bytes: 0 },
    };
}

impl Usage {
    /// As an allowance, this permits no growth.
    pub(crate) const MIN: Self = Self { objects: i64::MIN, bytes: i64::MIN };

    /// The usage of an object version, which is zero for a delete marker.
    pub(crate) fn for_version(summary: &HeadSummary) -> Self {
        match summary.is_marker {
            true => Self::default(),
            false => Self { objects: 1, bytes: i64::try_from(summary.bytes).unwrap_or(i64::MAX) },
        }
    }

    /// The usage of an upload part, and the bucket that it is charged to.
    pub(crate) fn for_part(part: &Head) -> Option<(Uuid, Self)> {
        let bucket = Uuid::from_slice(&part.details.counted_in).ok()?;
        let usage = Self { objects: 0, ..Self::for_version(&part.summary) };
        Some((bucket, usage))
    }

    /// Whether this change fits into the `remaining` quota. A decrease always fits.
    pub(crate) fn fits(&self, remaining: &Self) -> bool {
        let fits = |change: i64, remaining: i64| change <= 0 || change <= remaining;
        fits(self.objects, remaining.objects) && fits(self.bytes, remaining.bytes)
    }
}

impl std::ops::Neg for Usage {
    type Output = Self;

    fn neg(self) -> Self {
        Self { objects: -self.objects, bytes: -self.bytes }
    }
}

impl std::ops::AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.objects += other.objects;
        self.bytes += other.bytes;
    }
}

/// The usage rows of one commit slot. A slot has at most one commit in flight.
#[derive(Debug)]
pub(crate) struct Rows {
    /// The slot's name, unique in the cluster.
    name: String,
    cache: HashMap<Uuid, (Version, Row)>,
}

/// A commit's update to one row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowUpdate {
    /// The row's version before the commit.
    pub(crate) version: Version,
    pub(crate) change: Usage,
    /// The row after the commit.
    pub(crate) row: Row,
}

impl RowUpdate {
    /// Whether the update grows the row beyond its allowance.
    pub(crate) fn exceeds_allowance(&self) -> bool {
        let exceeds = |change: i64, used: i64, allowed: i64| change > 0 && used > allowed;
        let change = &self.change;
        let used = &self.row.used;
        self.row.allowed.is_some_and(|allowed| {
            exceeds(change.objects, used.objects, allowed.objects)
                || exceeds(change.bytes, used.bytes, allowed.bytes)
        })
    }
}

impl Rows {
    pub(crate) fn new(name: String) -> Self {
        Self { name, cache: HashMap::new() }
    }

    /// The key of a bucket's row.
    pub(crate) fn key(&self, bucket: Uuid) -> String {
        keys::usage_row(bucket, &self.name)
    }

    /// Computes the row updates for a commit with these usage changes.
    pub(crate) async fn plan_updates(
        &self,
        store: &ServiceStore,
        changes: &[(Uuid, Usage)],
    ) -> Result<HashMap<Uuid, RowUpdate>, StoreError> {
        let mut updates = HashMap::new();
        for (bucket, change) in changes {
            if !updates.contains_key(bucket) {
                let (version, row) = self.row(store, *bucket).await?;
                updates.insert(*bucket, RowUpdate { version, change: Usage::default(), row });
            }
            if let Some(update) = updates.get_mut(bucket) {
                update.change += *change;
                update.row.used += *change;
            }
        }
        Ok(updates)
    }

    async fn row(&self, store: &ServiceStore, bucket: Uuid) -> Result<(Version, Row), StoreError> {
        if let Some(cached) = self.cache.get(&bucket) {
            return Ok(*cached);
        }
        let record = store.get(&self.key(bucket), Version::ABSENT).await?;
        record.map_or(Ok((Version::ABSENT, Row::NEW)), |record| Ok((record.version, record.decode()?)))
    }

    /// Adds the row writes to a commit, conditional on their versions. Only this slot counts in these rows,
    /// but other slots may revoke their allowances, and an earlier commit with an unknown outcome may still
    /// take effect.
    pub(crate) fn add_to_commit(
        &self,
        updates: &HashMap<Uuid, RowUpdate>,
        commit: &mut Commit,
    ) -> Result<(), StoreError> {
        for (bucket, RowUpdate { version, row, .. }) in updates {
            let key = self.key(*bucket);
            commit.compares.push(Compare { key: key.clone(), version: *version });
            commit.writes.push(Write::Put { key, value: metadata_store::encode(row)? });
        }
        Ok(())
    }

    /// Caches the rows after a successful commit.
    pub(crate) fn record_committed(&mut self, updates: HashMap<Uuid, RowUpdate>, version: Version) {
        if self.cache.len() > ROWS_MAX {
            self.cache.clear();
        }
        self.cache.extend(updates.into_iter().map(|(bucket, update)| (bucket, (version, update.row))));
    }

    /// Evicts the rows from the cache, so that they are read from the store again.
    pub(crate) fn invalidate(&mut self, updates: &HashMap<Uuid, RowUpdate>) {
        self.cache.retain(|bucket, _| !updates.contains_key(bucket));
    }
}
