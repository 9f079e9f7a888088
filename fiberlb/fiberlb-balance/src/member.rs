//! A pool member, and the lock-free state that workers and the health checker share.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, Ordering::Relaxed},
    },
};

use crate::stats::Stats;

/// A backend server of a pool.
///
/// The same object is reused when the pool is replaced, so it keeps its health and load.
#[derive(Debug)]
pub struct Member<T> {
    /// The member's UUID, from `Uuid::as_u128`. The rotation is in ID order.
    pub id: u128,
    /// The caller's data about the member, such as its address.
    pub target: T,
    /// Traffic counters.
    pub stats: Stats,
    load: AtomicU32,
    failures: AtomicU32,
    state: AtomicU8,
}

/// Whether a member gets requests, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum State {
    /// No check has completed yet, or the pool has no monitor.
    Unchecked,
    /// Its checks succeed.
    Up,
    /// Its checks fail.
    Down,
    /// It is temporarily ejected because requests failed.
    Ejected,
    /// Its weight is 0, so it only finishes existing work.
    Drained,
    /// It is administratively disabled.
    Disabled,
}

/// Counts one request or connection towards a member's load until dropped.
#[derive(Debug)]
pub struct LoadGuard<T>(Arc<Member<T>>);

impl<T> Member<T> {
    /// Creates an unchecked, idle member.
    pub fn new(id: u128, target: T) -> Self {
        Self {
            id,
            target,
            stats: Stats::default(),
            load: AtomicU32::new(0),
            failures: AtomicU32::new(0),
            state: AtomicU8::new(State::Unchecked as u8),
        }
    }

    /// Call this before sending a request or opening a connection, and hold the guard until that ends.
    #[must_use = "the load is only counted while the guard is held"]
    pub fn begin(self: &Arc<Self>) -> LoadGuard<T> {
        self.load.fetch_add(1, Relaxed);
        self.stats.requests.fetch_add(1, Relaxed);
        LoadGuard(Arc::clone(self))
    }

    /// The number of active requests and connections, across all workers.
    pub fn load(&self) -> u32 {
        self.load.load(Relaxed)
    }

    /// Whether the member fails its health checks. Long-lived flows can use this to move to another member.
    pub fn is_down(&self) -> bool {
        self.state() == State::Down
    }

    /// The state that the checker set. Never [`State::Drained`] or [`State::Disabled`], which come from the
    /// pool's configuration.
    pub(crate) fn state(&self) -> State {
        let states = [State::Unchecked, State::Up, State::Down, State::Ejected];
        let number = usize::from(self.state.load(Relaxed));
        states.get(number).copied().unwrap_or(State::Unchecked)
    }

    /// Only the checker calls this.
    pub(crate) fn set_state(&self, state: State) {
        self.state.store(state as u8, Relaxed);
    }

    /// The number of consecutive failed requests.
    pub(crate) fn failures(&self) -> u32 {
        self.failures.load(Relaxed)
    }

    /// Counts a failed request, and returns the number of consecutive failures.
    pub(crate) fn count_failure(&self) -> u32 {
        self.failures.fetch_add(1, Relaxed).wrapping_add(1)
    }

    /// Skips redundant writes, because all workers read this cache line.
    pub(crate) fn set_failures(&self, failures: u32) {
        if self.failures() != failures {
            self.failures.store(failures, Relaxed);
        }
    }
}

impl<T> Deref for LoadGuard<T> {
    type Target = Arc<Member<T>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> Drop for LoadGuard<T> {
    fn drop(&mut self) {
        self.0.load.fetch_sub(1, Relaxed);
    }
}
