//! The warnings that processes report to the operator.

use std::collections::BTreeMap;

use serde::Serialize;

use super::ProcessRow;

/// A problem that does not affect the process's readiness.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Warning {
    pub(crate) check: String,
    pub(crate) problem: String,
    pub(crate) fix: String,
}

/// Each distinct warning with its process, or with its service if several processes report it.
pub(crate) fn distinct(rows: &[ProcessRow]) -> BTreeMap<&Warning, String> {
    let mut subjects = BTreeMap::new();
    for row in rows {
        for warning in &row.warnings {
            let subject = if subjects.contains_key(warning) { row.service().to_owned() } else { row.name() };
            subjects.insert(warning, subject);
        }
    }
    subjects
}
