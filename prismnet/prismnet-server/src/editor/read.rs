//! Read-only queries and name resolution.

use std::{collections::BTreeSet, net::IpAddr};

use metadata_store::{Entity, MetadataStore as _, Scan, StoreError};
pub(super) use photon_records::resources as list_resources;
use photon_records::{NameRecord, read};
use uuid::Uuid;

use super::{EditError, Editor, Stored};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{FloatingIpRecord, NetworkRecord, OwnerRecord, RuleRecord, RulesRecord},
    },
    quota::QuotaUsage,
    spec::InvalidField,
};

impl Editor {
    pub(crate) fn store(&self) -> &ServiceStore {
        self.runner.store()
    }

    /// Reads a project's usage and quotas.
    pub(crate) async fn quota_usage(&self, project: &str) -> Result<QuotaUsage, StoreError> {
        let stored = read::<QuotaUsage>(self.store(), &keys::project(project)).await?;
        Ok(stored.map(|(_, usage)| usage).unwrap_or_default())
    }

    /// Resolves an ID or name, or a floating IP's address. Rules have no names. Network names also match
    /// shared and external networks. An ID is returned without checking that it exists.
    pub(crate) async fn resolve_id(
        &self,
        kind: Kind,
        project: &str,
        name_or_id: &str,
    ) -> Result<Uuid, EditError> {
        if name_or_id.is_empty() {
            let field = kind.display_name().to_lowercase().replace(' ', "_");
            return Err(InvalidField::new(&field, "nothing", "an id or a name").into());
        }
        if let Ok(id) = name_or_id.parse() {
            return Ok(id);
        }
        let ids = match name_or_id.parse::<IpAddr>() {
            Ok(address) if kind == Kind::FloatingIp => {
                let floating_ips =
                    list_resources::<FloatingIpRecord>(self.store(), &keys::kind_prefix(kind, Some(project)))
                        .await?;
                floating_ips
                    .into_iter()
                    .filter(|stored| stored.record.address == address)
                    .map(|stored| stored.id)
                    .collect()
            }
            _ => {
                let names = read::<NameRecord>(self.store(), &keys::name(kind, project, name_or_id)).await?;
                names.map(|(_, names)| names.ids).unwrap_or_default()
            }
        };
        unique_match(self.store(), (kind, name_or_id), ids).await
    }

    /// Returns the project that owns a resource. This lookup spans all projects and checks no permissions.
    pub(crate) async fn owning_project(&self, id: Uuid) -> Result<Option<String>, StoreError> {
        owning_project(self.store(), id).await
    }

    /// Reads one of a project's resources. For rules, use [`Self::rule`].
    pub(crate) async fn object<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let stored = read(self.store(), &keys::object(kind, project, id)).await?;
        let (version, record) =
            stored.ok_or_else(|| EditError::Missing { kind, name_or_id: id.to_string() })?;
        Ok(Stored { project: project.to_owned(), id, version, record })
    }

    /// Finds a rule by ID and returns it with its group's ID. With `None`, searches all projects.
    pub(crate) async fn rule(
        &self,
        project: Option<&str>,
        id: Uuid,
    ) -> Result<(Uuid, Stored<RuleRecord>), EditError> {
        let scan = Scan { begins: keys::group_id_prefix(id), ..Scan::under(keys::OWNERS) };
        for stored in self.store().page(&scan, None).await?.records {
            let OwnerRecord { project: owner, id: group } = stored.decode()?;
            if project.is_some_and(|project| project != owner) {
                continue;
            }
            for number in 0.. {
                let key = keys::rule_page(&owner, group, keys::rule_page_id(id, number));
                let Some((version, mut page)) = read::<RulesRecord>(self.store(), &key).await? else { break };
                let version = page.version_of(id, version);
                if let Some(record) = page.rules.remove(&id) {
                    return Ok((group, Stored { project: owner, id, version, record }));
                }
            }
        }
        Err(EditError::Missing { kind: Kind::Rule, name_or_id: id.to_string() })
    }

    /// Returns the IDs of all shared and external networks.
    pub(crate) async fn public_network_ids(&self) -> Result<BTreeSet<Uuid>, StoreError> {
        Ok(parse_keys(self.store(), keys::OPEN, keys::id_of).await?.into_iter().collect())
    }

    /// Returns the IDs of the networks that are mapped to physical segments.
    pub(crate) async fn physical_networks(&self) -> Result<Vec<Uuid>, StoreError> {
        let segments = self.store().scan(keys::SEGMENTS, 0, None).await?.records;
        segments.iter().map(|stored| stored.decode().map(|owner: OwnerRecord| owner.id)).collect()
    }

    /// Returns the IDs of a network's subnets, oldest first.
    pub(crate) async fn subnet_ids(&self, network: Uuid) -> Result<Vec<Uuid>, StoreError> {
        parse_keys(self.store(), &keys::uses_by_kind(network, Kind::Subnet), keys::id_of).await
    }
}

/// Returns the single ID among a name's matches in the project. Without a match, a network name falls back to
/// shared and external networks.
pub(super) async fn unique_match(
    store: &ServiceStore,
    (kind, name_or_id): (Kind, &str),
    mut ids: Vec<Uuid>,
) -> Result<Uuid, EditError> {
    if ids.is_empty() && kind == Kind::Network {
        let prefix = keys::open_network_prefix(name_or_id);
        let index_keys = parse_keys(store, &prefix, |key| Some(key.to_owned())).await?;
        ids = index_keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str())?.parse().ok()).collect();
    }
    match ids[..] {
        [] => Err(EditError::Missing { kind, name_or_id: name_or_id.to_owned() }),
        [id] => Ok(id),
        _ => Err(EditError::Ambiguous { name: name_or_id.to_owned() }),
    }
}

/// Reads all shared and external networks.
pub(super) async fn public_networks(store: &ServiceStore) -> Result<Vec<Stored<NetworkRecord>>, StoreError> {
    let mut networks = Vec::new();
    for entry in list_resources::<OwnerRecord>(store, keys::OPEN).await? {
        let OwnerRecord { project, id } = entry.record;
        // The network may have been deleted concurrently.
        if let Some((version, record)) = read(store, &keys::object(Kind::Network, &project, id)).await? {
            networks.push(Stored { project, id, version, record });
        }
    }
    Ok(networks)
}

pub(super) async fn owning_project(store: &ServiceStore, id: Uuid) -> Result<Option<String>, StoreError> {
    let stored = read::<OwnerRecord>(store, &keys::owner(id)).await?;
    Ok(stored.map(|(_, owner)| owner.project))
}

/// Parses all keys under a prefix, skipping those for which `parse` returns `None`.
pub(super) async fn parse_keys<T>(
    store: &ServiceStore,
    prefix: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Vec<T>, StoreError> {
    let raw_keys = photon_records::scan_keys(store, Scan::under(prefix)).await?;
    Ok(raw_keys.iter().filter_map(|key| parse(key)).collect())
}
