//! Dependencies between resources, which prevent deleting one that is in use.
//!
//! Dependents of kinds that only newer versions know also block deletion, so that an older process never
//! leaves dangling references.

use std::collections::BTreeSet;

use metadata_store::MetadataStore as _;
use uuid::Uuid;

use super::{EditError, read::owning_project, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    records::{PortRecord, UseRecord},
};

impl Transaction<'_, '_> {
    /// Records that `dependent` uses the resource `id`.
    pub(super) fn add_dependency(
        &mut self,
        id: Uuid,
        (kind, dependent): (Kind, Uuid),
    ) -> Result<(), EditError> {
        Ok(self.records.put_unchecked(keys::used_by(id, kind, dependent), &UseRecord::default())?)
    }

    pub(super) fn remove_dependency(&mut self, id: Uuid, (kind, dependent): (Kind, Uuid)) {
        self.records.delete_unchecked(keys::used_by(id, kind, dependent));
    }

    /// Replaces the set of resources that `dependent` uses.
    pub(super) fn update_dependencies(
        &mut self,
        dependent: (Kind, Uuid),
        before: &BTreeSet<Uuid>,
        after: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        before.difference(after).for_each(|id| self.remove_dependency(*id, dependent));
        after.difference(before).try_for_each(|id| self.add_dependency(*id, dependent))
    }

    /// Fails if any resource depends on `id`, now or at commit time.
    pub(super) async fn ensure_unused(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        self.ensure_no_dependents(kind, keys::uses(id)).await
    }

    /// Like [`Self::ensure_unused`], for dependents of one kind.
    pub(super) async fn ensure_unused_by(
        &mut self,
        kind: Kind,
        id: Uuid,
        dependent_kind: Kind,
    ) -> Result<(), EditError> {
        self.ensure_no_dependents(kind, keys::uses_by_kind(id, dependent_kind)).await
    }

    async fn ensure_no_dependents(&mut self, kind: Kind, prefix: String) -> Result<(), EditError> {
        let page = self.records.store().scan(&prefix, 1, None).await?;
        if let Some(dependent) = page.records.first() {
            return Err(self.in_use_error(kind, &dependent.key).await?);
        }
        self.records.require_empty_prefix(prefix);
        Ok(())
    }

    /// Builds the error for a dependency's key, hiding the dependent's ID if it is in another project.
    async fn in_use_error(&self, kind: Kind, key: &str) -> Result<EditError, EditError> {
        let (dependent_kind, dependent) = keys::parse_dependent(key);
        let owner = match keys::id_of(key) {
            Some(id) => owning_project(self.records.store(), id).await?,
            None => None,
        };
        Ok(match owner {
            Some(owner) if owner != self.project => {
                EditError::in_use(kind, &format!("another project's {dependent_kind}"), "")
            }
            _ => EditError::in_use(kind, dependent_kind, self.describe_dependent(dependent).await?),
        })
    }

    /// Adds its holder to the ID of a port.
    async fn describe_dependent(&self, dependent: &str) -> Result<String, EditError> {
        let port = match dependent.parse() {
            Ok(id) => self.records.peek::<PortRecord>(&keys::object(Kind::Port, self.project, id)).await?,
            Err(_) => None,
        };
        let holder = port.as_ref().and_then(|(_, record)| record.holder());
        Ok(holder.map_or_else(|| dependent.to_owned(), |holder| format!("{dependent} of {holder}")))
    }

    /// Lists the dependents of `id`, which the caller then deletes or detaches. Fails if any is not of
    /// `dependent_kind`.
    pub(super) async fn dependents(
        &self,
        kind: Kind,
        id: Uuid,
        dependent_kind: Kind,
    ) -> Result<Vec<Uuid>, EditError> {
        let prefix = keys::uses(id);
        let expected = keys::uses_by_kind(id, dependent_kind);
        let mut dependents = Vec::new();
        let mut records = self.records.store().stream_under(&prefix);
        while let Some(record) = records.try_next().await? {
            if !record.key.starts_with(&expected) {
                return Err(self.in_use_error(kind, &record.key).await?);
            }
            dependents.extend(keys::id_of(&record.key));
        }
        Ok(dependents)
    }
}
