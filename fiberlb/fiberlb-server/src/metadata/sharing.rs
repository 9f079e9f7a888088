//! Stored records for resources that projects share. Their field names must stay readable forever.

use metadata_store::Entity;
use photon_projects::DomainGrants;
use serde::{Deserialize, Serialize};

/// A project's budgets. `None` means the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BudgetsRecord {
    pub(crate) connections_max: Option<u32>,
    pub(crate) host_names_max: Option<u64>,
    pub(crate) addresses_max: Option<u64>,
    pub(crate) acme_orders_max: Option<u64>,
    /// The orders requested on `acme_unix_day`.
    pub(crate) acme_orders: u64,
    pub(crate) acme_unix_day: u64,
}

impl Entity for BudgetsRecord {
    const KIND: &'static str = "Budgets";
    const SCHEMA: u32 = 1;
}

/// A copy of the domain grants, so that nodes have them in their checkpoints.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct GrantsRecord {
    pub(crate) grants: DomainGrants,
}

impl Entity for GrantsRecord {
    const KIND: &'static str = "GrantsCopy";
    const SCHEMA: u32 = 1;
}

/// Why a member gets neither traffic nor health checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockRecord {
    pub(crate) project: String,
    pub(crate) reason: String,
}

impl Entity for BlockRecord {
    const KIND: &'static str = "BlockedMember";
    const SCHEMA: u32 = 1;
}
