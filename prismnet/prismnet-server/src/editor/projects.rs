//! Transactions for project quotas and for the first step of project deletion.

use prismnet_proto::v1::Limit;
use uuid::Uuid;

use super::{
    Change, EditError, read::list_resources, rules::GROUP_DELETION_OPERATIONS, transaction::Transaction,
};
use crate::{
    metadata::{
        isolation::BudgetsRecord,
        keys::{self, Kind},
        records::{AddressGroupRecord, GroupRecord, NetworkRecord},
    },
    quota::{DELETION_BLOCKERS, QuotaUsage},
    spec::{self, LimitKind},
};

/// Sets the given quotas and budgets of a project, and leaves the others unchanged.
#[derive(Debug)]
pub(crate) struct LimitProject<'a> {
    pub(crate) limits: &'a [Limit],
}

impl Change for LimitProject<'_> {
    type Output = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        let key = keys::budgets(transaction.project);
        let (version, stored) = transaction.records.read::<BudgetsRecord>(&key).await?.unwrap_or_default();
        let mut budgets = stored.clone();
        for (subject, limit) in spec::limits(self.limits)? {
            match subject {
                LimitKind::Count(kind) => transaction.usage.limit(kind, limit),
                LimitKind::Metadata(kind) => transaction.usage.limit_metadata(kind, limit),
                LimitKind::Budget(name) => drop(budgets.limits.insert(name.to_owned(), limit)),
            }
        }
        if budgets != stored {
            transaction.records.replace(key, version, &budgets)?;
        }
        Ok(transaction.usage.clone())
    }
}

/// Closes a project permanently, so that it has no resources and cannot create any.
#[derive(Debug)]
pub(crate) struct CloseProject {
    /// Only checks whether closing would succeed.
    pub(crate) is_dry_run: bool,
}

impl Change for CloseProject {
    /// Whether closing is complete. If not, the caller repeats it for the deletions that did not fit in this
    /// commit.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        if self.is_dry_run {
            transaction.usage.clone().close(&DELETION_BLOCKERS)?;
            return Ok(true);
        }
        transaction.usage.close(&DELETION_BLOCKERS)?;
        let key = keys::budgets(transaction.project);
        if let Some((version, _)) = transaction.records.read::<BudgetsRecord>(&key).await? {
            transaction.records.delete(key, version);
        }
        transaction.remove_from_access_policy().await?;
        Ok(transaction.remove_from_networks().await? && transaction.remove_groups().await?)
    }
}

impl Transaction<'_, '_> {
    /// Removes the project from the networks that admit it. Returns false if they do not fit in one commit.
    async fn remove_from_networks(&mut self) -> Result<bool, EditError> {
        for mut network in self.others::<NetworkRecord>(Kind::Network, Uuid::nil()).await? {
            if !network.record.allowed_projects.as_mut().is_some_and(|allowed| allowed.remove(self.project)) {
                continue;
            }
            if !self.records.has_capacity_for(GROUP_DELETION_OPERATIONS) {
                return Ok(false);
            }
            let key = keys::object(Kind::Network, &network.project, network.id);
            self.records.read::<NetworkRecord>(&key).await?;
            self.records.replace(key, network.version, &network.record)?;
        }
        Ok(true)
    }

    /// Deletes all security groups and address groups of a project without ports. Returns false if they do
    /// not fit in one commit.
    async fn remove_groups(&mut self) -> Result<bool, EditError> {
        let store = self.records.store();
        let project = Some(self.project);
        let groups = list_resources::<GroupRecord>(store, &keys::kind_prefix(Kind::Group, project)).await?;
        // Delete rules first, because they reference both kinds of group.
        for group in &groups {
            if !self.remove_rules(group.id).await? {
                return Ok(false);
            }
        }
        for group in groups {
            if !self.records.has_capacity_for(GROUP_DELETION_OPERATIONS) {
                return Ok(false);
            }
            self.remove_group(group.id, (group.version, &group.record)).await?;
        }
        for group in
            list_resources::<AddressGroupRecord>(store, &keys::kind_prefix(Kind::AddressGroup, project))
                .await?
        {
            if !self.records.has_capacity_for(GROUP_DELETION_OPERATIONS) {
                return Ok(false);
            }
            self.remove_address_group(group.id, (group.version, &group.record)).await?;
        }
        Ok(true)
    }
}
