//! Deprecated aliases for names from earlier releases.

use metadata_store::{Entity, StoreError, Version};
use photon_runtime::Takeover;
use uuid::Uuid;

use crate::{
    CommitError, Countable, DesiredState, Informer, Machine, Machines, Plan, QuotaError, QuotaUsage,
    Transaction,
};

/// The former name of [`crate::DesiredState`].
#[deprecated(note = "use `DesiredState`")]
pub use crate::DesiredState as Wanted;

/// The former name of [`crate::Informer`].
#[deprecated(note = "use `Informer`")]
pub use crate::Informer as Feed;

/// The former name of [`crate::QuotaError`].
#[deprecated(note = "use `QuotaError`")]
pub use crate::QuotaError as Withheld;

/// The former name of [`crate::QuotaUsage`].
#[deprecated(note = "use `QuotaUsage`")]
pub use crate::QuotaUsage as Holdings;

/// The former name of [`crate::Transaction`].
#[deprecated(note = "use `Transaction`")]
pub use crate::Transaction as Draft;

/// The former name of [`crate::TransactionRunner`].
#[deprecated(note = "use `TransactionRunner`")]
pub use crate::TransactionRunner as Desk;

/// The former name of [`crate::report_status`].
#[deprecated(note = "use `report_status`")]
pub use crate::report_status as tell;

/// The former name of [`crate::report_status_as`].
#[deprecated(note = "use `report_status_as`")]
pub use crate::report_status_as as tell_as;

impl<W: DesiredState, P: Plan<W>> Informer<W, P> {
    /// The former name of [`Self::with_takeover`].
    #[deprecated(note = "use `with_takeover`")]
    #[must_use]
    pub fn pass_on(self, takeover: &Takeover) -> Self {
        self.with_takeover(takeover)
    }
}

impl<M: Machine> Machines<M> {
    /// The former name of [`Self::record_direct_report`].
    #[deprecated(note = "use `record_direct_report`")]
    pub fn hear(&self, name: String, report: M) {
        self.record_direct_report(name, report)
    }

    /// The former name of [`Self::direct_report_version`].
    #[deprecated(note = "use `direct_report_version`")]
    pub fn heard_of(&self, name: &str) -> Version {
        self.direct_report_version(name)
    }
}

impl<C: Countable> QuotaUsage<C> {
    /// The former name of [`Self::usage_and_limit`].
    #[deprecated(note = "use `usage_and_limit`")]
    pub fn of(&self, kind: C) -> (u64, u64) {
        self.usage_and_limit(kind)
    }

    /// The former name of [`Self::allocate`].
    #[deprecated(note = "use `allocate`")]
    pub fn gain(&mut self, kind: C, amount: u64) -> Result<(), QuotaError<C>> {
        self.allocate(kind, amount)
    }

    /// The former name of [`Self::release`].
    #[deprecated(note = "use `release`")]
    pub fn lose(&mut self, kind: C, count: u64) {
        self.release(kind, count)
    }

    /// The former name of [`Self::mark_dirty`].
    #[deprecated(note = "use `mark_dirty`")]
    pub fn tie(&mut self) {
        self.mark_dirty()
    }

    /// The former name of [`Self::begin_deletion`].
    #[deprecated(note = "use `begin_deletion`")]
    pub fn begin_to_lose(&mut self, id: Uuid) {
        self.begin_deletion(id)
    }

    /// The former name of [`Self::finish_deletion`].
    #[deprecated(note = "use `finish_deletion`")]
    pub fn has_lost(&mut self, id: Uuid) {
        self.finish_deletion(id)
    }

    /// The former name of [`Self::ensure_not_deleting`].
    #[deprecated(note = "use `ensure_not_deleting`")]
    pub fn ensure_stays(&self, kind: C, id: Uuid) -> Result<(), QuotaError<C>> {
        self.ensure_not_deleting(kind, id)
    }
}

impl Transaction<'_> {
    /// The former name of [`Self::peek`].
    #[deprecated(note = "use `peek`")]
    pub async fn look<E: Entity>(&self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        self.peek(key).await
    }

    /// The former name of [`Self::put_unchecked`].
    #[deprecated(note = "use `put_unchecked`")]
    pub fn put_along<E: Entity>(&mut self, key: String, record: &E) -> Result<(), CommitError> {
        self.put_unchecked(key, record)
    }

    /// The former name of [`Self::delete_unchecked`].
    #[deprecated(note = "use `delete_unchecked`")]
    pub fn delete_along(&mut self, key: String) {
        self.delete_unchecked(key)
    }

    /// The former name of [`Self::require_unchanged`].
    #[deprecated(note = "use `require_unchanged`")]
    pub fn keep(&mut self, key: String, version: Version) {
        self.require_unchanged(key, version)
    }

    /// The former name of [`Self::require_empty_prefix`].
    #[deprecated(note = "use `require_empty_prefix`")]
    pub fn keep_empty(&mut self, prefix: String) {
        self.require_empty_prefix(prefix)
    }

    /// The former name of [`Self::has_version_check`].
    #[deprecated(note = "use `has_version_check`")]
    pub fn keeps(&self, key: &str) -> bool {
        self.has_version_check(key)
    }

    /// The former name of [`Self::has_capacity_for`].
    #[deprecated(note = "use `has_capacity_for`")]
    pub fn has_room_for(&self, operations: usize) -> bool {
        self.has_capacity_for(operations)
    }
}
