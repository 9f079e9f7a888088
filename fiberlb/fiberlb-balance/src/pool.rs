//! A pool: its members as its records have them, and what workers ask and tell it.

use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::{
    maglev::Table,
    member::{Member, State},
    roster::{Roster, takers},
    rules::{Algorithm, Rules},
};

/// Members that share the requests of a listener.
///
/// Only the health of members changes in it, and that is the [`Checker`](crate::Checker)'s to say. When the records change, another pool
/// is made with the same [`Member`]s.
#[derive(Debug)]
pub struct Pool<T> {
    pub(crate) rules: Rules,
    /// In the order of the members' ids.
    pub(crate) seats: Box<[Seat<T>]>,
    /// For algorithms by address; like the wheels of the roster, first without the backups and then for them.
    pub(crate) tables: [Table; 2],
    pub(crate) roster: ArcSwap<Roster>,
}

/// A member's seat in a pool: what the pool's records say of it.
#[derive(Debug)]
pub struct Seat<T> {
    /// Who sits there.
    pub member: Arc<Member<T>>,
    /// How much it gets, compared with others; Octavia has 0 to 256. With 0 it gets no new requests.
    pub weight: u16,
    /// It gets requests only when there is no other member to take them.
    pub is_backup: bool,
    /// Octavia's `admin_state_up`. Otherwise it gets no requests and no checks.
    pub is_enabled: bool,
}

impl<T> Seat<T> {
    /// A seat with weight 1.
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
    /// A pool of these members. If two have the same id, the first one counts.
    ///
    /// A member that is in the pool already should be that pool's [`member`](Self::member) again, and not a new one.
    pub fn new(rules: Rules, seats: impl IntoIterator<Item = Seat<T>>) -> Self {
        let mut seats: Vec<Seat<T>> = seats.into_iter().collect();
        seats.sort_by_key(|seat| seat.member.id);
        seats.dedup_by_key(|seat| seat.member.id);
        let tables = match rules.algorithm {
            Algorithm::SourceIp | Algorithm::SourceIpPort => takers(&seats).map(|takers| Table::new(&takers)),
            _ => Default::default(),
        };
        let roster = ArcSwap::from_pointee(Roster::new(&seats, &rules));
        Self { rules, seats: seats.into(), tables, roster }
    }

    /// The member with this id.
    pub fn member(&self, id: u128) -> Option<&Arc<Member<T>>> {
        self.position(id).map(|position| &self.seats[position].member)
    }

    pub(crate) fn position(&self, id: u128) -> Option<usize> {
        self.seats.binary_search_by_key(&id, |seat| seat.member.id).ok()
    }

    /// A member has answered a request, with whatever status.
    pub fn answered(&self, member: &Member<T>) {
        member.set_failures(0);
    }

    /// A member could not be connected to, or has not answered a request. If this returns true, [`Checker::failing`] is to be called:
    /// as many requests failed in a row as the rules allow.
    ///
    /// [`Checker::failing`]: crate::Checker::failing
    #[must_use = "the checker leaves out members that fail"]
    pub fn failed(&self, member: &Member<T>) -> bool {
        let failures = member.count_failure();
        self.rules.ejection.as_ref().is_some_and(|ejection| failures.is_multiple_of(ejection.failures.max(1)))
    }

    /// Tells the workers what the members' states are now.
    pub(crate) fn publish(&self) {
        self.roster.store(Arc::new(Roster::new(&self.seats, &self.rules)));
    }
}
