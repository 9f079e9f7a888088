//! Dependencies between resources, which prevent deleting one that is in use.
//!
//! Dependents of kinds that only newer releases know also count, so an old process never leaves orphans
//! behind.

use std::collections::BTreeSet;

use metadata_store::MetadataStore as _;
use photon_records::UseRecord;
use photon_runtime::advice::{Fix, FixKind};
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    records::{ListenerRecord, PoolRecord},
};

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
            let error = Box::pin(self.describe_dependent(kind, id, &user.key)).await;
            return Err(error.unwrap_or_else(|| in_use(kind, &user.key)));
        }
        self.records.require_empty_prefix(prefix);
        Ok(())
    }

    /// Fails if a listener other than `listeners` uses the pool, as another site's access rule may.
    pub(super) async fn ensure_used_only_by(&self, pool: Uuid, listeners: &[Uuid]) -> Result<(), EditError> {
        let [users] = self.dependents(Kind::Pool, pool, [Kind::Listener]).await?;
        let Some(user) = users.into_iter().find(|user| !listeners.contains(user)) else { return Ok(()) };
        let key = keys::used_by(pool, Kind::Listener, user);
        let error = self.describe_dependent(Kind::Pool, pool, &key).await;
        Err(error.unwrap_or_else(|| in_use(Kind::Pool, &key)))
    }

    /// Builds an error that names the dependent in a dependency key, and the part of it that uses `id`.
    async fn describe_dependent(&self, kind: Kind, id: Uuid, key: &str) -> Option<EditError> {
        let error =
            |by: Kind, user, fix| EditError::InUse { kind, by: by.display_name().to_owned(), user, fix };
        let user = keys::id_of(key)?;
        if key == keys::used_by(id, Kind::Pool, user) {
            let pool: PoolRecord =
                self.current(&keys::object(Kind::Pool, self.project, user)).await.ok()??;
            return Some(error(Kind::Pool, name_or_id(&pool.name, user), None));
        }
        let listener: ListenerRecord =
            self.current(&keys::object(Kind::Listener, self.project, user)).await.ok()??;
        let name = name_or_id(&listener.name, user);
        let (place, fix) = describe_use(&listener, kind, id);
        let fix = fix.map(|fix| Box::new(fix.with("listener", &name)));
        Some(error(Kind::Listener, name + &place, fix))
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
        let prefixes = user_kinds.map(|user_kind| keys::uses_by(id, user_kind));
        let mut records = self.records.store().stream_under(&prefix);
        while let Some(record) = records.try_next().await? {
            let index = prefixes.iter().position(|prefix| record.key.starts_with(prefix));
            let index = index.ok_or_else(|| in_use(kind, &record.key))?;
            users[index].extend(keys::id_of(&record.key));
        }
        Ok(users)
    }
}

pub(super) fn name_or_id(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

/// Returns where a listener uses a resource, unless that is its default pool or certificate, and how to end the use.
fn describe_use(listener: &ListenerRecord, kind: Kind, id: Uuid) -> (String, Option<Fix>) {
    let handling = &listener.handling;
    if let Some(policy) = handling.policies.iter().find(|policy| policy.pools().contains(&id)) {
        let name = name_or_id(&policy.name, policy.id);
        return (format!(", in policy {name}"), Some(FixKind::DeletePolicy.fix().with("policy", name)));
    }
    if let Some(rule) = handling.access_rules.iter().find(|rule| rule.auth_pool() == Some(id)) {
        let fix = FixKind::DeleteAccessRule.fix().with("name", &rule.name);
        return (format!(", in access rule {}", rule.name), Some(fix));
    }
    if listener.certificates.as_ref().is_some_and(|served| served.by_host.contains(&id)) {
        let fix = FixKind::RemoveSniCertificate.fix().with("certificate", id);
        return (", as an SNI certificate".to_owned(), Some(fix));
    }
    let fix = match kind {
        Kind::Pool => Some(FixKind::SetPool.fix()),
        Kind::Certificate => Some(FixKind::SetCertificate.fix()),
        _ => None,
    };
    (String::new(), fix)
}

/// Builds the error from the key of a dependency record.
fn in_use(kind: Kind, key: &str) -> EditError {
    let (by, user) = keys::parse_dependent(key);
    EditError::InUse { kind, by: by.to_owned(), user: user.to_owned(), fix: None }
}
