//! Checks the tables for drift while they are in use.
//!
//! An inspection is read-only and takes time proportional to the number of rows, so it should run on its own
//! thread. Concurrent updates may be reported as drift.

use std::{collections::BTreeMap, fmt, sync::Arc};

use prismnet_fabric::rows::{Part, Rows};

use crate::{Error, table::DynTable};

/// Handles to the tables, with their desired rows as of the start of the inspection.
pub struct Inspector {
    pub(crate) tables: Vec<Box<dyn DynTable>>,
    pub(crate) parts: BTreeMap<Part, Arc<Rows>>,
}

/// Omits the tables' contents, which are in the kernel.
impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspector").finish_non_exhaustive()
    }
}

impl Inspector {
    /// Returns whether every table holds exactly its desired rows.
    ///
    /// # Errors
    /// A table cannot be read.
    pub fn is_right(&self) -> Result<bool, Error> {
        let parts: Vec<&Rows> = self.parts.values().map(|rows| &**rows).collect();
        for table in &self.tables {
            if !table.is_in_sync(&parts)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
