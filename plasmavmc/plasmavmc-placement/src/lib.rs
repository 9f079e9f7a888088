//! The instance scheduler, with a reason for each rejected node.
//!
//! Scheduling is a pure function of the nodes and the request. The caller prevents double allocation: when it
//! commits the choice, it checks that the node's reservations are still those that the choice was based on.

mod place;
mod pools;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    place::{place, place_with_pools},
    pools::PoolDemand,
    refusals::{Reason, Refusals, Shortage},
};

// Released names.
#[doc(hidden)]
pub use self::{PlacementRequest as Wish, Shortage as Lack};

/// Resources requested by an instance or offered by a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Number of vCPUs.
    pub cpus: u32,
    /// Memory, in MiB.
    pub memory_mib: u64,
    /// Disk space, in GiB.
    pub disk_gib: u64,
}

/// A node that can host instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Machine {
    /// The node's failure domain. Empty if not configured.
    pub zone: String,
    /// Total resources available to instances.
    pub capacity: Resources,
    /// Resources already reserved by instances.
    pub reserved: Resources,
    /// True if an operator has closed the node to new instances.
    pub is_cordoned: bool,
    /// True if the node is unreachable.
    pub is_dead: bool,
}

/// The requirements of an instance to be scheduled.
#[derive(Debug, Clone, Default)]
pub struct PlacementRequest<'a> {
    /// The resources to reserve.
    pub resources: Resources,
    /// Restricts placement to this node.
    pub machine: Option<&'a str>,
    /// Restricts placement to these nodes, such as those that hold the instance's data.
    pub among: Option<&'a BTreeSet<String>>,
    /// Restricts placement to this zone.
    pub zone: Option<&'a str>,
    /// The instance's placement group.
    pub group: Option<Group<'a>>,
}

/// A placement group's rule and the locations of its members.
#[derive(Debug, Clone, Copy)]
pub struct Group<'a> {
    /// Affinity or anti-affinity.
    pub rule: Rule,
    /// Whether the rule applies to nodes or zones.
    pub domain: Domain,
    /// If true, the rule is ignored when no node can satisfy it.
    pub is_soft: bool,
    /// The node of each member, by instance ID.
    pub members: &'a BTreeMap<Uuid, String>,
}

/// The affinity rule of a placement group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// Anti-affinity: no two members share a domain.
    Apart,
    /// Affinity: all members share one domain.
    Together,
}

/// The topology level at which a group's rule applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Domain {
    /// A single node.
    Machine,
    /// All nodes of a zone.
    Zone,
}
