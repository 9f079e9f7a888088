//! Checkers for invariants that a history must satisfy under any fault. Each is a pure function that returns
//! all violations.
//!
//! The reference is the database's revision log, read back through a watch. [`replay`] checks the clients'
//! operations against that log and against real time. [`linear`] checks each key with porcupine, without
//! trusting the log's order.

pub(super) mod eventual;
pub(super) mod lease;
pub(super) mod linear;
pub(super) mod mvcc;
pub(super) mod replay;
pub(super) mod revisions;
pub(super) mod watch;

/// One revision of a namespace, with all its changes.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Revision {
    pub(super) revision: u64,
    /// The changes, ordered by key.
    pub(super) events: Vec<Event>,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(super) struct Event {
    pub(super) key: String,
    /// The new value, or `None` for a delete.
    pub(super) value: Option<String>,
    /// The key's previous version, or 0 if it did not exist.
    pub(super) previous: u64,
    /// Present for puts in stores with etcd's data model.
    pub(super) meta: Option<Meta>,
}

/// The key metadata of etcd's data model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(super) struct Meta {
    /// The revision that created the key.
    pub(super) create_revision: u64,
    /// The number of writes since the key was created.
    pub(super) version: u64,
    /// The attached lease, or 0.
    pub(super) lease: i64,
}

/// Descriptions of violated invariants.
pub(super) type Violations = Vec<String>;

#[cfg(test)]
pub(super) mod examples {
    //! Short constructors of histories for the checkers' tests.

    use super::{Event, Revision};
    use crate::faults::history::{Action, NEVER, Operation, Outcome};

    /// An operation with its call and return times. `returned == 0` means that it never returned.
    pub(crate) fn operation(action: Action, outcome: Outcome, called: u64, returned: u64) -> Operation {
        let returned = if returned == 0 { NEVER } else { returned };
        Operation { client: 1, key: "k".to_owned(), action, outcome, called, returned, at_ms: 0 }
    }

    /// A swap that took effect.
    pub(crate) fn swapped(
        expected: u64,
        value: &str,
        revision: u64,
        called: u64,
        returned: u64,
    ) -> Operation {
        let action = Action::Swap(expected, value.to_owned());
        operation(action, Outcome::Done(revision), called, returned)
    }

    /// A read of the key.
    pub(crate) fn read(version: u64, value: &str, revision: u64, called: u64, returned: u64) -> Operation {
        let found = Outcome::Found(version, value.to_owned(), revision);
        operation(Action::Get, found, called, returned)
    }

    /// A revision that changed the key.
    pub(crate) fn revision(revision: u64, value: Option<&str>, previous: u64) -> Revision {
        let value = value.map(str::to_owned);
        Revision { revision, events: vec![Event { key: "k".to_owned(), value, previous, meta: None }] }
    }
}
