//! Transactions for project quotas and for the first step of project deletion.

use photon_records::MetadataKind;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        sharing::BudgetsRecord,
    },
    quota::{DELETION_BLOCKERS, QuotaUsage},
};

/// Changes how much a project may have. What is `None` stays as it is.
#[derive(Debug)]
pub(crate) struct LimitProject {
    pub(crate) limits: [(Kind, Option<u64>); 5],
    pub(crate) metadata_limits: Vec<(MetadataKind, Option<u64>)>,
}

impl Change for LimitProject {
    type Made = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        for (kind, limit) in self.limits {
            if let Some(limit) = limit {
                transaction.held.limit(kind, limit);
            }
        }
        for &(kind, limit) in &self.metadata_limits {
            if let Some(limit) = limit {
                transaction.held.limit_metadata(kind, limit);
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
        transaction.held.close(&DELETION_BLOCKERS)?;
        let key = keys::budgets(transaction.project);
        if let Some((version, _)) = transaction.records.look::<BudgetsRecord>(&key).await? {
            transaction.records.delete(key, version);
        }
        Ok(())
    }
}
