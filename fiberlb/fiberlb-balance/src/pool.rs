//! A pool's configured members, and the reporting of request outcomes.

use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::{
    eligible::{EligibleMembers, candidates_by_tier},
    maglev::Table,
    member::{Member, State},
    rules::{Algorithm, Rules},
};

/// The members that share a listener's requests.
///
/// A pool is immutable except for member health, which the [`Checker`](crate::Checker) updates. A
/// configuration change creates a new pool that reuses the same [`Member`]s.
#[derive(Debug)]
pub struct Pool<T> {
    pub(crate) rules: Rules,
    /// Sorted by member ID.
    pub(crate) slots: Box<[MemberSlot<T>]>,
    /// The Maglev tables for source address hashing: primary members first, then backups.
    pub(crate) tables: [Table; 2],
    pub(crate) eligible: ArcSwap<EligibleMembers>,
}

/// A member together with its configuration in a pool.
#[derive(Debug)]
pub struct MemberSlot<T> {
    /// The member.
    pub member: Arc<Member<T>>,
    /// The member's relative share of traffic (0 to 256 in Octavia). With 0, it gets no new requests.
    pub weight: u16,
    /// A backup only gets requests when no primary member is available.
    pub is_backup: bool,
    /// Octavia's `admin_state_up`. A disabled member gets no requests and no health checks.
    pub is_enabled: bool,
}

impl<T> MemberSlot<T> {
    /// An enabled primary member with weight 1.
    pub fn new(member: Arc<Member<T>>) -> Self {
        Self { member, weight: 1, is_backup: false, is_enabled: true }
    }

    pub(crate) fn state(&self) -> State {
        match self {
            Self { is_enabled: false, .. } => State::Disabled,
            Self { weight: 0, .. } => State::Drained,
            Self { member, .. } => member.state(),
        }
    }
}

impl<T> Pool<T> {
    /// Creates a pool. Of members with the same ID, only the first is kept.
    ///
    /// When replacing a pool, reuse its existing [`member`](Self::member) objects instead of creating new
    /// ones.
    pub fn new(rules: Rules, slots: impl IntoIterator<Item = MemberSlot<T>>) -> Self {
        let mut slots: Vec<MemberSlot<T>> = slots.into_iter().collect();
        slots.sort_by_key(|slot| slot.member.id);
        slots.dedup_by_key(|slot| slot.member.id);
        let tables = match rules.algorithm {
            Algorithm::SourceIp | Algorithm::SourceIpPort => {
                candidates_by_tier(&slots).map(|tier| Table::new(&tier))
            }
            _ => Default::default(),
        };
        let eligible = ArcSwap::from_pointee(EligibleMembers::new(&slots, &rules));
        Self { rules, slots: slots.into(), tables, eligible }
    }

    /// The member with this id.
    pub fn member(&self, id: u128) -> Option<&Arc<Member<T>>> {
        self.position(id).map(|position| &self.slots[position].member)
    }

    /// Whether any member gets new requests. False if all are drained or disabled, or down in a pool that
    /// fails closed.
    pub fn has_eligible_members(&self) -> bool {
        self.eligible.load().wheels.iter().any(|wheel| wheel.len() > 0)
    }

    /// Whether a member may still become eligible through its first health check.
    pub fn awaits_first_check(&self) -> bool {
        self.eligible.load().awaits_first_check
    }

    pub(crate) fn position(&self, id: u128) -> Option<usize> {
        self.slots.binary_search_by_key(&id, |slot| slot.member.id).ok()
    }

    /// Records that a member responded, with any status. This resets its failure count.
    pub fn answered(&self, member: &Member<T>) {
        member.set_failures(0);
    }

    /// Records that a connection to a member failed or that it did not respond. Returns true when the
    /// consecutive failures reach the ejection threshold; the caller must then call [`Checker::failing`].
    ///
    /// [`Checker::failing`]: crate::Checker::failing
    #[must_use = "if true, call `Checker::failing` to eject the member"]
    pub fn failed(&self, member: &Member<T>) -> bool {
        let failures = member.count_failure();
        self.rules.ejection.as_ref().is_some_and(|ejection| failures.is_multiple_of(ejection.failures.max(1)))
    }

    /// Publishes the members' current states to the workers.
    pub(crate) fn publish(&self) {
        self.eligible.store(Arc::new(EligibleMembers::new(&self.slots, &self.rules)));
    }
}
