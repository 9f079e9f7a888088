//! Dependencies between resources, which prevent deleting one that is in use.
//!
//! Uses of kinds that only newer processes know are heeded as well, so that an old process leaves nothing behind that hangs on nothing.

use std::collections::BTreeSet;

use metadata_store::{MetadataStore as _, Page};
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    records::UseRecord,
};

impl Transaction<'_, '_> {
    /// Notes which pools answer for a listener after the change, so that they stay for as long as it needs them.
    pub(super) fn bind_pools(
        &mut self,
        listener: Uuid,
        before: &BTreeSet<Uuid>,
        after: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        after.difference(before).try_for_each(|pool| self.bind(*pool, Kind::Listener, listener, true))?;
        before.difference(after).try_for_each(|pool| self.bind(*pool, Kind::Listener, listener, false))
    }

    /// Notes that something cannot be without something else, or can again.
    pub(super) fn bind(&mut self, id: Uuid, kind: Kind, user: Uuid, is_bound: bool) -> Result<(), EditError> {
        let key = keys::used_by(id, kind, user);
        match is_bound {
            true => self.records.put_along(key, &UseRecord {})?,
            false => self.records.delete_along(key),
        }
        Ok(())
    }

    /// Makes sure that nothing needs what is deleted.
    pub(super) async fn ensure_unused(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        let prefix = keys::uses(id);
        let found = self.records.store().scan(&prefix, 1, None).await?;
        if let Some(user) = found.records.first() {
            return Err(in_use(kind, &user.key));
        }
        self.records.keep_empty(prefix);
        Ok(())
    }

    /// What cannot be without something, by kinds. Any other kind is an error: only a newer process knows how to delete it.
    pub(super) async fn users<const N: usize>(
        &self,
        kind: Kind,
        id: Uuid,
        by: [Kind; N],
    ) -> Result<[Vec<Uuid>; N], EditError> {
        let (prefix, mut users, mut token) = (keys::uses(id), by.map(|_| Vec::new()), None);
        let prefixes = by.map(|by| keys::uses_by(id, by));
        loop {
            let Page { records, next, .. } = self.records.store().scan(&prefix, 0, token.as_ref()).await?;
            for found in records {
                let of = prefixes.iter().position(|prefix| found.key.starts_with(prefix));
                let of = of.ok_or_else(|| in_use(kind, &found.key))?;
                users[of].extend(keys::id_of(&found.key));
            }
            token = next;
            if token.is_none() {
                return Ok(users);
            }
        }
    }
}

/// By the key that notes a use.
fn in_use(kind: Kind, key: &str) -> EditError {
    let (by, user) = keys::user(key);
    EditError::InUse { kind, by: by.to_owned(), user: user.to_owned() }
}
