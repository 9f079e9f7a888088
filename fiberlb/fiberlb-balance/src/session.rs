//! Session persistence.

use std::sync::Arc;

use crate::{
    member::{Member, State},
    pool::Pool,
};

impl<T> Pool<T> {
    /// Returns the member with this ID if it still serves its existing clients. A drained member does. A
    /// member that is down only does while the pool fails open.
    ///
    /// As in [`choose`](Self::choose), members in `tried` are excluded.
    pub fn sticky_member(&self, id: u128, tried: &[u128]) -> Option<&Arc<Member<T>>> {
        let position = self.position(id)?;
        let slot = &self.slots[position];
        let is_serving = match slot.member.state() {
            State::Unchecked | State::Up => slot.is_enabled,
            _ => self.eligible.load().is_eligible[position],
        };
        (is_serving && !tried.contains(&id)).then_some(&slot.member)
    }
}
