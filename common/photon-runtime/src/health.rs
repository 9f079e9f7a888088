//! Process readiness: named conditions, each reported by the component that owns it. Draining overrides them.
//!
//! A condition starts unmet, so a missing report never makes the process look ready. `/readyz` and gRPC
//! health read the same state, so they cannot disagree.

mod grpc;
mod rehearsal;
mod report;
mod warning;

use std::{
    collections::BTreeMap,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use serde::Serialize;
use tokio::sync::watch;

pub(crate) use self::{grpc::Server, report::ProcessInfo};
pub use self::{
    rehearsal::{OVERDUE_NOTICE, REHEARSAL_WAIT, REHEARSE_METADATA, Rehearsal},
    report::PROCESS_METADATA,
    warning::Warning,
};

/// The readiness of the process. Clones share the state.
#[derive(Debug, Clone)]
pub struct Health {
    readiness: watch::Sender<Readiness>,
    details: warning::Details,
    rehearsals: Arc<rehearsal::Rehearsals>,
}

// These traits are released. The locks lack them, but a panic cannot leave their contents half updated.
impl UnwindSafe for Health {}
impl RefUnwindSafe for Health {}

/// A snapshot of the process's readiness, as `/readyz` reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Readiness {
    /// Whether the process is shutting down. A draining process is never ready.
    pub draining: bool,
    /// The conditions, keyed by name.
    pub conditions: BTreeMap<&'static str, State>,
}

/// The state of one condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct State {
    /// Whether the condition is met.
    pub ok: bool,
    /// The reason why the condition is unmet, or an informational note if it is met.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A handle for reporting the state of one condition.
#[derive(Debug, Clone)]
pub struct Condition {
    name: &'static str,
    health: Health,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            readiness: watch::Sender::new(Readiness::default()),
            details: Arc::default(),
            rehearsals: Arc::default(),
        }
    }
}

impl Readiness {
    /// Whether all conditions are met and the process is not draining.
    pub fn is_ready(&self) -> bool {
        !self.draining && self.conditions.values().all(|state| state.ok)
    }
}

impl Health {
    /// Adds a condition, which is unmet until it is reported through the returned handle.
    pub fn condition(&self, name: &'static str) -> Condition {
        let condition = Condition { name, health: self.clone() };
        condition.not_ready("not reported yet");
        condition
    }

    /// Returns the current readiness.
    pub fn readiness(&self) -> Readiness {
        self.readiness.borrow().clone()
    }

    /// Subscribes to readiness changes.
    pub fn watch(&self) -> watch::Receiver<Readiness> {
        self.readiness.subscribe()
    }

    pub(crate) fn drain(&self) {
        self.readiness.send_modify(|readiness| readiness.draining = true);
    }
}

impl Condition {
    /// Marks the condition as met.
    pub fn ok(&self) {
        self.set(State { ok: true, reason: None });
    }

    /// Marks the condition as met, with a note such as the age of the data.
    pub fn ok_with(&self, note: impl Into<String>) {
        self.set(State { ok: true, reason: Some(note.into()) });
    }

    /// Marks the condition as unmet.
    pub fn not_ready(&self, reason: impl Into<String>) {
        self.set(State { ok: false, reason: Some(reason.into()) });
    }

    fn set(&self, state: State) {
        self.health.readiness.send_if_modified(|readiness| {
            let previous = readiness.conditions.insert(self.name, state);
            previous.as_ref() != readiness.conditions.get(self.name)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_only_when_all_conditions_are_met() {
        let health = Health::default();
        let raft = health.condition("raft");
        let disk = health.condition("disk");
        raft.ok();
        assert!(!health.readiness().is_ready());
        disk.ok_with("80 % full");
        assert!(health.readiness().is_ready());
        raft.not_ready("no leader");
        assert_eq!(health.readiness().conditions["raft"].reason.as_deref(), Some("no leader"));
        assert!(!health.readiness().is_ready());
    }

    #[test]
    fn draining_overrides_conditions() {
        let health = Health::default();
        let condition = health.condition("raft");
        health.drain();
        condition.ok();
        assert!(!health.readiness().is_ready());
    }

    #[test]
    fn repeated_report_does_not_notify_watchers() {
        let health = Health::default();
        let condition = health.condition("raft");
        let mut watch = health.watch();
        condition.ok();
        watch.mark_unchanged();
        condition.ok();
        assert!(!watch.has_changed().unwrap());
    }
}
