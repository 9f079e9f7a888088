//! Creates, updates and deletes load balancers.

use std::collections::BTreeMap;

use fiberlb_proto::v1::LoadBalancerSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Frontend, Transaction},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, PoolRecord},
    },
    spec::{self, InvalidField, quoted},
};

/// Creates a load balancer with its listeners, pools and members, and certificates for them.
#[derive(Debug)]
pub(crate) struct CreateBalancer<'a> {
    pub(crate) spec: &'a LoadBalancerSpec,
}

/// A new load balancer, and the ids of the listeners and certificates created with it.
#[derive(Debug)]
pub(crate) struct CreatedBalancer {
    pub(crate) record: BalancerRecord,
    pub(crate) listeners: Vec<Uuid>,
    pub(crate) certificates: Vec<Uuid>,
}

impl Change for CreateBalancer<'_> {
    type Output = (Uuid, CreatedBalancer);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (id, mut record) = match transaction.create_vip_in_subnet(self.spec).await? {
            Some(balancer) => balancer,
            None => {
                let id = Uuid::now_v7();
                let record = spec::balancer(self.spec, None, transaction.privileges)?;
                let address = transaction.reserve_address(id, record.address, self.spec).await?;
                (id, BalancerRecord { address, ..record })
            }
        };
        record.stamp = transaction.stamp();
        record.dns_name =
            transaction.cloud.dns.check(self.spec.dns_name(), transaction.privileges.is_operator).await?;
        if !record.dns_name.is_empty() {
            transaction.name_users.push((Kind::Balancer, id));
        }
        transaction.usage.allocate(Kind::Balancer, 1)?;
        transaction.rename(Kind::Balancer, id, "", &record.name).await?;
        transaction.records.create(keys::object(Kind::Balancer, transaction.project, id), &record)?;
        let mut listeners = Vec::new();
        let mut certificates = Vec::new();
        for (index, spec) in self.spec.certificates.iter().enumerate() {
            let result = transaction.add_certificate(spec).await;
            let (certificate, _) = result.map_err(|error| error.within("certificates", index))?;
            certificates.push(certificate);
        }
        let mut pools = BTreeMap::new();
        for (index, spec) in self.spec.pools.iter().enumerate() {
            let result = transaction.add_pool(id, spec).await;
            let (pool, record) = result.map_err(|error| error.within("pools", index))?;
            pools.insert(record.name, (pool, record.protocol));
        }
        for (index, spec) in self.spec.listeners.iter().enumerate() {
            let within = |error: EditError| error.within("listeners", index);
            let pool_name = spec.default_pool.as_deref().filter(|name| !name.is_empty());
            let pool =
                pool_name.map(|name| pools.get(name).copied().ok_or_else(|| unknown_default_pool(name)));
            let pool = pool.transpose().map_err(within)?;
            let frontend =
                Frontend { balancer: id, address: record.address, pool: pool.map(|(pool, _)| pool) };
            let (listener, listener_record) =
                transaction.add_listener(frontend, spec).await.map_err(within)?;
            listeners.push(listener);
            let used_pools = listener_record.pools();
            for (name, (pool, pool_protocol)) in
                pools.iter().filter(|(_, (pool, _))| used_pools.contains(pool))
            {
                let field =
                    if listener_record.pool == Some(*pool) { "default_pool" } else { "redirect_pool" };
                let compatibility =
                    spec::ensure_compatible(field, name, *pool_protocol, listener_record.protocol);
                compatibility.map_err(|error| within(error.into()))?;
            }
        }
        transaction.ensure_no_new_loops(id).await?;
        Ok((id, CreatedBalancer { record, listeners, certificates }))
    }
}

fn unknown_default_pool(name: &str) -> EditError {
    InvalidField::new("default_pool", quoted(name), "the name of a pool in the same request").into()
}

/// Changes a load balancer.
#[derive(Debug)]
pub(crate) struct UpdateBalancer<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a LoadBalancerSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateBalancer<'_> {
    type Output = BalancerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous): (_, BalancerRecord) =
            transaction.object_at_version(Kind::Balancer, self.id, self.expected).await?;
        let record = spec::balancer(self.spec, Some(previous.clone()), transaction.privileges)?;
        let mut record = BalancerRecord { stamp: transaction.restamp(&previous.stamp), ..record };
        if let Some(name) = self.spec.dns_name.as_ref().filter(|name| **name != previous.dns_name) {
            record.dns_name = transaction.cloud.dns.check(name, transaction.privileges.is_operator).await?;
            transaction.name_users.push((Kind::Balancer, self.id));
        }
        transaction.rename(Kind::Balancer, self.id, &previous.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Balancer, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a load balancer.
#[derive(Debug)]
pub(crate) struct DeleteBalancer {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
    /// Whether to delete its listeners and pools too. Otherwise it must have none.
    pub(crate) cascades: bool,
}

impl Change for DeleteBalancer {
    /// True once the load balancer is deleted. False if another commit is needed.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, BalancerRecord) =
            transaction.object_at_version(Kind::Balancer, self.id, self.expected).await?;
        if !self.cascades {
            transaction.ensure_unused(Kind::Balancer, self.id).await?;
        } else if !self.remove_children(&record, transaction).await? || transaction.is_full() {
            transaction.usage.begin_deletion(self.id);
            return Ok(false);
        }
        if let Some(alias) = record.vip.and(record.address) {
            transaction.vip.get_or_init(|| self.id);
            transaction.records.delete_unchecked(keys::alias(alias));
        }
        transaction.release_address(self.id, record.address).await?;
        transaction.usage.release(Kind::Balancer, 1);
        transaction.usage.finish_deletion(self.id);
        transaction.rename(Kind::Balancer, self.id, &record.name, "").await?;
        transaction.records.delete(keys::object(Kind::Balancer, transaction.project, self.id), version);
        Ok(true)
    }
}

impl DeleteBalancer {
    /// Deletes the listeners and then the pools, so that clients never reach a partly deleted load balancer.
    /// Returns false if they do not fit in one commit.
    async fn remove_children(
        &self,
        record: &BalancerRecord,
        transaction: &mut Transaction<'_, '_>,
    ) -> Result<bool, EditError> {
        let [listeners, pools] =
            transaction.dependents(Kind::Balancer, self.id, [Kind::Listener, Kind::Pool]).await?;
        // A missing child was deleted concurrently. Skip it: the commit will conflict and be retried.
        for id in listeners {
            if transaction.is_full() {
                return Ok(false);
            }
            let key = keys::object(Kind::Listener, transaction.project, id);
            let Some(listener): Option<(Version, ListenerRecord)> = transaction.records.read(&key).await?
            else {
                continue;
            };
            transaction.remove_listener(id, record.address, listener).await?;
        }
        for id in pools {
            let key = keys::object(Kind::Pool, transaction.project, id);
            let Some(pool): Option<(Version, PoolRecord)> = transaction.records.read(&key).await? else {
                continue;
            };
            transaction.dependents(Kind::Pool, id, [Kind::Listener]).await?;
            if !transaction.remove_members(id).await? || transaction.is_full() {
                return Ok(false);
            }
            transaction.remove_pool(id, pool).await?;
        }
        Ok(true)
    }
}
