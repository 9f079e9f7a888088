//! Operations, which track the asynchronous changes of instances.
//!
//! Each change of an instance has a generation number, and the node reports the generation that it has
//! applied. An operation is therefore just an instance ID and a generation: it needs no record of its own and
//! no explicit completion.

use std::{fmt, str::FromStr};

use plasmavmc_proto::v1::State;
use uuid::Uuid;

use super::InstanceStatus;
use crate::metadata::records::{InstanceRecord, Power};

/// How long a node may take to apply a change, in addition to the guest's shutdown timeout. It allows for
/// fetching a large image from remote storage.
const CHANGE_TIMEOUT_MS: u64 = 30 * 60 * 1_000;

/// The timeout for a move or a restore from a backup, which may copy terabytes.
const COPY_TIMEOUT_MS: u64 = 48 * 3_600 * 1_000;

/// The transition of an instance to one of its generations. Its `Display` form is the operation's ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) instance: Uuid,
    pub(crate) generation: u64,
}

/// The change that an operation applies. An instance's record describes only the latest one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedChange {
    pub(crate) change: String,
    pub(crate) began_unix_ms: u64,
    /// The operation counts as failed if it is not done by this time.
    pub(crate) deadline_unix_ms: u64,
    power: Power,
}

/// How to cancel an unfinished operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelAction {
    /// Delete the instance that is being created.
    Delete,
    /// Keep running the instance that is being stopped.
    KeepRunning,
    /// Keep the instance that is being moved on its current node.
    CancelMove,
}

/// The state of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Running,
    Done,
    /// Holds the failure reason.
    Failed(String),
    /// A newer, conflicting change has replaced the operation.
    Superseded,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { instance, generation } = self;
        write!(f, "{instance}.{generation}")
    }
}

impl FromStr for Operation {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (instance, generation) = text.split_once('.').ok_or(())?;
        let instance = instance.parse().map_err(|_no_id| ())?;
        let generation = generation.parse().map_err(|_no_number| ())?;
        Ok(Self { instance, generation })
    }
}

impl RequestedChange {
    /// Returns the latest change of an instance.
    pub(crate) fn latest(record: &InstanceRecord) -> Self {
        let InstanceRecord { change, changed_unix_ms: began_unix_ms, patience_s, power, .. } = record;
        let copies_disks = change == "move" || (change == "create" && record.image.is_none());
        let base_timeout_ms = if copies_disks { COPY_TIMEOUT_MS } else { CHANGE_TIMEOUT_MS };
        let timeout_ms = base_timeout_ms + 1_000 * u64::from(*patience_s);
        let deadline_unix_ms = began_unix_ms.saturating_add(timeout_ms);
        Self { change: change.clone(), began_unix_ms: *began_unix_ms, deadline_unix_ms, power: *power }
    }

    /// Returns how to cancel this change while it is in progress, or the reason why that is impossible.
    pub(crate) fn cancel_action(&self, state: State) -> Result<CancelAction, &'static str> {
        match (self.change.as_str(), state) {
            ("create", _) => Ok(CancelAction::Delete),
            ("stop", State::Running | State::Stopping) => Ok(CancelAction::KeepRunning),
            ("stop", _) => Err("the guest is no longer running; start the instance instead"),
            ("restart", _) => Err("the guest is already shutting down, and will then be started again"),
            ("move", _) => Ok(CancelAction::CancelMove),
            ("rebuild", _) => Err("the boot disk may already have been replaced"),
            ("delete", _) => Err("a deletion cannot be undone"),
            ("restore", _) => Err("partly restored disks are unusable; restore another snapshot instead"),
            _ => Err("the change completes too quickly to be cancelled; change the instance back instead"),
        }
    }
}

impl Operation {
    /// Returns this operation's change, if it is still the latest one in `record`.
    pub(crate) fn requested_change(self, record: &InstanceRecord) -> Option<RequestedChange> {
        (record.generation == self.generation).then(|| RequestedChange::latest(record))
    }

    /// Determines the operation's state. If its own change is no longer known, the record's latest change
    /// decides whether it was superseded.
    pub(crate) fn outcome(
        self,
        requested: Option<&RequestedChange>,
        (record, status): (&InstanceRecord, &InstanceStatus),
        now_unix_ms: u64,
    ) -> Outcome {
        let is_superseded = record.generation > self.generation && supersedes(record, requested);
        if status.generation < self.generation {
            let is_overdue = requested.is_some_and(|requested| now_unix_ms >= requested.deadline_unix_ms);
            return match (is_superseded, is_overdue) {
                (true, _) => Outcome::Superseded,
                (false, true) => Outcome::Failed(format!("it took too long; {}", status.reason)),
                (false, false) => Outcome::Running,
            };
        }
        match status.generation > self.generation && is_superseded {
            true => Outcome::Superseded,
            false if status.has_failed => Outcome::Failed(status.reason.clone()),
            false => Outcome::Done,
        }
    }
}

/// Returns whether the current desired state conflicts with an earlier change. Most changes are cumulative
/// and do not conflict.
fn supersedes(record: &InstanceRecord, requested: Option<&RequestedChange>) -> bool {
    record.is_going
        || match requested {
            Some(requested) => is_power_change(&requested.change) && requested.power != record.power,
            None => is_power_change(&record.change),
        }
}

fn is_power_change(change: &str) -> bool {
    matches!(change, "create" | "start" | "stop" | "restart" | "pause" | "resume")
}
