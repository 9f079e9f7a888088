//! Inspects the maps while they are in use.
//!
//! It takes as long as there are rows, so it is for a thread of its own, which changes nothing. What others change meanwhile may look wrong.

use std::{collections::BTreeMap, fmt, sync::Arc};

use prismnet_fabric::rows::{Part, Rows};

use crate::{Error, table::Kept};

/// The tables, and what they were to say when the look began.
pub struct Inspector {
    pub(crate) tables: Vec<Box<dyn Kept>>,
    pub(crate) parts: BTreeMap<Part, Arc<Rows>>,
}

/// What is in them is the kernel's to show.
impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Look").finish_non_exhaustive()
    }
}

impl Inspector {
    /// Whether all tables say what they should.
    ///
    /// # Errors
    /// A table cannot be read.
    pub fn is_right(&self) -> Result<bool, Error> {
        let parts: Vec<&Rows> = self.parts.values().map(|rows| &**rows).collect();
        for table in &self.tables {
            if !table.is_right(&parts)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
