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

/// Sets a project's quotas. A limit of `None` is left unchanged.
#[derive(Debug)]
pub(crate) struct LimitProject {
    pub(crate) limits: [(Kind, Option<u64>); 5],
    pub(crate) metadata_limits: Vec<(MetadataKind, Option<u64>)>,
}

impl Change for LimitProject {
    type Output = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        for (kind, limit) in self.limits {
            if let Some(limit) = limit {
                transaction.usage.limit(kind, limit);
            }
        }
        for &(kind, limit) in &self.metadata_limits {
            if let Some(limit) = limit {
                transaction.usage.limit_metadata(kind, limit);
            }
        }
        Ok(transaction.usage.clone())
    }
}

/// Permanently closes an empty project, so that no resources can be created in it.
#[derive(Debug)]
pub(crate) struct CloseProject;

impl Change for CloseProject {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        transaction.usage.close(&DELETION_BLOCKERS)?;
        let key = keys::budgets(transaction.project);
        if let Some((version, _)) = transaction.records.peek::<BudgetsRecord>(&key).await? {
            transaction.records.delete(key, version);
        }
        Ok(())
    }
}
