//! Quota usage and limits of a project. Pure.
//!
//! One record of each project counts what it has. Every commit that makes or deletes something compares this record and writes it anew. So
//! no number of processes exceeds a limit. And while the record stays as it is, so does what there is in the project: whoever deletes much
//! at once reads this record first. What is too much for one commit is noted here from the first one on, so that nothing new comes to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    marker::PhantomData,
};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::MetadataKind;

/// A kind of what projects have, counted one by one or in a unit.
pub trait Countable: Copy + Debug + PartialEq + Send + Sync + 'static {
    /// What it is called in records and in quotas, such as `security_group`. Never changes.
    fn name(self) -> &'static str;

    /// What people call one, such as `security group`.
    fn word(self) -> &'static str;

    /// Most that a project may have, unless an operator has said otherwise.
    fn usual_max(self) -> u64;

    /// Whether [`Self::word`] is a unit, such as `MiB of memory`, which is the same for one and for many.
    fn is_unit(self) -> bool {
        false
    }
}

/// How much there is of a kind, and may be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stock {
    count: u64,
    /// `None`: the usual number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// What a project has, and may have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUsage<C: Countable> {
    /// By the names of their kinds. So what only newer processes know can be read as well.
    #[serde(default)]
    stocks: BTreeMap<String, Stock>,
    /// The project is being deleted, or is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_closed: bool,
    /// Things of which a part was deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    going: BTreeSet<Uuid>,
    /// Something came or went since the record was read. It is written anew then, also with the same numbers.
    #[serde(skip)]
    has_moved: bool,
    #[serde(skip)]
    kinds: PhantomData<C>,
}

impl<C: Countable> Entity for QuotaUsage<C> {
    const KIND: &'static str = "Project";
    const SCHEMA: u32 = 1;
}

/// Why a project does not get something, or is not closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError<C: Countable> {
    /// It would have more than it may.
    #[error("the project may have {}, {}; delete some, or ask an operator for more", counted(*kind, *limit), compared(*count, *wanted))]
    TooMany {
        /// Of what.
        kind: C,
        /// How much it may have.
        limit: u64,
        /// How much it has.
        count: u64,
        /// How much more it was to get.
        wanted: u64,
    },
    /// It was closed.
    #[error("the project is being deleted, and accepts no new resources")]
    Closed,
    /// What was to get something is of this kind, and is being deleted.
    #[error("the {} is being deleted, and accepts no new resources; if the deletion was interrupted, repeat it", .0.word())]
    Going(C),
    /// It cannot be closed while it has this.
    #[error("the project has {}, which must be deleted first", counted(*kind, *count))]
    InUse {
        /// Of what.
        kind: C,
        /// How much it has.
        count: u64,
    },
}

/// So much of a kind, in words.
fn counted(kind: impl Countable, count: u64) -> String {
    format!("{count} {}{}", kind.word(), if count == 1 || kind.is_unit() { "" } else { "s" })
}

/// What a project has already, and what it was to get, if that is more than one.
fn compared(count: u64, wanted: u64) -> String {
    match wanted {
        1 => format!("and has {count}"),
        _ => format!("has {count}, and would get {wanted} more"),
    }
}

impl<C: Countable> Default for QuotaUsage<C> {
    fn default() -> Self {
        Self {
            stocks: BTreeMap::new(),
            is_closed: false,
            going: BTreeSet::new(),
            has_moved: false,
            kinds: PhantomData,
        }
    }
}

impl<C: Countable> QuotaUsage<C> {
    /// How much there is of a kind, and how much there may be.
    pub fn of(&self, kind: C) -> (u64, u64) {
        let stock = self.stocks.get(kind.name()).copied().unwrap_or_default();
        (stock.count, stock.limit.unwrap_or_else(|| kind.usual_max()))
    }

    fn stock(&mut self, kind: C) -> &mut Stock {
        self.stocks.entry(kind.name().to_owned()).or_default()
    }

    /// The project gets so many more.
    ///
    /// # Errors
    /// [`QuotaError::Closed`], and [`QuotaError::TooMany`] when it may not have them. Nothing has changed then.
    pub fn gain(&mut self, kind: C, wanted: u64) -> Result<(), QuotaError<C>> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let (count, limit) = self.of(kind);
        // An operator may have lowered the limit below what there is.
        let after = count.checked_add(wanted).filter(|after| *after <= limit || wanted == 0);
        self.stock(kind).count = after.ok_or(QuotaError::TooMany { kind, limit, count, wanted })?;
        self.has_moved = true;
        Ok(())
    }

    /// The project has so many less.
    pub fn lose(&mut self, kind: C, count: u64) {
        let stock = self.stock(kind);
        stock.count = stock.count.saturating_sub(count);
        // Who has nothing any more is like who never had anything.
        if *stock == Stock::default() {
            self.stocks.remove(kind.name());
        }
        self.has_moved = true;
    }

    /// Something of the project belongs together that did not before. Whoever deletes a part of it at the same time decides again.
    pub fn tie(&mut self) {
        self.has_moved = true;
    }

    /// A part of something was deleted, and the rest will be.
    pub fn begin_to_lose(&mut self, id: Uuid) {
        self.going.insert(id);
    }

    /// Nothing is left of it.
    pub fn has_lost(&mut self, id: Uuid) {
        self.going.remove(&id);
    }

    /// Makes sure that something new may come to what is of this kind and has this id.
    ///
    /// # Errors
    /// [`QuotaError::Going`] when a part of it was deleted.
    pub fn ensure_stays(&self, kind: C, id: Uuid) -> Result<(), QuotaError<C>> {
        if self.going.contains(&id) { Err(QuotaError::Going(kind)) } else { Ok(()) }
    }

    /// Changes how much there may be of a kind. If there is more already, that stays.
    pub fn limit(&mut self, kind: C, limit: u64) {
        self.stock(kind).limit = Some(limit);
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

    /// Closes the project for good, unless it has one of the `hindrances`. It succeeds again for a project that is closed.
    ///
    /// # Errors
    /// [`QuotaError::InUse`] with the first of them that it has.
    pub fn close(&mut self, hindrances: &[C]) -> Result<(), QuotaError<C>> {
        for &kind in hindrances {
            let (count, _) = self.of(kind);
            if count > 0 {
                return Err(QuotaError::InUse { kind, count });
            }
        }
        self.is_closed = true;
        Ok(())
    }

    /// Whether the project is being deleted, or is gone.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}

#[cfg(test)]
mod tests;
