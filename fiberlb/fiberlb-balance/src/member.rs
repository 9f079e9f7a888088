//! A member: what workers and the checker tell each other of it, without locks.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, Ordering::Relaxed},
    },
};

use crate::stats::Stats;

/// A server that answers a pool's requests.
///
/// While its pool changes, it stays the same object, and so keeps its health and what it is busy with.
#[derive(Debug)]
pub struct Member<T> {
    /// A UUID as `Uuid::as_u128` gives it. Members have their turns in the order of their ids.
    pub id: u128,
    /// What the user of this crate needs to know of it, such as its address.
    pub target: T,
    /// Its traffic so far.
    pub stats: Stats,
    load: AtomicU32,
    failures: AtomicU32,
    state: AtomicU8,
}

/// Whether a member gets requests, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum State {
    /// No check has ended yet, or there is no monitor.
    Unchecked,
    /// Its checks succeed.
    Up,
    /// Its checks fail.
    Down,
    /// It is left out for a while, because requests failed.
    Ejected,
    /// Its weight is 0: it ends what it has begun.
    Drained,
    /// Its records say that it is not to be used.
    Disabled,
}

/// One thing that a member is busy with, a request or a connection. It counts for as long as it lives.
#[derive(Debug)]
pub struct Work<T>(Arc<Member<T>>);

impl<T> Member<T> {
    /// A member that was not checked yet and is busy with nothing.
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

    /// To be called before a request is sent or a connection made, and kept until it has ended.
    #[must_use = "it counts for as long as it lives"]
    pub fn begin(self: &Arc<Self>) -> Work<T> {
        self.load.fetch_add(1, Relaxed);
        self.stats.requests.fetch_add(1, Relaxed);
        Work(Arc::clone(self))
    }

    /// With how many things all workers together keep it busy.
    pub fn load(&self) -> u32 {
        self.load.load(Relaxed)
    }

    /// Whether its checks fail. Who is bound to a member for long may want to leave it then.
    pub fn is_down(&self) -> bool {
        self.state() == State::Down
    }

    /// What the checker found; never [`State::Drained`] or [`State::Disabled`], which its pool knows.
    pub(crate) fn state(&self) -> State {
        let states = [State::Unchecked, State::Up, State::Down, State::Ejected];
        let number = usize::from(self.state.load(Relaxed));
        states.get(number).copied().unwrap_or(State::Unchecked)
    }

    /// For the checker alone.
    pub(crate) fn set_state(&self, state: State) {
        self.state.store(state as u8, Relaxed);
    }

    /// Requests in a row that failed.
    pub(crate) fn failures(&self) -> u32 {
        self.failures.load(Relaxed)
    }

    /// A request failed; returns how many in a row.
    pub(crate) fn count_failure(&self) -> u32 {
        self.failures.fetch_add(1, Relaxed).wrapping_add(1)
    }

    /// Writes only when there is something new: all workers read what lies beside it.
    pub(crate) fn set_failures(&self, failures: u32) {
        if self.failures() != failures {
            self.failures.store(failures, Relaxed);
        }
    }
}

impl<T> Deref for Work<T> {
    type Target = Arc<Member<T>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> Drop for Work<T> {
    fn drop(&mut self) {
        self.0.load.fetch_sub(1, Relaxed);
    }
}
