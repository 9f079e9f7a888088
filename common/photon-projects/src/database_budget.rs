//! A project's budget in FlareDB. FlareDB writes and enforces it, and PrismNET opens FlareDB's port by it.

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

use crate::layout::DATABASE_BUDGETS;

/// How much of FlareDB a project may use. The default grants nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DatabaseBudget {
    /// Limit on the sum of the namespaces' sizes.
    pub bytes_max: u64,
    /// Limit on the number of namespaces.
    pub namespaces_max: u32,
    /// Limit on open watches at each node.
    pub watches_max: u32,
    /// Limit on connections to each node.
    pub connections_max: u32,
    /// Request units per second at each node.
    pub units_per_second: u32,
}

impl Default for DatabaseBudget {
    fn default() -> Self {
        Self {
            bytes_max: 0,
            namespaces_max: 16,
            watches_max: 64,
            connections_max: 64,
            units_per_second: 1_000,
        }
    }
}

impl Entity for DatabaseBudget {
    const KIND: &'static str = "DatabaseBudget";
    const SCHEMA: u32 = 1;
}

impl DatabaseBudget {
    /// Returns the key of a project's budget.
    pub fn key(project_id: &str) -> String {
        format!("{DATABASE_BUDGETS}{project_id}")
    }

    /// Whether the project may read and write records.
    pub fn is_granted(&self) -> bool {
        self.bytes_max > 0
    }
}
