//! Deprecated aliases of released names.

use std::{sync::Arc, time::Duration};

#[deprecated(note = "use `LoadGuard`")]
pub use crate::LoadGuard as Work;
use crate::{Checker, Member, MemberSlot, Pool, SelectionState};

/// The former name of [`MemberSlot`].
#[deprecated(note = "use `MemberSlot`")]
pub type Seat<T> = MemberSlot<T>;

/// The former name of [`SelectionState`].
#[deprecated(note = "use `SelectionState`")]
pub type Turn = SelectionState;

impl<T> Checker<T> {
    /// The former name of [`Self::expedite_next_check`].
    #[deprecated(note = "use `expedite_next_check`")]
    pub fn make_up(&mut self, now: Duration, id: u128, elapsed: Duration) {
        self.expedite_next_check(now, id, elapsed);
    }

    /// The former name of [`Self::has_changes`].
    #[deprecated(note = "use `has_changes`")]
    pub fn has_news(&self) -> bool {
        self.has_changes()
    }

    /// The former name of [`Self::generation`].
    #[deprecated(note = "use `generation`")]
    pub fn news(&self) -> u64 {
        self.generation()
    }
}

impl<T> Pool<T> {
    /// The former name of [`Self::selection_state`].
    #[deprecated(note = "use `selection_state`")]
    pub fn turn(&self, seed: u64) -> SelectionState {
        self.selection_state(seed)
    }

    /// The former name of [`Self::sticky_member`].
    #[deprecated(note = "use `sticky_member`")]
    pub fn known(&self, id: u128, tried: &[u128]) -> Option<&Arc<Member<T>>> {
        self.sticky_member(id, tried)
    }

    /// The former name of [`Self::maglev_table`].
    #[deprecated(note = "use `maglev_table`")]
    pub fn places(&self, are_backups: bool) -> Box<[u16]> {
        self.maglev_table(are_backups)
    }
}
