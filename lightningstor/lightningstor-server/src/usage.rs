//! Usage accounting per bucket: objects and bytes, including older versions.
//!
//! It is counted in the commits that change it, so that it is always right. Each process has rows of its own for that, one for every
//! commit that it has under way at a time: nobody waits for anybody else's. What a bucket holds is the sum of its rows.

use std::collections::HashMap;

use metadata_store::{Commit, Compare, Entity, MetadataStore as _, StoreError, Version, Write};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    budgets::Footprint,
    metadata::{
        ServiceStore,
        head::{Head, Listed},
        keys,
    },
};

/// Buckets whose rows are kept in memory.
const ROWS_MAX: usize = 10_000;

/// Objects and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) objects: i64,
    pub(crate) bytes: i64,
}

/// A row. What it counts is less than nothing where a process deletes what others have written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    #[serde(flatten)]
    pub(crate) used: Usage,
    /// How large it may become before it has a look at the bucket's quota; `None`: there was no quota at the last look.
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
        allowed: Some(Usage::LEAST),
        metadata: Footprint { records: 0, bytes: 0 },
    };
}

impl Usage {
    /// As an allowance, it is none at all.
    pub(crate) const LEAST: Self = Self { objects: i64::MIN, bytes: i64::MIN };

    /// What a version takes. A delete marker takes nothing.
    pub(crate) fn of(listed: &Listed) -> Self {
        match listed.is_marker {
            true => Self::default(),
            false => Self { objects: 1, bytes: i64::try_from(listed.bytes).unwrap_or(i64::MAX) },
        }
    }

    /// What a part of an upload takes, and in which bucket.
    pub(crate) fn of_part(part: &Head) -> Option<(Uuid, Self)> {
        Some((
            Uuid::from_slice(&part.details.counted_in).ok()?,
            Self { objects: 0, ..Self::of(&part.listed) },
        ))
    }

    /// Whether there is room for a change where so much is left. What becomes less always has room.
    pub(crate) fn fits(&self, left: &Self) -> bool {
        let fits = |change: i64, left: i64| change <= 0 || change <= left;
        fits(self.objects, left.objects) && fits(self.bytes, left.bytes)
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

/// The rows that commits of one turn write. Only one of them is under way at a time.
#[derive(Debug)]
pub(crate) struct Rows {
    /// What no other rows are called.
    name: String,
    known: HashMap<Uuid, (Version, Row)>,
}

/// A row that a commit changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Changed {
    /// Before.
    pub(crate) version: Version,
    pub(crate) change: Usage,
    /// Afterwards.
    pub(crate) row: Row,
}

impl Changed {
    /// Whether it grows, and by more than it is allowed to.
    pub(crate) fn is_beyond(&self) -> bool {
        let is_beyond = |change: i64, used: i64, allowed: i64| change > 0 && used > allowed;
        let (change, used) = (&self.change, &self.row.used);
        self.row.allowed.is_some_and(|allowed| {
            is_beyond(change.objects, used.objects, allowed.objects)
                || is_beyond(change.bytes, used.bytes, allowed.bytes)
        })
    }
}

impl Rows {
    pub(crate) fn new(name: String) -> Self {
        Self { name, known: HashMap::new() }
    }

    /// The key of a bucket's row.
    pub(crate) fn key(&self, bucket: Uuid) -> String {
        keys::usage_row(bucket, &self.name)
    }

    /// The rows that a commit with these changes writes.
    pub(crate) async fn after(
        &self,
        store: &ServiceStore,
        changes: &[(Uuid, Usage)],
    ) -> Result<HashMap<Uuid, Changed>, StoreError> {
        let mut after = HashMap::new();
        for (bucket, change) in changes {
            if !after.contains_key(bucket) {
                let (version, row) = self.row(store, *bucket).await?;
                after.insert(*bucket, Changed { version, change: Usage::default(), row });
            }
            if let Some(changed) = after.get_mut(bucket) {
                changed.change += *change;
                changed.row.used += *change;
            }
        }
        Ok(after)
    }

    async fn row(&self, store: &ServiceStore, bucket: Uuid) -> Result<(Version, Row), StoreError> {
        if let Some(known) = self.known.get(&bucket) {
            return Ok(*known);
        }
        let found = store.get(&self.key(bucket), Version::ABSENT).await?;
        found.map_or(Ok((Version::ABSENT, Row::NEW)), |found| Ok((found.version, found.decode()?)))
    }

    /// Writes the rows with a commit. Nobody else counts in them, but others may take their allowances away, and an earlier commit
    /// of which nobody knows what became of it can take effect late.
    pub(crate) fn add(&self, after: &HashMap<Uuid, Changed>, commit: &mut Commit) -> Result<(), StoreError> {
        for (bucket, Changed { version, row, .. }) in after {
            let key = self.key(*bucket);
            commit.compares.push(Compare { key: key.clone(), version: *version });
            commit.writes.push(Write::Put { key, value: metadata_store::encode(row)? });
        }
        Ok(())
    }

    /// The commit has taken effect.
    pub(crate) fn are(&mut self, after: HashMap<Uuid, Changed>, version: Version) {
        if self.known.len() > ROWS_MAX {
            self.known.clear();
        }
        self.known.extend(after.into_iter().map(|(bucket, changed)| (bucket, (version, changed.row))));
    }

    /// The rows are unknown: the store is asked again.
    pub(crate) fn are_unknown(&mut self, after: &HashMap<Uuid, Changed>) {
        self.known.retain(|bucket, _| !after.contains_key(bucket));
    }
}
