//! Stored records for node access and project budgets. Their field names are permanent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;
use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The operator's policy. Clouds that had networks before this record existed start open.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccessRecord {
    pub(crate) is_closed: bool,
    pub(crate) exceptions: BTreeSet<Exception>,
    pub(crate) blocked: BTreeSet<IpNet>,
    /// The projects that had networks or ports before budgets existed. `None` until the policy is stored.
    pub(crate) legacy_projects: Option<BTreeSet<String>>,
    /// `is_closed` also applies to storage servers. False in an upgraded cloud until an operator sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) closes_storage: bool,
    /// The servers of backup targets, by the service that reported them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) backup_servers: BTreeMap<String, BackupServers>,
    /// The interfaces that an operator has made uplinks, by node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) uplinks: BTreeMap<String, BTreeSet<String>>,
    /// `None` while no project has a database budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) database: Option<DatabaseAccess>,
}

/// Opens FlareDB to the guests of the projects that have a budget in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabaseAccess {
    pub(crate) projects: BTreeSet<String>,
    pub(crate) voters: BTreeSet<IpAddr>,
}

/// Addresses by host name.
pub(crate) type BackupServers = BTreeMap<String, BTreeSet<IpAddr>>;

impl AccessRecord {
    pub(crate) fn is_storage_closed(&self) -> bool {
        self.is_closed && self.closes_storage
    }

    /// Whether the project keeps the limits of version 0.2 where it has no budget.
    pub(crate) fn is_legacy(&self, project: &str) -> bool {
        self.legacy_projects.as_ref().map_or(!self.is_closed, |projects| projects.contains(project))
    }
}

impl Entity for AccessRecord {
    const KIND: &'static str = "AccessPolicy";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Exception {
    /// `None` for all addresses of all nodes.
    pub(crate) destination: Option<IpNet>,
    pub(crate) protocol: Option<u8>,
    pub(crate) first_port: Option<u16>,
    pub(crate) last_port: Option<u16>,
    /// `None` for all projects.
    pub(crate) project: Option<String>,
}

/// IP protocol numbers with ports.
pub(crate) type ServicePorts = BTreeSet<(u8, u16)>;

/// The destinations that a node would expose to guests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exposure {
    /// Destinations that the node accepts itself, including broadcast and anycast addresses.
    pub(crate) local: BTreeSet<IpNet>,
    /// Networks behind other interfaces than the uplink.
    pub(crate) networks: BTreeSet<IpNet>,
    /// DNS and S3, which stay open.
    pub(crate) services: ServicePorts,
    /// Networks behind the uplink.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) uplink_networks: BTreeSet<IpNet>,
    /// The names of the uplink's interfaces. Empty until the node has had a default route.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) uplinks: BTreeSet<String>,
    /// The names of the best default route's interfaces.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) default_interfaces: BTreeSet<String>,
    /// The servers of the node's network file systems.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) file_servers: BTreeSet<IpAddr>,
}

/// The last report of a FiberLB node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BalancersRecord {
    /// The revision of FiberLB's records.
    pub(crate) version: u64,
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// Listeners on all of `addresses`.
    pub(crate) wildcard: ServicePorts,
    pub(crate) listeners: BTreeMap<IpAddr, ServicePorts>,
    pub(crate) subnets: BTreeSet<Uuid>,
    /// The projects that have a TCP port to themselves. `[::]` stands for `wildcard`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) owners: BTreeMap<SocketAddr, String>,
}

impl Entity for BalancersRecord {
    const KIND: &'static str = "Balancers";
    const SCHEMA: u32 = 1;
}

/// A project's budgets, where they differ from the defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BudgetsRecord {
    pub(crate) limits: BTreeMap<String, u64>,
    /// By subnet: the number of addresses that the project held before there was a budget, if that exceeds
    /// the default.
    pub(crate) prior_addresses: BTreeMap<Uuid, u64>,
}

impl Entity for BudgetsRecord {
    const KIND: &'static str = "Budgets";
    const SCHEMA: u32 = 1;
}
