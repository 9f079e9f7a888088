//! The ordered history of client requests and responses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use flaredb_engine::{RevisionEvents, ScanPage, Versioned};

/// A key and its new value, or `None` for a deletion.
pub(crate) type Change = (Bytes, Option<Bytes>);

/// The request of an operation.
#[derive(Clone, Debug)]
pub(crate) enum OpKind {
    /// A batch of writes guarded by compares. A single put or delete is a batch of one.
    Write {
        compares: Vec<(Bytes, u64)>,
        writes: Vec<Change>,
    },
    Get(Bytes),
    Scan(Option<u64>),
    /// An eventual write.
    Raw {
        key: Bytes,
        value: Option<Bytes>,
        ts: u64,
        origin: u64,
    },
}

/// The outcome of an operation, as the client saw it.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The write was applied at this revision.
    Done(u64),
    /// The write was not applied, because these keys had these versions.
    Conflicts(Vec<(Bytes, u64)>),
    /// The operation failed and had no effect.
    Failed,
    /// The write may have been applied, or may be applied later.
    Unknown,
    Record(Option<Versioned>, u64),
    Page(ScanPage),
}

/// A client operation. Its times come from a logical clock that ticks whenever an operation starts or ends.
#[derive(Clone, Debug)]
pub(crate) struct Op {
    pub(crate) client: u64,
    pub(crate) start_time: u64,
    /// `u64::MAX` while the operation is in flight, and permanently if its outcome is unknown.
    pub(crate) end_time: u64,
    pub(crate) kind: OpKind,
    pub(crate) outcome: Outcome,
}

/// The client history of a run. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    time: u64,
    ops: Vec<Op>,
    /// The revisions that each watcher received.
    watch_logs: Vec<Vec<RevisionEvents>>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the start of an operation, and returns its index.
    pub(crate) fn begin(&self, client: u64, build_kind: impl FnOnce(usize) -> OpKind) -> usize {
        let mut inner = self.lock();
        inner.time += 1;
        let index = inner.ops.len();
        let start_time = inner.time;
        let op =
            Op { client, start_time, end_time: u64::MAX, kind: build_kind(index), outcome: Outcome::Unknown };
        inner.ops.push(op);
        index
    }

    pub(crate) fn end(&self, index: usize, outcome: Outcome) {
        let mut inner = self.lock();
        inner.time += 1;
        let end_time = if matches!(outcome, Outcome::Unknown) { u64::MAX } else { inner.time };
        if let Some(op) = inner.ops.get_mut(index) {
            op.outcome = outcome;
            op.end_time = end_time;
        }
    }

    pub(crate) fn ops(&self) -> Vec<Op> {
        self.lock().ops.clone()
    }

    /// Registers a watcher, and returns its index.
    pub(crate) fn add_watcher(&self) -> usize {
        let mut inner = self.lock();
        inner.watch_logs.push(Vec::new());
        inner.watch_logs.len() - 1
    }

    pub(crate) fn record_watch_events(&self, watcher: usize, revisions: Vec<RevisionEvents>) {
        if let Some(log) = self.lock().watch_logs.get_mut(watcher) {
            log.extend(revisions);
        }
    }

    pub(crate) fn watch_logs(&self) -> Vec<Vec<RevisionEvents>> {
        self.lock().watch_logs.clone()
    }
}
