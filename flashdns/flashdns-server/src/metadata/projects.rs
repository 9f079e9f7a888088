//! The stored records of projects: usage and limits, retained history, and reserved host names.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use metadata_store::{Entity, StoreError};
use serde::{Deserialize, Serialize};

use super::records::RecordSetRecord;

/// The part of a record set's key that is not its name, rounded up.
const KEY_OVERHEAD_BYTES: usize = 64;
const HISTORY_CHANGES_MAX: usize = 100;
const HISTORY_BYTES_MAX: usize = 1 << 20;

/// A project's usage and limits. It changes in the same commit as the zones that it counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    /// The size of each zone, by absolute zone name.
    pub(crate) zones: BTreeMap<String, ZoneSize>,
    pub(crate) limits: Limits,
    /// Keys of trash records that members created and that may still await collection.
    pub(crate) trash: BTreeSet<String>,
    /// The project is being deleted.
    pub(crate) is_closed: bool,
}

impl Entity for Account {
    const KIND: &'static str = "ProjectAccount";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ZoneSize {
    pub(crate) record_sets: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) zones: u64,
    pub(crate) record_sets: u64,
    pub(crate) bytes: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { zones: 20, record_sets: 10_000, bytes: 8 << 20 }
    }
}

impl Account {
    /// The current usage, in the same form as the limits.
    pub(crate) fn usage(&self) -> Limits {
        Limits {
            zones: self.zones.len() as u64,
            record_sets: self.zones.values().map(|size| size.record_sets).sum(),
            bytes: self.zones.values().map(|size| size.bytes).sum(),
        }
    }

    /// Refuses growth beyond a limit. A project above its limit can still shrink.
    pub(crate) fn check_growth(&self, before: Limits) -> Result<(), StoreError> {
        let after = self.usage();
        for (unit, before, after, limit) in [
            ("zones", before.zones, after.zones, self.limits.zones),
            ("record sets", before.record_sets, after.record_sets, self.limits.record_sets),
            ("bytes", before.bytes, after.bytes, self.limits.bytes),
        ] {
            if after > before.max(limit) {
                let flag = unit.replace(' ', "-");
                let message = format!(
                    "the project's DNS quota is {limit} {unit}, and this needs {after}; an operator can raise it \
                     with: photon project limit PROJECT --dns-{flag} {after}"
                );
                return Err(StoreError::NoSpace { what: message });
            }
        }
        Ok(())
    }

    pub(crate) fn raise_limits_to_usage(&mut self) {
        let usage = self.usage();
        self.limits.zones = self.limits.zones.max(usage.zones);
        self.limits.record_sets = self.limits.record_sets.max(usage.record_sets);
        self.limits.bytes = self.limits.bytes.max(usage.bytes);
    }
}

/// The size of record sets in the store.
pub(crate) fn stored_bytes(sets: &[&RecordSetRecord]) -> Result<u64, StoreError> {
    let mut bytes = 0;
    for &set in sets {
        bytes += super::encode(set)?.len() + set.name.len() + KEY_OVERHEAD_BYTES;
    }
    Ok(bytes as u64)
}

/// The changes of a project's zone that are still in its log, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    changes: VecDeque<RetainedChange>,
}

impl Entity for History {
    const KIND: &'static str = "ZoneHistory";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetainedChange {
    pub(crate) sequence: u64,
    /// The key of the response stored for the change's idempotency ID.
    pub(crate) answer: Option<String>,
    /// The combined size of the log entry and the response.
    pub(crate) bytes: usize,
}

impl History {
    /// Adds a change, and returns the older ones that no longer fit.
    /// Any beyond `expired_max` stay until a later change.
    pub(crate) fn push(&mut self, change: RetainedChange, expired_max: usize) -> Vec<RetainedChange> {
        // An idempotency ID can be used again after a day.
        for earlier in &mut self.changes {
            earlier.answer.take_if(|key| Some(&*key) == change.answer.as_ref());
        }
        self.changes.push_back(change);
        let mut expired = Vec::new();
        while self.changes.len() > 1 && self.is_overfull() && expired.len() < expired_max {
            expired.extend(self.changes.pop_front());
        }
        expired
    }

    fn is_overfull(&self) -> bool {
        let bytes: usize = self.changes.iter().map(|change| change.bytes).sum();
        self.changes.len() > HISTORY_CHANGES_MAX || bytes > HISTORY_BYTES_MAX
    }
}

/// The host names that a project uses on load balancers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostNames {
    /// Normalized names, each with the time of its last claim in Unix seconds.
    pub(crate) names: BTreeMap<String, u64>,
}

impl Entity for HostNames {
    const KIND: &'static str = "HostNames";
    const SCHEMA: u32 = 1;
}

/// Compared and written by each first use of a name, so that two overlapping uses cannot both commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fence {}

impl Entity for Fence {
    const KIND: &'static str = "NameFence";
    const SCHEMA: u32 = 1;
}
