//! Transactions for project quotas and for the first step of project deletion.

use prismnet_proto::v1::Limit;

use super::{Change, EditError, read::all, rules::OPERATIONS_OF_GROUP, transaction::Transaction};
use crate::{
    metadata::{
        isolation::BudgetsRecord,
        keys::{self, Kind},
        records::{AddressGroupRecord, GroupRecord},
    },
    quota::{DELETION_BLOCKERS, QuotaUsage},
    spec::{self, Limited},
};

/// Changes how much a project may have. What is not named stays as it is.
#[derive(Debug)]
pub(crate) struct LimitProject<'a> {
    pub(crate) limits: &'a [Limit],
}

impl Change for LimitProject<'_> {
    type Made = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        let key = keys::budgets(transaction.project);
        let (version, stored) = transaction.records.read::<BudgetsRecord>(&key).await?.unwrap_or_default();
        let mut budgets = stored.clone();
        for (subject, limit) in spec::limits(self.limits)? {
            match subject {
                Limited::Count(kind) => transaction.held.limit(kind, limit),
                Limited::Metadata(kind) => transaction.held.limit_metadata(kind, limit),
                Limited::Budget(name) => drop(budgets.limits.insert(name.to_owned(), limit)),
            }
        }
        if budgets != stored {
            transaction.records.replace(key, version, &budgets)?;
        }
        Ok(transaction.held.clone())
    }
}

/// Closes a project for good. It has nothing then, and never will.
#[derive(Debug)]
pub(crate) struct CloseProject {
    /// Nothing is changed. The answer is the one that there would be.
    pub(crate) is_trial: bool,
}

impl Change for CloseProject {
    /// Whether nothing is left. What does not fit into one commit needs another one.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        if self.is_trial {
            transaction.held.clone().close(&DELETION_BLOCKERS)?;
            return Ok(true);
        }
        transaction.held.close(&DELETION_BLOCKERS)?;
        let key = keys::budgets(transaction.project);
        if let Some((version, _)) = transaction.records.read::<BudgetsRecord>(&key).await? {
            transaction.records.delete(key, version);
        }
        transaction.remove_groups().await
    }
}

impl Transaction<'_, '_> {
    /// Takes away all security groups and address groups, which no port is in any more; false if there are more than fit into one commit.
    async fn remove_groups(&mut self) -> Result<bool, EditError> {
        let (store, project) = (self.records.store(), Some(self.project));
        let groups = all::<GroupRecord>(store, &keys::all(Kind::Group, project)).await?;
        // Rules go first, since they name groups of both kinds.
        for group in &groups {
            if !self.remove_rules(group.id).await? {
                return Ok(false);
            }
        }
        for group in groups {
            if !self.records.has_room_for(OPERATIONS_OF_GROUP) {
                return Ok(false);
            }
            self.remove_group(group.id, (group.version, &group.record)).await?;
        }
        for group in all::<AddressGroupRecord>(store, &keys::all(Kind::AddressGroup, project)).await? {
            if !self.records.has_room_for(OPERATIONS_OF_GROUP) {
                return Ok(false);
            }
            self.remove_address_group(group.id, (group.version, &group.record)).await?;
        }
        Ok(true)
    }
}
