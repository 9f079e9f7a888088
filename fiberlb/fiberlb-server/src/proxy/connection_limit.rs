//! Connection limits of listeners and of the process, across workers.
//!
//! Who finds no room waits in the kernel, but for one connection at each worker, which waits there. On a shared port, and beyond a
//! project's budget, connections are dropped and counted instead.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use tokio::sync::Notify;

use super::{Failure, Frontend, Route};
use crate::plan::Listener;

#[derive(Debug, Default)]
pub(crate) struct ConnectionLimit {
    taken: AtomicU32,
    changed: Notify,
}

/// The room for clients of all listeners. If they took every file that the process may open, nobody could reach a member any more. Clones are
/// of the same house.
#[derive(Debug, Clone)]
pub(crate) struct ProcessLimit {
    room: Arc<ConnectionLimit>,
    places: u32,
}

/// The place of one connection. It is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Arc<ConnectionLimit>);

impl ConnectionLimit {
    /// How many places are taken.
    pub(crate) fn taken(&self) -> u32 {
        self.taken.load(Relaxed)
    }

    /// Waits until there is room for one more. `places` says how many there are (0: any number); it is asked again after
    /// [`look`](Self::look).
    pub(crate) async fn enter(self: &Arc<Self>, places: impl Fn() -> u32) -> ConnectionPermit {
        loop {
            let mut changed = pin!(self.changed.notified());
            // From here on no place that becomes free is missed.
            changed.as_mut().enable();
            if self.take(places()) {
                return ConnectionPermit(Arc::clone(self));
            }
            changed.await;
        }
    }

    /// The same for who does not wait.
    pub(crate) fn try_enter(self: &Arc<Self>, places: u32) -> Option<ConnectionPermit> {
        self.take(places).then(|| ConnectionPermit(Arc::clone(self)))
    }

    fn take(&self, places: u32) -> bool {
        let more = |taken: u32| (places == 0 || taken < places).then_some(taken + 1);
        self.taken.fetch_update(Relaxed, Relaxed, more).is_ok()
    }

    /// Has all who wait look again.
    pub(crate) fn look(&self) {
        self.changed.notify_waiters();
    }
}

impl ProcessLimit {
    /// A house with as many places.
    pub(crate) fn new(places: u32) -> Self {
        Self { room: Arc::default(), places }
    }

    /// How many clients the project of a listener may have; 0: any number. Each takes a second file for its member, so with a quarter of the places
    /// a project leaves more than half of all files to the others.
    pub(crate) fn share(&self, listener: &Listener) -> u32 {
        let default = if listener.tenant.is_alone { 0 } else { self.places.div_ceil(4) };
        listener.tenant.connections_max.unwrap_or(default)
    }

    /// Charges a connection to the listener's project, or counts its refusal.
    pub(crate) fn charge_project(&self, route: &Route) -> Option<ConnectionPermit> {
        let permit = route.listener.tenant.room.try_enter(self.share(&route.listener));
        if permit.is_none() {
            route.counters.failed(&Failure::ProjectBudget);
        }
        permit
    }

    /// Charges a connection on a shared port to a listener and its project, or counts its refusal.
    pub(super) fn charge_shared(&self, frontend: &Frontend) -> Option<[ConnectionPermit; 2]> {
        let route = frontend.route();
        let Some(permit) = route.room.try_enter(frontend.places()) else {
            route.counters.failed(&Failure::ConnectionLimit);
            return None;
        };
        Some([permit, self.charge_project(&route)?])
    }

    /// Waits until there is room for one more client of a listener.
    pub(crate) async fn enter(&self, door: &Frontend) -> ConnectionPermit {
        self.room.enter(|| if door.is_closed() { 0 } else { self.places }).await
    }

    /// The same for who does not wait.
    pub(crate) fn try_enter(&self) -> Option<ConnectionPermit> {
        self.room.try_enter(self.places)
    }

    /// Has all who wait look again.
    pub(crate) fn look(&self) {
        self.room.look();
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Relaxed);
        self.0.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;

    use super::*;

    async fn enter(room: &Arc<ConnectionLimit>, places: &Cell<u32>) -> ConnectionPermit {
        room.enter(|| places.get()).await
    }

    #[tokio::test]
    async fn who_finds_no_room_waits_for_a_place_or_for_more_of_them() {
        let (room, places) = (Arc::new(ConnectionLimit::default()), Cell::new(2));
        let (first, _second) = (enter(&room, &places).await, enter(&room, &places).await);
        let mut waiting = pin!(enter(&room, &places));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(first);
        let _third = waiting.await;
        let mut waiting = pin!(enter(&room, &places));
        assert!(waiting.as_mut().now_or_never().is_none());
        places.set(3);
        room.look();
        let _fourth = waiting.await;
        assert_eq!(room.taken(), 3);
    }
}
