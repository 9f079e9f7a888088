//! Address pools, and the allocation of their addresses to load balancers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_records::{Change, read};
use uuid::Uuid;

use super::{EditError, Editor, ranges::ChangeAddressPool, transaction::Transaction};
use crate::{
    metadata::{
        ServiceStore,
        addresses::{AddressPool, AddressPools, AddressRecord},
        keys::{self, Kind},
        records::BalancerRecord,
    },
    spec::{InvalidField, quoted},
};

const PUBLIC_ADDRESSES_MAX: usize = 256;

/// An error from allocating an address or changing an address pool.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("there is no address pool {0}")]
    NoPool(String),
    #[error("vip_address: another load balancer has {0}")]
    Taken(IpAddr),
    #[error("address pool {0} has no address left")]
    Exhausted(String),
    #[error(
        "the range lacks {missing} of the free addresses that the load balancers of address pool {pool} need"
    )]
    TooSmall { pool: String, missing: usize },
    #[error("vip_address: {0} has left the range of its address pool")]
    Retired(IpAddr),
    #[error("could not find a free internal address for the load balancer; try again")]
    NoFreeAlias,
    #[error("address pool {0} already exists")]
    Exists(String),
    #[error("the range overlaps address pool {0}")]
    Overlaps(String),
    #[error("{PUBLIC_ADDRESSES_MAX} addresses have a public address, which is the limit")]
    TooManyPublic,
    #[error("load balancer {user} has an address of the pool")]
    InUse { user: Uuid },
}

impl Transaction<'_, '_> {
    /// Allocates the requested address, or a free one from `pool`, to a load balancer. The commit fails if the
    /// address is taken concurrently. With `can_share`, other load balancers may have the requested one too.
    pub(super) async fn reserve_address(
        &mut self,
        balancer: Uuid,
        requested: Option<IpAddr>,
        pool: &str,
        can_share: bool,
    ) -> Result<Option<IpAddr>, EditError> {
        if requested.is_none() && pool.is_empty() {
            return Ok(None);
        }
        let pools = self.address_pools().await?;
        self.store_address_pools(&pools)?;
        let (name, address) = match requested {
            Some(_) if !pool.is_empty() => {
                return Err(InvalidField::new(
                    "address_pool",
                    quoted(pool),
                    "no value together with vip_address",
                )
                .into());
            }
            Some(address) => match pools.containing(address) {
                None => return Ok(requested),
                Some(_) if pools.is_retired(address) => return Err(AddressError::Retired(address).into()),
                Some((name, range)) => {
                    let key = keys::address(name, address);
                    if let Some((version, mut record)) = self.records.read::<AddressRecord>(&key).await? {
                        if !can_share {
                            return Err(AddressError::Taken(address).into());
                        }
                        record.others.insert(balancer, self.project.to_owned());
                        self.records.replace(key, version, &record)?;
                        return Ok(requested);
                    }
                    if range.moves().any(|(_, new)| new == address) {
                        return Err(AddressError::Taken(address).into());
                    }
                    (name, address)
                }
            },
            None => {
                let range = pools.pools.get(pool).ok_or_else(|| AddressError::NoPool(quoted(pool)))?;
                (pool, first_free_address(self.records.store(), pool, range).await?)
            }
        };
        Box::pin(self.check_address_budget(&pools, address)).await?;
        self.records.create(keys::address(name, address), &AddressRecord::new(self.project, balancer))?;
        Ok(Some(address))
    }

    /// Releases an address that a load balancer no longer uses.
    pub(super) async fn release_address(&mut self, balancer: Uuid, address: IpAddr) -> Result<(), EditError> {
        let mut pools = self.address_pools().await?;
        let Some((name, pool)) = pools.pools.iter_mut().find(|(_, pool)| pool.contains(address)) else {
            return Ok(());
        };
        let key = keys::address(name, address);
        let stored: Option<(Version, AddressRecord)> = self.records.read(&key).await?;
        let Some((version, record)) = stored else { return Ok(()) };
        if let Some(remaining) = record.without(balancer) {
            self.records.replace(key, version, &remaining)?;
        } else {
            self.records.delete(key, version);
            if pool.retired.remove(&address).is_some() {
                pools.public.remove(&address.to_string());
            }
        }
        self.store_address_pools(&pools)
    }

    /// Reads the address pools, including the writes staged so far. The commit fails if they change.
    pub(super) async fn address_pools(&mut self) -> Result<AddressPools, EditError> {
        if let Some(pools) = self.records.written(keys::ADDRESS_POOLS)? {
            return Ok(pools);
        }
        let (version, pools) = self.records.read(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        self.records.require_unchanged(keys::ADDRESS_POOLS.to_owned(), version);
        self.pools_version = version;
        Ok(pools)
    }

    /// Writes the result of [`Self::address_pools`]. Even without a change, that makes a concurrent change of a
    /// pool conflict, and scan again for the addresses in use.
    pub(super) fn store_address_pools(&mut self, pools: &AddressPools) -> Result<(), EditError> {
        if self.records.writes(keys::ADDRESS_POOLS) {
            return Ok(self.records.amend(keys::ADDRESS_POOLS, pools)?);
        }
        Ok(self.records.replace(keys::ADDRESS_POOLS.to_owned(), self.pools_version, pools)?)
    }
}

async fn address_pools(store: &ServiceStore) -> Result<(Version, AddressPools), StoreError> {
    Ok(read(store, keys::ADDRESS_POOLS).await?.unwrap_or_default())
}

async fn first_free_address(
    store: &ServiceStore,
    name: &str,
    pool: &AddressPool,
) -> Result<IpAddr, EditError> {
    let prefix = keys::addresses(name);
    let mut taken: BTreeSet<IpAddr> = pool.moves().map(|(_, new)| new).collect();
    let mut records = store.stream_under(&prefix);
    while let Some(record) = records.try_next().await? {
        taken.extend(record.key[prefix.len()..].parse::<IpAddr>().ok());
    }
    let free_address = pool.addresses().find(|address| !taken.contains(address));
    free_address.ok_or_else(|| AddressError::Exhausted(name.to_owned()).into())
}

pub(super) fn ensure_no_overlap(pools: &AddressPools, pool: &AddressPool) -> Result<(), AddressError> {
    let other = pools.pools.iter().find(|(_, other)| other.overlaps(pool));
    other.map_or(Ok(()), |(name, _)| Err(AddressError::Overlaps(name.clone())))
}

/// Reserves the addresses that a pool gains for the load balancers that already use them. The commit fails if
/// one of those load balancers changes.
pub(super) async fn adopt_existing_addresses(
    name: &str,
    pool: &AddressPool,
    is_added: impl Fn(IpAddr) -> bool,
    records: &mut photon_records::Transaction<'_>,
) -> Result<(), EditError> {
    let prefix = keys::all(Kind::Balancer, None);
    let mut balancers = Vec::new();
    let mut adopted = BTreeMap::<IpAddr, AddressRecord>::new();
    let mut stream = records.store().stream_under(&prefix);
    while let Some(stored) = stream.try_next().await? {
        let address = stored.decode::<BalancerRecord>()?.address.filter(|address| is_added(*address));
        let Some((address, id)) = address.zip(keys::id_of(&stored.key)) else { continue };
        let project = keys::project_of(&stored.key).to_owned();
        let record = AddressRecord::new(&project, id);
        let share = |taken: &mut AddressRecord| drop(taken.others.insert(id, project));
        adopted.entry(address).and_modify(share).or_insert(record);
        balancers.push((stored.key, stored.version));
    }
    // Two more operations compare and write the record of all address pools.
    if !records.has_capacity_for(balancers.len() + adopted.len() + 2) {
        let accepted = "a smaller range: too many load balancers already use this one";
        return Err(InvalidField::new("last_address", pool.last, accepted).into());
    }
    for (key, version) in balancers {
        records.require_unchanged(key, version);
    }
    for (address, record) in adopted {
        records.put_unchecked(keys::address(name, address), &record)?;
    }
    Ok(())
}

/// An additional condition of a change to the address pools.
#[derive(Debug, Clone, Copy)]
enum Precondition<'a> {
    Unconditional,
    /// The pool is new, and load balancers that already use its addresses keep them.
    New(&'a str, &'a AddressPool),
    /// No load balancer has an address from this pool.
    Unused(&'a str),
}

impl Precondition<'_> {
    /// Checks the condition, and makes the commit fail if it no longer holds.
    async fn enforce(self, records: &mut photon_records::Transaction<'_>) -> Result<(), EditError> {
        match self {
            Self::Unconditional => {}
            Self::New(name, pool) => {
                adopt_existing_addresses(name, pool, |address| pool.contains(address), records).await?
            }
            Self::Unused(name) => {
                let prefix = keys::addresses(name);
                if let Some(user) = records.store().scan(&prefix, 1, None).await?.records.first() {
                    return Err(AddressError::InUse { user: user.decode::<AddressRecord>()?.balancer }.into());
                }
                records.require_empty_prefix(prefix);
            }
        }
        Ok(())
    }
}

/// Applies `change` to the address pools if the precondition holds.
struct EditAddressPools<'a> {
    change: &'a (dyn Fn(&mut AddressPools) -> Result<(), AddressError> + Sync),
    precondition: Precondition<'a>,
}

impl Change for EditAddressPools<'_> {
    type Made = ();
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<(), EditError> {
        let (version, mut pools): (_, AddressPools) =
            records.read(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        (self.change)(&mut pools)?;
        self.precondition.enforce(records).await?;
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
            ensure_no_overlap(pools, pool)?;
            pools.pools.insert(name.to_owned(), pool.clone());
            Ok(())
        };
        self.edit_address_pools(EditAddressPools {
            change: &add,
            precondition: Precondition::New(name, pool),
        })
        .await
    }

    /// Changes an address pool. After a change of the range, its load balancers have yet to move.
    pub(crate) async fn change_address_pool(
        &self,
        name: &str,
        change: impl Fn(&mut AddressPool) -> Result<(), EditError> + Sync,
    ) -> Result<(AddressPool, Version), EditError> {
        Box::pin(self.runner.edit(keys::ADDRESS_POOLS, &ChangeAddressPool { name, change: &change })).await
    }

    /// Deletes an address pool, unless one of its addresses is allocated.
    pub(crate) async fn delete_address_pool(&self, name: &str) -> Result<Version, EditError> {
        let delete = |pools: &mut AddressPools| {
            let deleted = pools.pools.remove(name);
            deleted.map(drop).ok_or_else(|| AddressError::NoPool(quoted(name)))
        };
        self.edit_address_pools(EditAddressPools {
            change: &delete,
            precondition: Precondition::Unused(name),
        })
        .await
    }

    /// Sets the public address or name that stands for `address`. An empty `target` deletes the entry.
    pub(crate) async fn set_public_address(&self, address: &str, target: &str) -> Result<Version, EditError> {
        let change = |pools: &mut AddressPools| {
            pools.public.insert(address.to_owned(), target.to_owned());
            pools.public.retain(|_, target| !target.is_empty());
            if pools.public.len() > PUBLIC_ADDRESSES_MAX { Err(AddressError::TooManyPublic) } else { Ok(()) }
        };
        self.edit_address_pools(EditAddressPools {
            change: &change,
            precondition: Precondition::Unconditional,
        })
        .await
    }

    async fn edit_address_pools(&self, change: EditAddressPools<'_>) -> Result<Version, EditError> {
        let ((), version) = self.runner.edit(keys::ADDRESS_POOLS, &change).await?;
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use fiberlb_proto::v1::LoadBalancerSpec;
    use metadata_store::EmbeddedStore;
    use tempfile::TempDir;

    use super::*;
    use crate::{
        editor::{Author, CreateBalancer, DeleteBalancer},
        metadata::NAMESPACE,
    };

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// The two editors simulate separate processes.
    #[tokio::test(flavor = "multi_thread")]
    async fn pool_creation_sees_concurrent_allocation_and_release() {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let balancer_editor = Editor::new(store.clone(), Vec::new());
        let pool_editor = Editor::new(store.clone(), Vec::new());
        let ada = Author { name: "ada".to_owned(), is_operator: true };
        let address: IpAddr = "10.0.0.200".parse().unwrap();
        let pool = AddressPool { interface: "eth0".to_owned(), ..AddressPool::new(address, address) };
        let spec = LoadBalancerSpec { vip_address: Some(address.to_string()), ..LoadBalancerSpec::default() };
        let create = CreateBalancer { spec: &spec };
        let key = keys::address("office", address);
        for round in 0..20 {
            let created = balancer_editor.edit("shop", &ada, &create);
            let (created, pool_added) = tokio::join!(created, pool_editor.add_address_pool("office", &pool));
            pool_added.unwrap();
            let ((id, _), _) = created.unwrap();
            let record = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
            assert_eq!(record.decode::<AddressRecord>().unwrap().balancer, id, "{round}");
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            balancer_editor.edit("shop", &ada, &delete).await.unwrap();
            pool_editor.delete_address_pool("office").await.unwrap();

            let ((id, _), _) = balancer_editor.edit("shop", &ada, &create).await.unwrap();
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            let deleted = balancer_editor.edit("shop", &ada, &delete);
            let (deleted, pool_added) = tokio::join!(deleted, pool_editor.add_address_pool("office", &pool));
            assert!(deleted.unwrap().0 && pool_added.is_ok(), "{round}");
            pool_editor.delete_address_pool("office").await.unwrap();
        }
    }
}
