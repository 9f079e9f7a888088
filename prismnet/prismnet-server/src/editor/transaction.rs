//! A PrismNET transaction.

use metadata_store::{Entity, Version};
use photon_runtime::feature_level::FeatureGate;
use uuid::Uuid;

use super::{Author, EditError, Editor, Standing, Stored, address_cache::AddressCache, read};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, Stamp},
    },
    quota::QuotaUsage,
};

/// The name of the security group for ports that specify none. It is unique within a project.
pub(super) const DEFAULT_GROUP: &str = "default";

/// An optimistic transaction on one project's resources.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    /// The underlying store transaction.
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) author: &'a Author,
    pub(super) address_cache: &'a AddressCache,
    /// See [`Editor::as_neutron`].
    pub(super) has_neutron_semantics: bool,
    pub(super) standing: &'a Standing,
    pub(super) owners_gate: &'a FeatureGate,
    /// Set while an operator gives a router the node's own address in a single-node cloud.
    pub(super) may_share_node_address: bool,
    /// False while the default budgets wait for all nodes to be upgraded.
    pub(super) has_default_budgets: bool,
    /// The project's usage and quotas, including this change.
    pub(super) usage: QuotaUsage,
    /// The project's record as it was read, with its version.
    stored_usage: (Version, QuotaUsage),
    /// Whether the commit requires the project's record to be unchanged.
    guards_usage: bool,
}

impl<'a, 's> Transaction<'a, 's> {
    /// Reads the project's record first, together with the change's [prefetched
    /// keys](super::Change::prefetch_keys). While that record is unchanged, no resource is created or deleted
    /// in the project.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, EditError> {
        let stored_usage: (Version, QuotaUsage) =
            records.read(&keys::project(project)).await?.unwrap_or_default();
        Ok(Self {
            records,
            project,
            author,
            address_cache: &editor.address_cache,
            has_neutron_semantics: editor.has_neutron_semantics,
            standing: &editor.standing,
            owners_gate: &editor.owners_gate,
            may_share_node_address: false,
            has_default_budgets: editor.metadata.is_active(&stored_usage.1),
            usage: stored_usage.1.clone(),
            stored_usage,
            guards_usage: false,
        })
    }

    /// Writes the project's record if it changed, or guards it if the change depends on it.
    pub(super) fn finish(self) -> Result<(), EditError> {
        let key = keys::project(self.project);
        let (version, stored_usage) = self.stored_usage;
        if self.usage != stored_usage {
            self.records.replace(key, version, &self.usage)?;
        } else if self.guards_usage {
            self.records.require_unchanged(key, version);
        }
        Ok(())
    }

    /// Reads one of the project's resources, other than a rule.
    pub(super) async fn object<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
    ) -> Result<(Version, E), EditError> {
        let stored = self.records.read(&keys::object(kind, self.project, id)).await?;
        stored.ok_or_else(|| EditError::Missing { kind, name_or_id: id.to_string() })
    }

    /// Like [`Self::object`], but fails unless the version is `expected`. 0 accepts any version.
    pub(super) async fn object_at_version<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
        expected: Version,
    ) -> Result<(Version, E), EditError> {
        let (version, record) = self.object(kind, id).await?;
        match expected == Version::ABSENT || expected == version {
            true => Ok((version, record)),
            false => Err(EditError::VersionMismatch { expected, found: version }),
        }
    }

    /// Reads one of the project's networks, or another project's if it passes `is_accessible`.
    pub(super) async fn network(
        &mut self,
        id: Uuid,
        is_accessible: fn(&NetworkRecord) -> bool,
    ) -> Result<Stored<NetworkRecord>, EditError> {
        let missing = || EditError::Missing { kind: Kind::Network, name_or_id: id.to_string() };
        if let Some((version, record)) =
            self.records.read(&keys::object(Kind::Network, self.project, id)).await?
        {
            return Ok(Stored { project: self.project.to_owned(), id, version, record });
        }
        let owner = read::owning_project(self.records.store(), id).await?.ok_or_else(missing)?;
        let stored: Option<(Version, NetworkRecord)> =
            self.records.read(&keys::object(Kind::Network, &owner, id)).await?;
        let (version, record) = stored.filter(|(_, record)| is_accessible(record)).ok_or_else(missing)?;
        Ok(Stored { project: owner, id, version, record })
    }

    /// Resolves an ID or name in the project. Network names also match shared and external networks.
    pub(super) async fn resolve_id(&self, kind: Kind, name_or_id: &str) -> Result<Uuid, EditError> {
        if let Ok(id) = name_or_id.parse() {
            return Ok(id);
        }
        let ids = self.records.named(&keys::name(kind, self.project, name_or_id)).await?;
        read::unique_match(self.records.store(), (kind, name_or_id), ids).await
    }

    /// Creates a resource other than a rule, with the index entry that maps its ID to the project.
    pub(super) fn add<E: Entity>(&mut self, kind: Kind, id: Uuid, record: &E) -> Result<(), EditError> {
        self.records.create(keys::object(kind, self.project, id), record)?;
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        Ok(self.records.put_unchecked(keys::owner(id), &owner)?)
    }

    /// Deletes a resource and its index entry, provided that it still has `version`.
    pub(super) fn remove(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.records.delete(keys::object(kind, self.project, id), version);
        self.records.delete_unchecked(keys::owner(id));
    }

    /// Makes the commit conditional on a resource being unchanged.
    pub(super) fn guard<E>(&mut self, kind: Kind, stored: &Stored<E>) {
        let key = keys::object(kind, &stored.project, stored.id);
        if !self.records.has_version_check(&key) {
            self.records.require_unchanged(key, stored.version);
        }
    }

    /// Like [`Self::guard`], for one of the project's own resources.
    pub(super) fn guard_own(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.guard(kind, &Stored { project: self.project.to_owned(), id, version, record: () });
    }

    /// Bumps a resource's revision when its rules or subnets change, as Neutron's clients expect.
    pub(super) async fn touch<E: Entity>(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        if self.has_neutron_semantics {
            let (version, record): (_, E) = self.object(kind, id).await?;
            self.records.replace(keys::object(kind, self.project, id), version, &record)?;
        }
        Ok(())
    }

    /// Makes the commit conflict with any concurrent creation or deletion in the project.
    pub(super) fn guard_usage(&mut self) {
        self.guards_usage = true;
    }

    /// Returns the timestamps and author for a new record.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::now(&self.author.name)
    }

    /// Returns the timestamps and author for an updated record.
    pub(super) fn restamp(&self, before: &Stamp) -> Stamp {
        Stamp { created_unix_ms: before.created_unix_ms, ..self.stamp() }
    }

    /// Updates the name index. `from` is empty on creation, and `to` is empty on deletion.
    pub(super) async fn rename(
        &mut self,
        kind: Kind,
        id: Uuid,
        from: &str,
        to: &str,
    ) -> Result<(), EditError> {
        let is_taken =
            self.records.rename(id, (from, to), |name| keys::name(kind, self.project, name)).await?;
        let allows_duplicates = self.has_neutron_semantics && (kind, to) != (Kind::Group, DEFAULT_GROUP);
        if is_taken && !allows_duplicates {
            return Err(EditError::Exists { kind, name: to.to_owned() });
        }
        Ok(())
    }
}
