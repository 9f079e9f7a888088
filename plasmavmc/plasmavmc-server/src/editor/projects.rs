//! Transactions for project quotas and for the first step of project deletion.

use std::collections::HashMap;

use photon_records::MetadataKind;

use super::{Change, EditError, read::list_resources, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, KeyPairRecord, TemplateRecord},
    },
    quota::{DELETION_BLOCKERS, QuotaUsage},
    spec,
};

/// The store operations needed to delete one key pair, group or template.
const OPERATIONS_PER_DELETION: usize = 8;

/// Sets the listed quotas of a project and leaves the others unchanged.
#[derive(Debug)]
pub(crate) struct LimitProject<'a> {
    pub(crate) limits: &'a HashMap<String, u64>,
}

impl Change for LimitProject<'_> {
    type Output = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        let had_io_caps = !crate::quota::io_caps(&transaction.usage).is_unlimited();
        let mut resource_limits = HashMap::new();
        for (name, &limit) in self.limits {
            if let Some(kind) = MetadataKind::from_name(name) {
                transaction.usage.limit_metadata(kind, limit);
            } else {
                resource_limits.insert(name.clone(), limit);
            }
        }
        for (quota, limit) in spec::parse_limits(&resource_limits)? {
            transaction.usage.limit(quota, limit);
        }
        if !had_io_caps && !crate::quota::io_caps(&transaction.usage).is_unlimited() {
            transaction.require_feature("a limit on disk I/O").await?;
        }
        Ok(transaction.usage.clone())
    }
}

/// Permanently closes a project to new resources, and deletes its key pairs, groups and templates.
#[derive(Debug)]
pub(crate) struct CloseProject {
    /// Only check whether the project could be closed.
    pub(crate) is_dry_run: bool,
}

impl Change for CloseProject {
    /// Whether the cleanup is complete. If not, the caller must repeat the change.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        if self.is_dry_run {
            transaction.usage.clone().close(&DELETION_BLOCKERS)?;
            return Ok(true);
        }
        transaction.usage.close(&DELETION_BLOCKERS)?;
        let store = transaction.records.store();
        let project = Some(transaction.project);
        for stored in
            list_resources::<KeyPairRecord>(store, &keys::collection_prefix(Kind::KeyPair, project)).await?
        {
            if !transaction.records.has_capacity_for(OPERATIONS_PER_DELETION) {
                return Ok(false);
            }
            transaction.remove_key_pair(stored.id, (stored.version, &stored.record)).await?;
        }
        for stored in
            list_resources::<GroupRecord>(store, &keys::collection_prefix(Kind::Group, project)).await?
        {
            if !transaction.records.has_capacity_for(OPERATIONS_PER_DELETION) {
                return Ok(false);
            }
            transaction.remove_group(stored.id, (stored.version, &stored.record)).await?;
        }
        for stored in
            list_resources::<TemplateRecord>(store, &keys::collection_prefix(Kind::Template, project)).await?
        {
            if !transaction.records.has_capacity_for(OPERATIONS_PER_DELETION) {
                return Ok(false);
            }
            transaction.remove_template(stored.id, (stored.version, &stored.record)).await?;
        }
        Ok(true)
    }
}
