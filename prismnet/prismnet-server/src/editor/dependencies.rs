//! Dependencies between resources, which prevent deleting one that is in use.
//!
//! Uses of kinds that only newer processes know are heeded as well, so that an old process leaves nothing behind that hangs on nothing.

use std::collections::BTreeSet;

use metadata_store::{MetadataStore as _, Page};
use uuid::Uuid;

use super::{EditError, read::home, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    records::UseRecord,
};

impl Transaction<'_, '_> {
    /// Notes that something cannot be without something else.
    pub(super) fn bind(&mut self, id: Uuid, (kind, user): (Kind, Uuid)) -> Result<(), EditError> {
        Ok(self.records.put_along(keys::used_by(id, kind, user), &UseRecord {})?)
    }

    /// It can again.
    pub(super) fn unbind(&mut self, id: Uuid, (kind, user): (Kind, Uuid)) {
        self.records.delete_along(keys::used_by(id, kind, user));
    }

    /// Notes what something needs after the change, and before has needed.
    pub(super) fn rebind(
        &mut self,
        user: (Kind, Uuid),
        before: &BTreeSet<Uuid>,
        after: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        before.difference(after).for_each(|id| self.unbind(*id, user));
        after.difference(before).try_for_each(|id| self.bind(*id, user))
    }

    /// Makes sure that nothing needs what is deleted.
    pub(super) async fn ensure_unused(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        self.ensure_none(kind, keys::uses(id)).await
    }

    /// Makes sure that nothing of a kind needs something.
    pub(super) async fn ensure_unused_by(&mut self, kind: Kind, id: Uuid, by: Kind) -> Result<(), EditError> {
        self.ensure_none(kind, keys::uses_by(id, by)).await
    }

    async fn ensure_none(&mut self, kind: Kind, prefix: String) -> Result<(), EditError> {
        let found = self.records.store().scan(&prefix, 1, None).await?;
        if let Some(user) = found.records.first() {
            return Err(self.in_use(kind, &user.key).await?);
        }
        self.records.keep_empty(prefix);
        Ok(())
    }

    /// Why something is not deleted, by the key that notes a use.
    async fn in_use(&self, kind: Kind, key: &str) -> Result<EditError, EditError> {
        let (by, user) = keys::user(key);
        let home = match keys::id_of(key) {
            Some(id) => home(self.records.store(), id).await?,
            None => None,
        };
        Ok(match home {
            Some(home) if home != self.project => {
                EditError::in_use(kind, &format!("another project's {by}"), "")
            }
            _ => EditError::in_use(kind, by, user),
        })
    }

    /// What of one kind cannot be without something. Any other kind is an error: it does not go along.
    pub(super) async fn users(&self, kind: Kind, id: Uuid, by: Kind) -> Result<Vec<Uuid>, EditError> {
        let (prefix, expected) = (keys::uses(id), keys::uses_by(id, by));
        let (mut users, mut token) = (Vec::new(), None);
        loop {
            let Page { records, next, .. } = self.records.store().scan(&prefix, 0, token.as_ref()).await?;
            for found in records {
                if !found.key.starts_with(&expected) {
                    return Err(self.in_use(kind, &found.key).await?);
                }
                users.extend(keys::id_of(&found.key));
            }
            token = next;
            if token.is_none() {
                return Ok(users);
            }
        }
    }
}
