//! A service's view of the projects' budgets in FlareDB. An unreadable record grants nothing.

use std::collections::BTreeSet;

use super::{CacheState, Projects};
use crate::{DatabaseBudget, layout::DATABASE_BUDGETS};

impl Projects {
    /// Returns a project's cached budget.
    pub fn database_budget(&self, project_id: &str) -> DatabaseBudget {
        let CacheState::Records(records) = self.0.state.borrow().clone() else {
            return DatabaseBudget::default();
        };
        let budget = records.cache.snapshot().entity(&DatabaseBudget::key(project_id));
        budget.ok().flatten().unwrap_or_default()
    }

    /// Returns the IDs of the projects that have a budget, or `None` if the records are not loaded yet.
    pub fn database_projects(&self) -> Option<BTreeSet<String>> {
        let snapshot = match &*self.0.state.borrow() {
            CacheState::Embedded | CacheState::Empty => return Some(BTreeSet::new()),
            CacheState::Loading => return None,
            CacheState::Records(records) => records.loaded_snapshot().ok()?,
        };
        let granted = snapshot
            .under(DATABASE_BUDGETS)
            .filter(|record| record.decode::<DatabaseBudget>().is_ok_and(|budget| budget.is_granted()));
        Some(granted.map(|record| record.key[DATABASE_BUDGETS.len()..].to_owned()).collect())
    }
}
