//! The instance status that users see: a state and the reason for it. Only [`Guests`] does I/O.
//!
//! An instance's record holds its desired state, and its node reports the actual state. While the node is
//! down, its last report cannot be trusted. Changes are asynchronous, and clients follow them as an
//! [`Operation`].

mod guests;
mod operation;

use plasmavmc_proto::v1::State;

pub(crate) use self::{
    guests::{Guests, Observation},
    operation::{CancelAction, Operation, Outcome, RequestedChange},
};
use crate::metadata::records::{GuestRecord, GuestState, InstanceRecord};

/// An instance's status as shown to users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceStatus {
    pub(crate) state: State,
    /// The reason for the state, or the current activity. May be empty.
    pub(crate) reason: String,
    /// When the state began, or 0 if unknown.
    pub(crate) since_unix_ms: u64,
    /// The latest generation that the node has applied or given up on.
    pub(crate) generation: u64,
    /// Whether the node gave up on that generation.
    pub(crate) has_failed: bool,
    /// The progress of the current activity.
    pub(crate) percent: u8,
}

impl InstanceStatus {
    /// Derives the status from the node's report, if there is one, and from whether the node is up.
    pub(crate) fn new(record: &InstanceRecord, guest: Option<GuestRecord>, is_node_up: bool) -> Self {
        let node = &record.machine;
        let Some(GuestRecord {
            refusal,
            generation,
            state,
            reason,
            percent,
            since_unix_ms,
            is_unresponsive,
            ..
        }) = guest
        else {
            let reason = match (is_node_up, record.is_going) {
                (true, _) => format!("waiting for node {node} to begin"),
                (false, false) => {
                    format!("node {node} is down; it will prepare the instance when it is back")
                }
                (false, true) => blocked_deletion_reason(node),
            };
            let state = if record.is_going { State::Deleting } else { State::Preparing };
            let since_unix_ms = record.changed_unix_ms;
            return Self { state, reason, since_unix_ms, generation: 0, has_failed: false, percent: 0 };
        };
        let has_failed = state == GuestState::Failed || refusal.is_some();
        let reason = refusal.filter(|_| !is_unresponsive).unwrap_or(reason);
        let reported =
            Self { state: api_state(state), reason, since_unix_ms, generation, has_failed, percent };
        match (record.is_going, is_node_up) {
            (true, true) => Self { state: State::Deleting, ..reported },
            (true, false) => {
                Self { state: State::Deleting, reason: blocked_deletion_reason(node), ..reported }
            }
            (false, true) if is_unresponsive => Self { state: State::Unknown, since_unix_ms: 0, ..reported },
            (false, true) => reported,
            (false, false) => {
                let reason = format!("node {node} is down; {}", describe_last_state(state));
                Self { state: State::Unknown, reason, since_unix_ms: 0, ..reported }
            }
        }
    }
}

fn api_state(state: GuestState) -> State {
    match state {
        GuestState::Preparing => State::Preparing,
        GuestState::Running => State::Running,
        GuestState::Paused => State::Paused,
        GuestState::Stopping => State::Stopping,
        GuestState::Off => State::Off,
        GuestState::Failed => State::Failed,
    }
}

/// Explains that a deletion is waiting for a node that is down, and what an operator can do.
fn blocked_deletion_reason(node: &str) -> String {
    format!(
        "node {node} is down; it deletes the instance when it is back. If it is lost for good: photon node remove {node} --service vm"
    )
}

/// Describes the last reported state of an instance whose node is down.
fn describe_last_state(state: GuestState) -> &'static str {
    match state {
        GuestState::Preparing => "the instance was being prepared",
        GuestState::Running => "the instance was running",
        GuestState::Paused => "the instance was paused",
        GuestState::Stopping => "the instance was being switched off",
        GuestState::Off => "the instance was off",
        GuestState::Failed => "the instance had failed",
    }
}

#[cfg(test)]
mod tests;
