//! Transactions for project quotas and for the first step of project deletion.

use std::collections::HashMap;

use photon_records::MetadataKind;

use super::{Change, EditError, read::all, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, KeyPairRecord, TemplateRecord},
    },
    quota::{DELETION_BLOCKERS, QuotaUsage},
    spec,
};

/// What the deletion of a key pair, a group or a template adds to a commit.
const OPERATIONS_OF_ONE: usize = 8;

/// Changes how much a project may have. What is not named stays as it is.
#[derive(Debug)]
pub(crate) struct LimitProject<'a> {
    pub(crate) limits: &'a HashMap<String, u64>,
}

impl Change for LimitProject<'_> {
    type Made = QuotaUsage;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<QuotaUsage, EditError> {
        let mut resource_limits = HashMap::new();
        for (name, &limit) in self.limits {
            if let Some(kind) = MetadataKind::from_name(name) {
                transaction.held.limit_metadata(kind, limit);
            } else {
                resource_limits.insert(name.clone(), limit);
            }
        }
        for (quota, limit) in spec::limits(&resource_limits)? {
            transaction.held.limit(quota, limit);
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
        let (store, project) = (transaction.records.store(), Some(transaction.project));
        for found in all::<KeyPairRecord>(store, &keys::all(Kind::KeyPair, project)).await? {
            if !transaction.records.has_room_for(OPERATIONS_OF_ONE) {
                return Ok(false);
            }
            transaction.remove_key_pair(found.id, (found.version, &found.record)).await?;
        }
        for found in all::<GroupRecord>(store, &keys::all(Kind::Group, project)).await? {
            if !transaction.records.has_room_for(OPERATIONS_OF_ONE) {
                return Ok(false);
            }
            transaction.remove_group(found.id, (found.version, &found.record)).await?;
        }
        for found in all::<TemplateRecord>(store, &keys::all(Kind::Template, project)).await? {
            if !transaction.records.has_room_for(OPERATIONS_OF_ONE) {
                return Ok(false);
            }
            transaction.remove_template(found.id, (found.version, &found.record)).await?;
        }
        Ok(true)
    }
}
