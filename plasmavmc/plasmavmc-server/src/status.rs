//! An instance as people see it: what it does, and why. Pure but for [`Guests`].
//!
//! A record says what is wanted of an instance, and its machine writes down what it makes of that. If the machine is away, what it has written last
//! says nothing any more. What is to change takes time, and people watch it as an [`Operation`].

mod guests;
mod operation;

use plasmavmc_proto::v1::State;

pub(crate) use self::{
    guests::{Guests, Observation},
    operation::{Operation, Order, Outcome, Remedy},
};
use crate::metadata::records::{GuestRecord, GuestState, InstanceRecord};

/// What an instance does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceStatus {
    pub(crate) state: State,
    /// Why, or what is being done; empty: there is nothing to say.
    pub(crate) reason: String,
    /// 0: nobody knows.
    pub(crate) since_unix_ms: u64,
    /// The generation that its machine has made real, or has given up.
    pub(crate) generation: u64,
    /// It has given it up.
    pub(crate) has_failed: bool,
    /// How much is done of what is being done.
    pub(crate) percent: u8,
}

impl InstanceStatus {
    /// By what its machine says of it, if it says anything, and if the machine is there.
    pub(crate) fn new(record: &InstanceRecord, guest: Option<GuestRecord>, is_there: bool) -> Self {
        let machine = &record.machine;
        let Some(GuestRecord { refusal, generation, state, reason, percent, since_unix_ms }) = guest else {
            let reason = match (is_there, record.is_going) {
                (true, _) => format!("waiting for node {machine} to begin"),
                (false, false) => format!("node {machine} is down; it begins when it is back"),
                (false, true) => undeleted(machine),
            };
            let state = if record.is_going { State::Deleting } else { State::Preparing };
            let since_unix_ms = record.changed_unix_ms;
            return Self { state, reason, since_unix_ms, generation: 0, has_failed: false, percent: 0 };
        };
        let has_failed = state == GuestState::Failed || refusal.is_some();
        let reason = refusal.unwrap_or(reason);
        let known = Self { state: shown(state), reason, since_unix_ms, generation, has_failed, percent };
        match (record.is_going, is_there) {
            (true, true) => Self { state: State::Deleting, ..known },
            (true, false) => Self { state: State::Deleting, reason: undeleted(machine), ..known },
            (false, true) => known,
            (false, false) => {
                let reason = format!("node {machine} is down; {}", last(state));
                Self { state: State::Unknown, reason, since_unix_ms: 0, ..known }
            }
        }
    }
}

fn shown(state: GuestState) -> State {
    match state {
        GuestState::Preparing => State::Preparing,
        GuestState::Running => State::Running,
        GuestState::Paused => State::Paused,
        GuestState::Stopping => State::Stopping,
        GuestState::Off => State::Off,
        GuestState::Failed => State::Failed,
    }
}

/// Why an instance is still being deleted whose machine is away, and what an operator can do about it.
fn undeleted(machine: &str) -> String {
    format!(
        "node {machine} is down; it deletes the instance when it is back. If it is lost for good: photon vm machine remove {machine}"
    )
}

/// What is known of an instance whose machine is away.
fn last(state: GuestState) -> &'static str {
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
