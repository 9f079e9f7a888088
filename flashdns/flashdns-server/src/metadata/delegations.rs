//! The stored record of which record sets FlashDNS maintains in a parent zone.

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

use super::records::RecordSetRecord;

/// One child's record sets in its parent. It changes in the same commit as those sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delegation {
    pub(crate) parent: String,
    pub(crate) child: String,
    pub(crate) sets: Vec<MaintainedSet>,
}

impl Entity for Delegation {
    const KIND: &'static str = "Delegation";
    const SCHEMA: u32 = 1;
}

/// A set is maintained for as long as the parent has this data. Other data was written by a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MaintainedSet {
    pub(crate) set: RecordSetRecord,
    /// A user wrote the set with the right data. It follows the child's changes, but outlives the child.
    pub(crate) is_adopted: bool,
}

impl MaintainedSet {
    /// Whether this entry is about the same owner and type as `set`.
    pub(crate) fn is_about(&self, set: &RecordSetRecord) -> bool {
        self.set.rtype == set.rtype && self.set.name.eq_ignore_ascii_case(&set.name)
    }

    /// Whether `set` is still the maintained one.
    pub(crate) fn covers(&self, set: &RecordSetRecord) -> bool {
        self.is_about(set) && has_same_data(&self.set, set)
    }
}

/// Compares NS, DS or address records, whose text has no significant case or order. TTLs may differ.
pub(crate) fn has_same_data(left: &RecordSetRecord, right: &RecordSetRecord) -> bool {
    let normalized = |set: &RecordSetRecord| {
        let mut data: Vec<String> = set.data.iter().map(|data| data.to_ascii_lowercase()).collect();
        data.sort_unstable();
        data
    };
    normalized(left) == normalized(right)
}
