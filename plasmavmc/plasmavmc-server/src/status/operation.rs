//! Operations: the ways of instances to what they are to be.
//!
//! Each change of an instance has a number, its generation, and its machine tells which one it has made real. So an operation is nothing
//! but an instance and a generation, and nobody has to keep a record of it, or to end it.

use std::{fmt, str::FromStr};

use plasmavmc_proto::v1::State;
use uuid::Uuid;

use super::InstanceStatus;
use crate::metadata::records::{InstanceRecord, Power};

/// How long a machine may take for a change, beside the guest's own time to switch itself off. An image may be large, and storage far away.
const MACHINE_AT_MOST_MS: u64 = 30 * 60 * 1_000;

/// The same for a move or a restore, which may copy terabytes.
const COPY_AT_MOST_MS: u64 = 48 * 3_600 * 1_000;

/// The way of an instance to one of its generations. As text, it is the operation's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) instance: Uuid,
    pub(crate) generation: u64,
}

/// What an operation is for. The record of an instance says it of the last one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) change: String,
    pub(crate) began_unix_ms: u64,
    /// It has ended by then, one way or the other.
    pub(crate) deadline_unix_ms: u64,
    power: Power,
}

/// What ends an operation before it is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// What was to be created is deleted.
    Delete,
    /// What was to be switched off runs on.
    RunOn,
    /// What was to move stays.
    Stay,
}

/// How far an operation is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Running,
    Done,
    /// For this reason.
    Failed(String),
    /// Something newer is wanted, which leaves no room for it.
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

impl Order {
    /// The last one of an instance.
    pub(crate) fn last(record: &InstanceRecord) -> Self {
        let InstanceRecord { change, changed_unix_ms: began_unix_ms, patience_s, power, .. } = record;
        let copies_disks = change == "move" || (change == "create" && record.image.is_none());
        let at_most_ms =
            if copies_disks { COPY_AT_MOST_MS } else { MACHINE_AT_MOST_MS } + 1_000 * u64::from(*patience_s);
        let deadline_unix_ms = began_unix_ms.saturating_add(at_most_ms);
        Self { change: change.clone(), began_unix_ms: *began_unix_ms, deadline_unix_ms, power: *power }
    }

    /// How this is cancelled while it is under way; or why it cannot be.
    pub(crate) fn remedy(&self, state: State) -> Result<Remedy, &'static str> {
        match (self.change.as_str(), state) {
            ("create", _) => Ok(Remedy::Delete),
            ("stop", State::Running | State::Stopping) => Ok(Remedy::RunOn),
            ("stop", _) => Err("the guest does not run any more; start the instance instead"),
            ("restart", _) => {
                Err("the guest was asked to switch itself off already, and is started again then")
            }
            ("move", _) => Ok(Remedy::Stay),
            ("delete", _) => Err("a deletion cannot be undone"),
            ("restore", _) => Err("partly restored disks are unusable; restore another snapshot instead"),
            _ => Err("it takes a moment only; change the instance back instead"),
        }
    }
}

impl Operation {
    /// What it is for, if the instance's record still says so.
    pub(crate) fn order(self, record: &InstanceRecord) -> Option<Order> {
        (record.generation == self.generation).then(|| Order::last(record))
    }

    /// How far it is. Where `order` is not known any more, what the last one was for decides.
    pub(crate) fn outcome(
        self,
        order: Option<&Order>,
        (record, standing): (&InstanceRecord, &InstanceStatus),
        now_unix_ms: u64,
    ) -> Outcome {
        let is_overtaken = record.generation > self.generation && overtakes(record, order);
        if standing.generation < self.generation {
            let is_late = order.is_some_and(|order| now_unix_ms >= order.deadline_unix_ms);
            return match (is_overtaken, is_late) {
                (true, _) => Outcome::Superseded,
                (false, true) => Outcome::Failed(format!("it took too long; {}", standing.reason)),
                (false, false) => Outcome::Running,
            };
        }
        match standing.generation > self.generation && is_overtaken {
            true => Outcome::Superseded,
            false if standing.has_failed => Outcome::Failed(standing.reason.clone()),
            false => Outcome::Done,
        }
    }
}

/// Whether what is wanted now contradicts what was wanted by an earlier order. Most changes add up.
fn overtakes(record: &InstanceRecord, order: Option<&Order>) -> bool {
    record.is_going
        || match order {
            Some(order) => is_about_power(&order.change) && order.power != record.power,
            None => is_about_power(&record.change),
        }
}

fn is_about_power(change: &str) -> bool {
    matches!(change, "create" | "start" | "stop" | "restart" | "pause" | "resume")
}
