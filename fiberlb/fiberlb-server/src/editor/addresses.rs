//! Address pools, and who gets an address of one.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fiberlb_proto::v1::{ListenerSpec, LoadBalancerSpec};
use metadata_store::{MetadataStore as _, Page, StoreError, Version};
use photon_records::{Change, read};
use uuid::Uuid;

use super::{EditError, Editor, transaction::Transaction};
use crate::{
    metadata::{
        ServiceStore,
        addresses::{AddressPool, AddressPools, AddressRecord},
        keys::{self, Kind},
        records::BalancerRecord,
    },
    spec::{Invalid, quoted},
};

/// Why there is no address, or an address pool stays as it is.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("there is no address pool {0}")]
    NoPool(String),
    #[error("vip_address: another load balancer has {0}")]
    Taken(IpAddr),
    #[error("address pool {0} has no address left")]
    NoneLeft(String),
    #[error("address pool {0} already exists")]
    Exists(String),
    #[error("the range overlaps address pool {0}")]
    Overlaps(String),
    #[error("load balancer {user} has an address of the pool")]
    InUse { user: Uuid },
}

impl Transaction<'_, '_> {
    /// Gives a new load balancer the address that it wants, or one of a pool. Nobody else gets it: the commit fails if it was taken meanwhile.
    pub(super) async fn reserve(
        &mut self,
        balancer: Uuid,
        wanted: Option<IpAddr>,
        spec: &LoadBalancerSpec,
    ) -> Result<Option<IpAddr>, EditError> {
        let pool = spec.address_pool.as_str();
        if wanted.is_none() && pool.is_empty() {
            return Ok(None);
        }
        let (version, pools): (_, AddressPools) =
            self.records.read(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        let (name, address) = match wanted {
            Some(_) if !pool.is_empty() => {
                return Err(
                    Invalid::new("address_pool", quoted(pool), "no value together with vip_address").into()
                );
            }
            Some(address) => match pools.of(address) {
                None => {
                    // Who makes a pool at the same time is to find out, and look again for addresses that are in use.
                    self.records.replace(keys::ADDRESS_POOLS.to_owned(), version, &pools)?;
                    return Ok(wanted);
                }
                Some((name, _)) => {
                    let key = keys::address(name, address);
                    if let Some((version, mut record)) = self.records.read::<AddressRecord>(&key).await? {
                        if spec.listeners.is_empty() || !spec.listeners.iter().all(has_host_names) {
                            return Err(AddressError::Taken(address).into());
                        }
                        record.others.insert(balancer, self.project.to_owned());
                        self.records.replace(key, version, &record)?;
                        return Ok(wanted);
                    }
                    (name, address)
                }
            },
            None => {
                let found = pools.pools.get(pool).ok_or_else(|| AddressError::NoPool(quoted(pool)))?;
                (pool, free(self.records.store(), pool, found).await?)
            }
        };
        self.records.keep(keys::ADDRESS_POOLS.to_owned(), version);
        Box::pin(self.check_address_budget(&pools, address)).await?;
        self.records.create(keys::address(name, address), &AddressRecord::new(self.project, balancer))?;
        Ok(Some(address))
    }

    /// Takes its address from a load balancer that goes.
    pub(super) async fn release(&mut self, balancer: Uuid, address: Option<IpAddr>) -> Result<(), EditError> {
        let Some(address) = address else { return Ok(()) };
        let (version, pools) = address_pools(self.records.store()).await?;
        // Who makes a pool at the same time would keep the address for this one.
        self.records.keep(keys::ADDRESS_POOLS.to_owned(), version);
        let Some((name, _)) = pools.of(address) else { return Ok(()) };
        let key = keys::address(name, address);
        let found: Option<(Version, AddressRecord)> = self.records.read(&key).await?;
        let Some((version, record)) = found else { return Ok(()) };
        match record.without(balancer) {
            Some(left) => self.records.replace(key, version, &left)?,
            None => self.records.delete(key, version),
        }
        Ok(())
    }
}

fn has_host_names(listener: &ListenerSpec) -> bool {
    listener.host_names.as_ref().is_some_and(|list| !list.names.is_empty())
}

async fn address_pools(store: &ServiceStore) -> Result<(Version, AddressPools), StoreError> {
    Ok(read(store, keys::ADDRESS_POOLS).await?.unwrap_or_default())
}

/// The first address of a pool that no load balancer has.
async fn free(store: &ServiceStore, name: &str, pool: &AddressPool) -> Result<IpAddr, EditError> {
    let (prefix, mut taken, mut token) = (keys::addresses(name), BTreeSet::new(), None);
    loop {
        let Page { records, next, .. } = store.scan(&prefix, 0, token.as_ref()).await?;
        taken.extend(records.iter().filter_map(|found| found.key[prefix.len()..].parse::<IpAddr>().ok()));
        token = next;
        if token.is_none() {
            break;
        }
    }
    let found = pool.addresses().find(|address| !taken.contains(address));
    found.ok_or_else(|| AddressError::NoneLeft(name.to_owned()).into())
}

/// Makes the addresses of a new pool belong to the load balancers that have them already, as long as those are there.
async fn adopt(
    name: &str,
    pool: &AddressPool,
    records: &mut photon_records::Transaction<'_>,
) -> Result<(), EditError> {
    let (prefix, mut token) = (keys::all(Kind::Balancer, None), None);
    let (mut balancers, mut adopted) = (Vec::new(), BTreeMap::<IpAddr, AddressRecord>::new());
    loop {
        let Page { records: found, next, .. } = records.store().scan(&prefix, 0, token.as_ref()).await?;
        for found in found {
            let address = found.decode::<BalancerRecord>()?.address.filter(|address| pool.contains(*address));
            let Some((address, id)) = address.zip(keys::id_of(&found.key)) else { continue };
            let project = keys::project_of(&found.key).to_owned();
            let record = AddressRecord::new(&project, id);
            let share = |taken: &mut AddressRecord| drop(taken.others.insert(id, project));
            adopted.entry(address).and_modify(share).or_insert(record);
            balancers.push((found.key, found.version));
        }
        token = next;
        if token.is_none() {
            break;
        }
    }
    // The pools themselves are compared and written as well.
    if !records.has_room_for(balancers.len() + adopted.len() + 2) {
        let accepted = "a smaller range: too many load balancers already use this one";
        return Err(Invalid::new("last_address", pool.last, accepted).into());
    }
    for (key, version) in balancers {
        records.keep(key, version);
    }
    for (address, record) in adopted {
        records.put_along(keys::address(name, address), &record)?;
    }
    Ok(())
}

/// What else a change of the address pools depends on.
#[derive(Debug, Clone, Copy)]
enum Terms<'a> {
    Nothing,
    /// This pool is new, and load balancers keep the addresses of it that they have.
    New(&'a str, &'a AddressPool),
    /// Nobody has an address of this pool.
    Unused(&'a str),
}

impl Terms<'_> {
    /// Has the commit fail if they do not hold any more.
    async fn agree(self, records: &mut photon_records::Transaction<'_>) -> Result<(), EditError> {
        match self {
            Self::Nothing => {}
            Self::New(name, pool) => adopt(name, pool, records).await?,
            Self::Unused(name) => {
                let prefix = keys::addresses(name);
                if let Some(user) = records.store().scan(&prefix, 1, None).await?.records.first() {
                    return Err(AddressError::InUse { user: user.decode::<AddressRecord>()?.balancer }.into());
                }
                records.keep_empty(prefix);
            }
        }
        Ok(())
    }
}

/// Changes the address pools on these terms.
struct EditAddressPools<'a> {
    change: &'a (dyn Fn(&mut AddressPools) -> Result<(), AddressError> + Sync),
    terms: Terms<'a>,
}

impl Change for EditAddressPools<'_> {
    type Made = ();
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<(), EditError> {
        let (version, mut pools): (_, AddressPools) =
            records.read(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        (self.change)(&mut pools)?;
        self.terms.agree(records).await?;
        Ok(records.replace(keys::ADDRESS_POOLS.to_owned(), version, &pools)?)
    }
}

impl Editor {
    /// All address pools, and the version of their record.
    pub(crate) async fn address_pools(&self) -> Result<(Version, AddressPools), StoreError> {
        address_pools(self.store()).await
    }

    /// Adds an address pool.
    pub(crate) async fn add_address_pool(
        &self,
        name: &str,
        pool: &AddressPool,
    ) -> Result<Version, EditError> {
        let add = |pools: &mut AddressPools| {
            if pools.pools.contains_key(name) {
                return Err(AddressError::Exists(quoted(name)));
            }
            if let Some((other, _)) = pools.pools.iter().find(|(_, other)| other.overlaps(pool)) {
                return Err(AddressError::Overlaps(other.clone()));
            }
            pools.pools.insert(name.to_owned(), pool.clone());
            Ok(())
        };
        self.edit_address_pools(EditAddressPools { change: &add, terms: Terms::New(name, pool) }).await
    }

    /// Changes an address pool.
    pub(crate) async fn change_address_pool(
        &self,
        name: &str,
        change: impl Fn(&mut AddressPool) + Sync,
    ) -> Result<Version, EditError> {
        let change = |pools: &mut AddressPools| {
            let found = pools.pools.get_mut(name);
            found.map(&change).ok_or_else(|| AddressError::NoPool(quoted(name)))
        };
        self.edit_address_pools(EditAddressPools { change: &change, terms: Terms::Nothing }).await
    }

    /// Deletes an address pool, unless a load balancer has an address of it.
    pub(crate) async fn delete_address_pool(&self, name: &str) -> Result<Version, EditError> {
        let delete = |pools: &mut AddressPools| {
            let deleted = pools.pools.remove(name);
            deleted.map(drop).ok_or_else(|| AddressError::NoPool(quoted(name)))
        };
        self.edit_address_pools(EditAddressPools { change: &delete, terms: Terms::Unused(name) }).await
    }

    async fn edit_address_pools(&self, change: EditAddressPools<'_>) -> Result<Version, EditError> {
        let ((), version) = self.runner.edit(keys::ADDRESS_POOLS, &change).await?;
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use metadata_store::EmbeddedStore;
    use tempfile::TempDir;

    use super::*;
    use crate::{
        editor::{Author, CreateBalancer, DeleteBalancer},
        metadata::{NAMESPACE, addresses::Announcement, records::Stamp},
    };

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Each editor is another process.
    #[tokio::test(flavor = "multi_thread")]
    async fn pool_knows_of_addresses_that_are_given_and_taken_back_while_it_is_made() {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let [one, other] = [(); 2].map(|()| Editor::new(store.clone(), Vec::new()));
        let ada = Author { name: "ada".to_owned(), is_operator: true };
        let address: IpAddr = "10.0.0.200".parse().unwrap();
        let pool = AddressPool {
            first: address,
            last: address,
            interface: "eth0".to_owned(),
            machines: Vec::new(),
            announcement: Announcement::Arp,
            stamp: Stamp::default(),
        };
        let spec = LoadBalancerSpec { vip_address: Some(address.to_string()), ..LoadBalancerSpec::default() };
        let (create, key) = (CreateBalancer { spec: &spec }, keys::address("office", address));
        for round in 0..20 {
            let created = one.edit("shop", &ada, &create);
            let (created, made) = tokio::join!(created, other.add_address_pool("office", &pool));
            made.unwrap();
            let ((id, _), _) = created.unwrap();
            let record = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
            assert_eq!(record.decode::<AddressRecord>().unwrap().balancer, id, "{round}");
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            one.edit("shop", &ada, &delete).await.unwrap();
            other.delete_address_pool("office").await.unwrap();

            let ((id, _), _) = one.edit("shop", &ada, &create).await.unwrap();
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            let deleted = one.edit("shop", &ada, &delete);
            let (deleted, made) = tokio::join!(deleted, other.add_address_pool("office", &pool));
            assert!(deleted.unwrap().0 && made.is_ok(), "{round}");
            other.delete_address_pool("office").await.unwrap();
        }
    }
}
