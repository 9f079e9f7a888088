//! Dependencies between resources, which prevent deleting one that is in use.
//!
//! Dependents of kinds that only newer releases know also count, so an old process never leaves orphans
//! behind.

use std::collections::BTreeSet;

use metadata_store::{MetadataStore as _, Page};
use photon_records::UseRecord;
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::metadata::keys::{self, Kind};

impl Transaction<'_, '_> {
    /// Updates a listener's references to pools, which protect those pools from deletion.
    pub(super) fn update_pool_refs(
        &mut self,
        listener: Uuid,
        before: &BTreeSet<Uuid>,
        after: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        self.attached_pools.extend(after.difference(before).map(|pool| (listener, *pool)));
        after
            .difference(before)
            .try_for_each(|pool| self.set_dependency(*pool, Kind::Listener, listener, true))?;
        before
            .difference(after)
            .try_for_each(|pool| self.set_dependency(*pool, Kind::Listener, listener, false))
    }

    /// Adds or removes the record that `user` depends on `id`.
    pub(super) fn set_dependency(
        &mut self,
        id: Uuid,
        kind: Kind,
        user: Uuid,
        is_dependent: bool,
    ) -> Result<(), EditError> {
        let key = keys::used_by(id, kind, user);
        match is_dependent {
            true => self.records.put_unchecked(key, &UseRecord::default())?,
            false => self.records.delete_unchecked(key),
        }
        Ok(())
    }

    /// Fails if any resource depends on `id`, now or at commit time.
    pub(super) async fn ensure_unused(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        let prefix = keys::uses(id);
        let page = self.records.store().scan(&prefix, 1, None).await?;
        if let Some(user) = page.records.first() {
            return Err(in_use(kind, &user.key));
        }
        self.records.require_empty_prefix(prefix);
        Ok(())
    }

    /// Returns the dependents of a resource for each of `user_kinds`. A dependent of any other kind is an
    /// error, because only a newer release can delete it.
    pub(super) async fn dependents<const N: usize>(
        &self,
        kind: Kind,
        id: Uuid,
        user_kinds: [Kind; N],
    ) -> Result<[Vec<Uuid>; N], EditError> {
        let prefix = keys::uses(id);
        let mut users = user_kinds.map(|_| Vec::new());
        let mut token = None;
        let prefixes = user_kinds.map(|user_kind| keys::uses_by(id, user_kind));
        loop {
            let Page { records, next, .. } = self.records.store().scan(&prefix, 0, token.as_ref()).await?;
            for record in records {
                let index = prefixes.iter().position(|prefix| record.key.starts_with(prefix));
                let index = index.ok_or_else(|| in_use(kind, &record.key))?;
                users[index].extend(keys::id_of(&record.key));
            }
            token = next;
            if token.is_none() {
                return Ok(users);
            }
        }
    }
}

/// Builds the error from the key of a dependency record.
fn in_use(kind: Kind, key: &str) -> EditError {
    let (by, user) = keys::parse_dependent(key);
    EditError::InUse { kind, by: by.to_owned(), user: user.to_owned() }
}
