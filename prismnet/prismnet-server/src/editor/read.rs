//! Read-only queries and name resolution.

use std::{collections::BTreeSet, net::IpAddr};

use metadata_store::{Entity, MetadataStore as _, Scan, StoreError};
pub(super) use photon_records::resources as all;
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
    spec::Invalid,
};

impl Editor {
    /// Where everything is.
    pub(crate) fn store(&self) -> &ServiceStore {
        self.runner.store()
    }

    /// What a project has, and may have.
    pub(crate) async fn held(&self, project: &str) -> Result<QuotaUsage, StoreError> {
        let found = read::<QuotaUsage>(self.store(), &keys::project(project)).await?;
        Ok(found.map(|(_, held)| held).unwrap_or_default())
    }

    /// The id of something but a rule that is given by id or name, a floating IP by its address. Whether there is one of this id is not known
    /// yet. Networks that are open to all projects are found by their names as well.
    pub(crate) async fn id(&self, kind: Kind, project: &str, named: &str) -> Result<Uuid, EditError> {
        if named.is_empty() {
            let field = kind.word().to_lowercase().replace(' ', "_");
            return Err(Invalid::new(&field, "nothing", "an id or a name").into());
        }
        if let Ok(id) = named.parse() {
            return Ok(id);
        }
        let ids = match named.parse::<IpAddr>() {
            Ok(address) if kind == Kind::FloatingIp => {
                let found = all::<FloatingIpRecord>(self.store(), &keys::all(kind, Some(project))).await?;
                found
                    .into_iter()
                    .filter(|found| found.record.address == address)
                    .map(|found| found.id)
                    .collect()
            }
            _ => {
                let names = read::<NameRecord>(self.store(), &keys::name(kind, project, named)).await?;
                names.map(|(_, names)| names.ids).unwrap_or_default()
            }
        };
        only(self.store(), (kind, named), ids).await
    }

    /// The project that has something. For who may know of all projects.
    pub(crate) async fn home(&self, id: Uuid) -> Result<Option<String>, StoreError> {
        home(self.store(), id).await
    }

    /// Something of a project, but for rules.
    pub(crate) async fn object<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let found = read(self.store(), &keys::object(kind, project, id)).await?;
        let (version, record) = found.ok_or_else(|| EditError::Missing { kind, named: id.to_string() })?;
        Ok(Stored { project: project.to_owned(), id, version, record })
    }

    /// A rule by its id alone, and its group. `None`: it may be any project's.
    pub(crate) async fn rule(
        &self,
        project: Option<&str>,
        id: Uuid,
    ) -> Result<(Uuid, Stored<RuleRecord>), EditError> {
        let scan = Scan { begins: keys::beginning(id), ..Scan::under(keys::HOMES) };
        for found in self.store().page(&scan, None).await?.records {
            let OwnerRecord { project: home, id: group } = found.decode()?;
            if project.is_some_and(|project| project != home) {
                continue;
            }
            for number in 0.. {
                let key = keys::page(&home, group, keys::page_of(id, number));
                let Some((version, mut page)) = read::<RulesRecord>(self.store(), &key).await? else { break };
                let version = page.version_of(id, version);
                if let Some(record) = page.rules.remove(&id) {
                    return Ok((group, Stored { project: home, id, version, record }));
                }
            }
        }
        Err(EditError::Missing { kind: Kind::Rule, named: id.to_string() })
    }

    /// The networks that are for everybody.
    pub(crate) async fn open_networks(&self) -> Result<BTreeSet<Uuid>, StoreError> {
        Ok(keyed(self.store(), keys::OPEN, keys::id_of).await?.into_iter().collect())
    }

    /// The networks that are a part of physical ones.
    pub(crate) async fn physical_networks(&self) -> Result<Vec<Uuid>, StoreError> {
        let segments = self.store().scan(keys::SEGMENTS, 0, None).await?.records;
        segments.iter().map(|found| found.decode().map(|owner: OwnerRecord| owner.id)).collect()
    }

    /// The subnets of a network, the oldest first.
    pub(crate) async fn of_network(&self, network: Uuid) -> Result<Vec<Uuid>, StoreError> {
        keyed(self.store(), &keys::uses_by(network, Kind::Subnet), keys::id_of).await
    }
}

/// Which one is meant by a name that these have in the project. If none has, it may be a network of another one.
pub(super) async fn only(
    store: &ServiceStore,
    (kind, named): (Kind, &str),
    mut ids: Vec<Uuid>,
) -> Result<Uuid, EditError> {
    if ids.is_empty() && kind == Kind::Network {
        let prefix = keys::opens(named);
        let open = keyed(store, &prefix, |key| Some(key.to_owned())).await?;
        ids = open.iter().filter_map(|key| key.strip_prefix(prefix.as_str())?.parse().ok()).collect();
    }
    match ids[..] {
        [] => Err(EditError::Missing { kind, named: named.to_owned() }),
        [id] => Ok(id),
        _ => Err(EditError::Ambiguous { name: named.to_owned() }),
    }
}

/// The networks that other projects may have ports in, or reach the outside by.
pub(super) async fn open_networks(store: &ServiceStore) -> Result<Vec<Stored<NetworkRecord>>, StoreError> {
    let mut networks = Vec::new();
    for open in all::<OwnerRecord>(store, keys::OPEN).await? {
        let OwnerRecord { project, id } = open.record;
        // Somebody may just have deleted it.
        if let Some((version, record)) = read(store, &keys::object(Kind::Network, &project, id)).await? {
            networks.push(Stored { project, id, version, record });
        }
    }
    Ok(networks)
}

/// The project that has something.
pub(super) async fn home(store: &ServiceStore, id: Uuid) -> Result<Option<String>, StoreError> {
    let found = read::<OwnerRecord>(store, &keys::home(id)).await?;
    Ok(found.map(|(_, owner)| owner.project))
}

/// What the keys under a prefix say.
pub(super) async fn keyed<T>(
    store: &ServiceStore,
    prefix: &str,
    read: fn(&str) -> Option<T>,
) -> Result<Vec<T>, StoreError> {
    Ok(photon_records::scan_keys(store, Scan::under(prefix))
        .await?
        .iter()
        .filter_map(|key| read(key))
        .collect())
}
