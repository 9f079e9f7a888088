//! The operation history, recorded before each request and after its response.
//!
//! Time is a logical counter that every call and return advances, so their order never depends on clocks. An
//! unanswered request has no return time: it may take effect at any time after its call, or never.

use std::{
    io::Write as _,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use anyhow::Result;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The return time of a request whose outcome is unknown.
pub(super) const NEVER: u64 = u64::MAX;

/// The prefix of the register keys, which are checked for linearizability one by one.
pub(super) const REGISTER_PREFIX: &str = "register/";

/// The prefix of keys attached to leases. The store itself deletes them.
pub(super) const LEASE_PREFIX: &str = "lease/";

/// A request on versioned keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Action {
    /// Reads the key.
    Get,
    /// Reads all keys that have the key as their prefix.
    List,
    /// Writes unconditionally.
    Put(String),
    /// Writes if the record is at the version.
    Swap(u64, String),
    /// Deletes if the record is at the version.
    Delete(u64),
    /// Writes the same value to this and the other key, atomically.
    Pair(String, String),
    /// Atomically writes several keys, including this one, if each is at its expected version.
    SwapAll(Vec<Swap>),
}

/// One conditional write of an atomic batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Swap {
    pub(super) key: String,
    /// The expected version.
    pub(super) expected: u64,
    /// The new value.
    pub(super) value: String,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// A read: version (0: absent), value, and the namespace's revision.
    Found(u64, String, u64),
    /// A read that does not report the namespace's revision: version (0 if absent) and value.
    Observed(u64, String),
    /// A list: the keys with their versions, and the revision that was read.
    Listed(Vec<(String, u64)>, u64),
    /// A write took effect at this revision.
    Done(u64),
    /// The record was at this version instead.
    Conflict(u64),
    /// The request definitely had no effect.
    Failed(String),
    /// The request may or may not have taken effect.
    Unknown(String),
}

/// A recorded request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Operation {
    pub(super) client: u32,
    pub(super) key: String,
    pub(super) action: Action,
    pub(super) outcome: Outcome,
    /// The logical time of the call.
    pub(super) called: u64,
    /// The logical time of the response, or [`NEVER`] if the outcome is unknown.
    pub(super) returned: u64,
    /// The time of the call in milliseconds since the start of the run.
    pub(super) at_ms: u64,
}

impl Operation {
    /// The written value, if the operation writes exactly one.
    pub(super) fn value(&self) -> Option<&str> {
        match &self.action {
            Action::Put(value) | Action::Swap(_, value) | Action::Pair(_, value) => Some(value),
            Action::Get | Action::List | Action::Delete(_) | Action::SwapAll(_) => None,
        }
    }

    /// All written values.
    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        let swaps = if let Action::SwapAll(swaps) = &self.action { swaps.as_slice() } else { &[] };
        self.value().into_iter().chain(swaps.iter().map(|swap| swap.value.as_str()))
    }

    /// Whether the operation is a write that was, or may have been, committed.
    pub(super) fn may_have_written(&self) -> bool {
        !matches!(self.action, Action::Get | Action::List)
            && matches!(self.outcome, Outcome::Done(_) | Outcome::Unknown(_))
    }
}

/// A request to an Eventual namespace. Values are unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) enum RawAction {
    Put(String),
    Delete,
    /// Reads from the node in this slot, within the client's session.
    Get(usize),
}

/// The outcome of a request to an Eventual namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) enum RawOutcome {
    /// A write took effect with this timestamp.
    Done(u64),
    /// The timestamp and value that were read, or `None` if the record is absent.
    Found(Option<(u64, String)>),
    /// The request definitely had no effect.
    Failed(String),
    /// The request may or may not have taken effect.
    Unknown(String),
}

/// A recorded request to an Eventual namespace. Each client's requests are sequential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RawOperation {
    pub(super) client: u32,
    pub(super) key: String,
    pub(super) action: RawAction,
    pub(super) outcome: RawOutcome,
    /// The time of the call in milliseconds since the start of the run.
    pub(super) at_ms: u64,
}

/// Collects the operations of all clients.
#[derive(Debug)]
pub(super) struct Recorder {
    started: Instant,
    tick: AtomicU64,
    operations: Mutex<Vec<Operation>>,
    raw: Mutex<Vec<RawOperation>>,
    /// Acknowledged writes, in both Strong and Eventual namespaces.
    acknowledged: AtomicU64,
    /// Requests that failed or have an unknown outcome.
    failed: AtomicU64,
    /// When the latest acknowledged write of a Strong namespace was sent, by [`Recorder::now_ms`].
    acknowledged_call_ms: AtomicU64,
    /// The start and end of each fault.
    fault_windows_ms: Mutex<Vec<(u64, u64)>>,
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            tick: AtomicU64::new(1),
            operations: Mutex::default(),
            raw: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            acknowledged_call_ms: AtomicU64::new(0),
            fault_windows_ms: Mutex::default(),
        }
    }

    /// Milliseconds since the start of the run.
    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the logical time and advances it.
    pub(super) fn tick(&self) -> u64 {
        self.tick.fetch_add(1, Ordering::SeqCst)
    }

    /// The number of requests that completed without an error.
    pub(super) fn completed_count(&self) -> u64 {
        let failed = self.failed.load(Ordering::SeqCst);
        let recorded = self.operations.lock().len() + self.raw.lock().len();
        (recorded as u64).saturating_sub(failed)
    }

    /// Returns the numbers of acknowledged writes and of failed requests.
    pub(super) fn totals(&self) -> (u64, u64) {
        (self.acknowledged.load(Ordering::SeqCst), self.failed.load(Ordering::SeqCst))
    }

    /// When the latest acknowledged write was sent.
    pub(super) fn acknowledged_call_ms(&self) -> u64 {
        self.acknowledged_call_ms.load(Ordering::SeqCst)
    }

    /// Records an operation that has just returned.
    pub(super) fn record(&self, mut operation: Operation) {
        operation.returned = self.tick();
        match operation.outcome {
            Outcome::Done(_) => {
                self.acknowledged.fetch_add(1, Ordering::SeqCst);
                self.acknowledged_call_ms.fetch_max(operation.at_ms, Ordering::SeqCst);
            }
            Outcome::Unknown(_) => {
                operation.returned = NEVER;
                self.failed.fetch_add(1, Ordering::SeqCst);
            }
            Outcome::Failed(_) => {
                self.failed.fetch_add(1, Ordering::SeqCst);
            }
            Outcome::Found(..) | Outcome::Observed(..) | Outcome::Listed(..) | Outcome::Conflict(_) => {}
        }
        self.operations.lock().push(operation);
    }

    /// Records an operation on an Eventual namespace.
    pub(super) fn record_raw(&self, operation: RawOperation) {
        match operation.outcome {
            RawOutcome::Done(_) => {
                self.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            RawOutcome::Failed(_) | RawOutcome::Unknown(_) => {
                self.failed.fetch_add(1, Ordering::SeqCst);
            }
            RawOutcome::Found(_) => {}
        }
        self.raw.lock().push(operation);
    }

    /// Records a fault that lasted from `since_ms` until now.
    pub(super) fn record_fault(&self, since_ms: u64) {
        self.fault_windows_ms.lock().push((since_ms, self.now_ms()));
    }

    /// The start and end of each fault, in milliseconds.
    pub(super) fn fault_windows(&self) -> Vec<(u64, u64)> {
        self.fault_windows_ms.lock().clone()
    }

    /// All recorded operations, in call order.
    pub(super) fn operations(&self) -> Vec<Operation> {
        let mut operations = self.operations.lock().clone();
        operations.sort_by_key(|operation| operation.called);
        operations
    }

    /// All operations on Eventual namespaces. Each client's operations are in order.
    pub(super) fn raw_operations(&self) -> Vec<RawOperation> {
        self.raw.lock().clone()
    }
}

/// Writes `values` as JSON Lines.
pub(super) fn save<T: Serialize>(path: &Path, values: &[T]) -> Result<()> {
    let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
    for value in values {
        serde_json::to_writer(&mut file, value)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}
