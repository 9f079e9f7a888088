//! Quota usage and limits of a project. No I/O.
//!
//! Each project has one usage record. Every commit that creates or deletes a resource checks this record's
//! version and rewrites it, so concurrent processes cannot exceed a limit. An unchanged version also means an
//! unchanged set of resources, so bulk deletions read this record first. A deletion that needs several
//! commits is marked here in its first commit, which blocks additions to the resource.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    marker::PhantomData,
};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::MetadataKind;

/// A kind of resource with a quota, measured as a count or in a unit.
pub trait Countable: Copy + Debug + PartialEq + Send + Sync + 'static {
    /// The stable name used in records and quotas, such as `security_group`.
    fn name(self) -> &'static str;

    /// The singular display name, such as `security group`.
    fn word(self) -> &'static str;

    /// The default limit per project, which operators can override.
    fn usual_max(self) -> u64;

    /// Whether [`Self::word`] is a unit, such as `MiB of memory`, and so has no plural.
    fn is_unit(self) -> bool {
        false
    }
}

/// The usage and limit of one resource kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KindUsage {
    count: u64,
    /// `None` means the default limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// A project's resource usage and limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUsage<C: Countable> {
    /// Keyed by [`Countable::name`], so that kinds added by newer versions can be read too.
    #[serde(default)]
    stocks: BTreeMap<String, KindUsage>,
    /// True if the project is being deleted or has been deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_closed: bool,
    /// The ids of partially deleted resources.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    going: BTreeSet<Uuid>,
    /// Set when resources change after the record was read. Forces a rewrite even if the counts are the same.
    #[serde(skip)]
    is_dirty: bool,
    #[serde(skip)]
    kinds: PhantomData<C>,
}

impl<C: Countable> Entity for QuotaUsage<C> {
    const KIND: &'static str = "Project";
    const SCHEMA: u32 = 1;
}

/// An error from allocating a resource or closing a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError<C: Countable> {
    /// The request would exceed the limit.
    #[error("the project may have {}, {}; delete some, or ask an operator for more", format_amount(*kind, *limit), format_usage(*count, *wanted))]
    TooMany {
        /// The resource kind.
        kind: C,
        /// The project's limit.
        limit: u64,
        /// The current usage.
        count: u64,
        /// The additional amount requested.
        wanted: u64,
    },
    /// The project is closed.
    #[error("the project is being deleted, and accepts no new resources")]
    Closed,
    /// The parent resource, which is of this kind, is being deleted.
    #[error("the {} is being deleted, and accepts no new resources; if the deletion was interrupted, repeat it", .0.word())]
    Going(C),
    /// The project cannot be closed because it still has resources.
    #[error("the project has {}, which must be deleted first", format_amount(*kind, *count))]
    InUse {
        /// The resource kind.
        kind: C,
        /// The current usage.
        count: u64,
    },
}

/// Formats an amount with its noun, such as `2 security groups`.
fn format_amount(kind: impl Countable, count: u64) -> String {
    format!("{count} {}{}", kind.word(), if count == 1 || kind.is_unit() { "" } else { "s" })
}

/// Formats the current usage, and the requested amount unless it is 1.
fn format_usage(count: u64, amount: u64) -> String {
    match amount {
        1 => format!("and has {count}"),
        _ => format!("has {count}, and would get {amount} more"),
    }
}

impl<C: Countable> Default for QuotaUsage<C> {
    fn default() -> Self {
        Self {
            stocks: BTreeMap::new(),
            is_closed: false,
            going: BTreeSet::new(),
            is_dirty: false,
            kinds: PhantomData,
        }
    }
}

impl<C: Countable> QuotaUsage<C> {
    /// Returns `(usage, limit)` for a resource kind.
    pub fn usage_and_limit(&self, kind: C) -> (u64, u64) {
        let usage = self.stocks.get(kind.name()).copied().unwrap_or_default();
        (usage.count, usage.limit.unwrap_or_else(|| kind.usual_max()))
    }

    fn usage_mut(&mut self, kind: C) -> &mut KindUsage {
        self.stocks.entry(kind.name().to_owned()).or_default()
    }

    /// Increases the usage by `amount`.
    ///
    /// # Errors
    /// [`QuotaError::Closed`], or [`QuotaError::TooMany`] if the limit would be exceeded. The usage is then
    /// unchanged.
    pub fn allocate(&mut self, kind: C, amount: u64) -> Result<(), QuotaError<C>> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let (count, limit) = self.usage_and_limit(kind);
        // An amount of 0 always passes, even if an operator has lowered the limit below the usage.
        let new_count = count.checked_add(amount).filter(|new_count| *new_count <= limit || amount == 0);
        self.usage_mut(kind).count =
            new_count.ok_or(QuotaError::TooMany { kind, limit, count, wanted: amount })?;
        self.is_dirty = true;
        Ok(())
    }

    /// Decreases the usage by `count`.
    pub fn release(&mut self, kind: C, count: u64) {
        let usage = self.usage_mut(kind);
        usage.count = usage.count.saturating_sub(count);
        // Drop empty entries, so that zero usage has only one stored form.
        if *usage == KindUsage::default() {
            self.stocks.remove(kind.name());
        }
        self.is_dirty = true;
    }

    /// Forces a rewrite of the record. Call this when linking existing resources, so that a concurrent
    /// deletion of one of them conflicts and is retried.
    pub fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    /// Marks a resource as being deleted over several commits.
    pub fn begin_deletion(&mut self, id: Uuid) {
        self.going.insert(id);
    }

    /// Clears the mark once the resource is completely deleted.
    pub fn finish_deletion(&mut self, id: Uuid) {
        self.going.remove(&id);
    }

    /// Checks that a resource is not being deleted, before adding to it.
    ///
    /// # Errors
    /// [`QuotaError::Going`] if the resource is partially deleted.
    pub fn ensure_not_deleting(&self, kind: C, id: Uuid) -> Result<(), QuotaError<C>> {
        if self.going.contains(&id) { Err(QuotaError::Going(kind)) } else { Ok(()) }
    }

    /// Sets the limit for a resource kind. Existing usage above the limit is not affected.
    pub fn limit(&mut self, kind: C, limit: u64) {
        self.usage_mut(kind).limit = Some(limit);
    }

    /// Sets a limit of the project's [`MetadataBudget`](crate::MetadataBudget).
    pub fn limit_metadata(&mut self, kind: MetadataKind, limit: u64) {
        self.stocks.entry(kind.name().to_owned()).or_default().limit = Some(limit);
    }

    /// Records that the project's budgets apply.
    pub(crate) fn activate_budgets(&mut self) {
        self.stocks.entry(MetadataKind::Records.name().to_owned()).or_default();
    }

    /// Whether the budgets were activated, or an operator has set a metadata limit.
    pub(crate) fn has_budgets(&self) -> bool {
        self.stocks.keys().any(|name| MetadataKind::from_name(name).is_some())
    }

    pub(crate) fn metadata_limit(&self, kind: MetadataKind) -> Option<u64> {
        self.stocks.get(kind.name())?.limit
    }

    /// Closes the project permanently, unless it has resources of the `blocking_kinds`. Idempotent.
    ///
    /// # Errors
    /// [`QuotaError::InUse`] with the first such kind that is in use.
    pub fn close(&mut self, blocking_kinds: &[C]) -> Result<(), QuotaError<C>> {
        for &kind in blocking_kinds {
            let (count, _) = self.usage_and_limit(kind);
            if count > 0 {
                return Err(QuotaError::InUse { kind, count });
            }
        }
        self.is_closed = true;
        Ok(())
    }

    /// Whether the project is being deleted or has been deleted.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}

#[cfg(test)]
mod tests;
