//! Transactions for project quotas and for the first step of project deletion.

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::keys::Kind,
    quota::{DELETION_BLOCKERS, QuotaUsage},
};

/// Changes how much a project may have. What is `None` stays as it is.
#[derive(Debug)]
pub(crate) struct LimitProject {
    pub(crate) limits: [(Kind, Option<u64>); 5],
}

impl Change for LimitProject {
    type Made = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        for (kind, limit) in self.limits {
            if let Some(limit) = limit {
                transaction.held.limit(kind, limit);
            }
        }
        Ok(transaction.held.clone())
    }
}

/// Closes a project for good. It has nothing then, and never will.
#[derive(Debug)]
pub(crate) struct CloseProject;

impl Change for CloseProject {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        Ok(transaction.held.close(&DELETION_BLOCKERS)?)
    }
}
