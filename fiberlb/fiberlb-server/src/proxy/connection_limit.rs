//! Connection limits of listeners and of the process, across workers.
//!
//! At the limit, each worker holds one accepted connection and the rest wait in the kernel's backlog. On a
//! shared port, and beyond a project's budget, connections are dropped and counted instead.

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
    in_use: AtomicU32,
    changed: Notify,
}

/// Limits client connections across all listeners, so that file descriptors remain for member connections.
/// Clones share the count.
#[derive(Debug, Clone)]
pub(crate) struct ProcessLimit {
    connections: Arc<ConnectionLimit>,
    capacity: u32,
}

/// A permit for one connection, released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Arc<ConnectionLimit>);

impl ConnectionLimit {
    /// The number of permits in use.
    pub(crate) fn in_use(&self) -> u32 {
        self.in_use.load(Relaxed)
    }

    /// Waits for a permit. `capacity` returns the limit (0 is unlimited), and is called again after
    /// [`wake_waiters`](Self::wake_waiters).
    pub(crate) async fn acquire(self: &Arc<Self>, capacity: impl Fn() -> u32) -> ConnectionPermit {
        loop {
            let mut changed = pin!(self.changed.notified());
            // Register before checking, so that no release is missed.
            changed.as_mut().enable();
            if self.try_increment(capacity()) {
                return ConnectionPermit(Arc::clone(self));
            }
            changed.await;
        }
    }

    /// Returns a permit if one is available now.
    pub(crate) fn try_acquire(self: &Arc<Self>, capacity: u32) -> Option<ConnectionPermit> {
        self.try_increment(capacity).then(|| ConnectionPermit(Arc::clone(self)))
    }

    fn try_increment(&self, capacity: u32) -> bool {
        let increment = |in_use: u32| (capacity == 0 || in_use < capacity).then_some(in_use + 1);
        self.in_use.try_update(Relaxed, Relaxed, increment).is_ok()
    }

    /// Wakes all waiters so that they check the limit again.
    pub(crate) fn wake_waiters(&self) {
        self.changed.notify_waiters();
    }
}

impl ProcessLimit {
    pub(crate) fn new(capacity: u32) -> Self {
        Self { connections: Arc::default(), capacity }
    }

    /// The connection budget of a listener's project; 0 is unlimited. Each client needs a second file
    /// descriptor for its member, so the default of a quarter leaves more than half of the descriptors to
    /// other projects.
    pub(crate) fn project_budget(&self, listener: &Listener) -> u32 {
        let default = if listener.tenant.is_only_tenant { 0 } else { self.capacity.div_ceil(4) };
        listener.tenant.connections_max.unwrap_or(default)
    }

    /// Charges a connection to the listener's project, or counts its refusal.
    pub(crate) fn charge_project(&self, route: &Route) -> Option<ConnectionPermit> {
        let permit = route.listener.tenant.connections.try_acquire(self.project_budget(&route.listener));
        if permit.is_none() {
            route.counters.record_failure(&Failure::ProjectBudget);
        }
        permit
    }

    /// Charges a connection on a shared port to a listener and its project, or counts its refusal.
    pub(super) fn charge_shared(&self, frontend: &Frontend) -> Option<[ConnectionPermit; 2]> {
        let route = frontend.route();
        let Some(permit) = route.connection_limit.try_acquire(frontend.connections_max()) else {
            route.counters.record_failure(&Failure::ConnectionLimit);
            return None;
        };
        Some([permit, self.charge_project(&route)?])
    }

    /// Waits for a permit. The limit does not apply once the frontend is closed.
    pub(crate) async fn acquire(&self, frontend: &Frontend) -> ConnectionPermit {
        self.connections.acquire(|| if frontend.is_closed() { 0 } else { self.capacity }).await
    }

    /// Returns a permit if one is available now.
    pub(crate) fn try_acquire(&self) -> Option<ConnectionPermit> {
        self.connections.try_acquire(self.capacity)
    }

    /// Wakes all waiters so that they check the limit again.
    pub(crate) fn wake_waiters(&self) {
        self.connections.wake_waiters();
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.in_use.fetch_sub(1, Relaxed);
        self.0.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;

    use super::*;

    async fn acquire(limit: &Arc<ConnectionLimit>, capacity: &Cell<u32>) -> ConnectionPermit {
        limit.acquire(|| capacity.get()).await
    }

    #[tokio::test]
    async fn acquire_waits_for_release_or_higher_limit() {
        let limit = Arc::new(ConnectionLimit::default());
        let capacity = Cell::new(2);
        let first = acquire(&limit, &capacity).await;
        let _second = acquire(&limit, &capacity).await;
        let mut waiting = pin!(acquire(&limit, &capacity));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(first);
        let _third = waiting.await;
        let mut waiting = pin!(acquire(&limit, &capacity));
        assert!(waiting.as_mut().now_or_never().is_none());
        capacity.set(3);
        limit.wake_waiters();
        let _fourth = waiting.await;
        assert_eq!(limit.in_use(), 3);
    }
}
