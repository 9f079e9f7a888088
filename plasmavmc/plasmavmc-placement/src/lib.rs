//! The instance scheduler, with a reason for each rejected node.
//!
//! Pure: it is given all machines and what is wanted, and either chooses one or says for each why not. That nobody else takes the same room is made
//! sure by whoever commits the choice: he compares what is reserved there with what was decided by.

mod place;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    place::place,
    refusals::{Reason, Refusals, Shortage},
};

// Released names.
#[doc(hidden)]
pub use self::{PlacementRequest as Wish, Shortage as Lack};

/// What virtual machines have, or machines have for them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Virtual processors.
    pub cpus: u32,
    /// Memory.
    pub memory_mib: u64,
    /// Room on disks.
    pub disk_gib: u64,
}

/// A machine that virtual machines can be put at.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Machine {
    /// Machines of one zone may fail together. Empty: nobody has said.
    pub zone: String,
    /// What it has for all virtual machines.
    pub capacity: Resources,
    /// What they have already.
    pub reserved: Resources,
    /// An operator wants no new one there.
    pub is_cordoned: bool,
    /// Nobody hears of it.
    pub is_dead: bool,
}

/// What is wanted for a virtual machine.
#[derive(Debug, Clone, Default)]
pub struct PlacementRequest<'a> {
    /// What it is to have.
    pub resources: Resources,
    /// Only this machine will do.
    pub machine: Option<&'a str>,
    /// Only these machines will do, such as those that have its data.
    pub among: Option<&'a BTreeSet<String>>,
    /// Only machines of this zone will do.
    pub zone: Option<&'a str>,
    /// The group that it is in.
    pub group: Option<Group<'a>>,
}

/// A rule for several virtual machines, and where they are.
#[derive(Debug, Clone, Copy)]
pub struct Group<'a> {
    /// Near each other, or away from each other.
    pub rule: Rule,
    /// What is one place.
    pub domain: Domain,
    /// Where there is no other way, the rule is broken.
    pub is_soft: bool,
    /// The machines that they are at.
    pub members: &'a BTreeMap<Uuid, String>,
}

/// How virtual machines of a group are to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// No two at one place.
    Apart,
    /// All at one place.
    Together,
}

/// What is one place for a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Domain {
    /// A machine.
    Machine,
    /// All machines of a zone.
    Zone,
}
