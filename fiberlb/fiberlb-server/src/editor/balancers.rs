//! Changes of load balancers.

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
    spec::{self, Invalid, quoted},
};

/// Creates a load balancer with its listeners, pools and members, and certificates for them.
#[derive(Debug)]
pub(crate) struct CreateBalancer<'a> {
    pub(crate) spec: &'a LoadBalancerSpec,
}

/// A new load balancer, and what has come with it.
#[derive(Debug)]
pub(crate) struct Founded {
    pub(crate) record: BalancerRecord,
    pub(crate) listeners: Vec<Uuid>,
    pub(crate) certificates: Vec<Uuid>,
}

impl Change for CreateBalancer<'_> {
    type Made = (Uuid, Founded);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (id, mut record) = match transaction.in_subnet(self.spec).await? {
            Some(placed) => placed,
            None => {
                let (id, record) = (Uuid::now_v7(), spec::balancer(self.spec, None, transaction.reach)?);
                (
                    id,
                    BalancerRecord {
                        address: transaction.reserve(id, record.address, self.spec).await?,
                        ..record
                    },
                )
            }
        };
        record.stamp = transaction.stamp();
        record.dns_name =
            transaction.cloud.dns.check(self.spec.dns_name(), transaction.reach.is_operator).await?;
        if !record.dns_name.is_empty() {
            transaction.name_users.push((Kind::Balancer, id));
        }
        transaction.held.gain(Kind::Balancer, 1)?;
        transaction.rename(Kind::Balancer, id, "", &record.name).await?;
        transaction.records.create(keys::object(Kind::Balancer, transaction.project, id), &record)?;
        let (mut listeners, mut certificates) = (Vec::new(), Vec::new());
        for (index, spec) in self.spec.certificates.iter().enumerate() {
            let made = transaction.add_certificate(spec).await;
            certificates.push(made.map_err(|error| error.within("certificates", index))?.0);
        }
        let mut pools = BTreeMap::new();
        for (index, spec) in self.spec.pools.iter().enumerate() {
            let made = transaction.add_pool(id, spec).await;
            let (pool, record) = made.map_err(|error| error.within("pools", index))?;
            pools.insert(record.name, (pool, record.protocol));
        }
        for (index, spec) in self.spec.listeners.iter().enumerate() {
            let within = |error: EditError| error.within("listeners", index);
            let named = spec.default_pool.as_deref().filter(|name| !name.is_empty());
            let pool = named.map(|name| pools.get(name).copied().ok_or_else(|| without(name)));
            let pool = pool.transpose().map_err(within)?;
            let at = Frontend { balancer: id, address: record.address, pool: pool.map(|(pool, _)| pool) };
            let (listener, made) = transaction.add_listener(at, spec).await.map_err(within)?;
            listeners.push(listener);
            let used = made.pools();
            for (name, (pool, speaks)) in pools.iter().filter(|(_, (pool, _))| used.contains(pool)) {
                let field = if made.pool == Some(*pool) { "default_pool" } else { "redirect_pool" };
                let fits = spec::ensure_fits(field, name, *speaks, made.protocol);
                fits.map_err(|error| within(error.into()))?;
            }
        }
        for (pool, address, member) in std::mem::take(&mut transaction.new_members) {
            transaction.ensure_no_loop(id, pool, address, &member).await?;
        }
        Ok((id, Founded { record, listeners, certificates }))
    }
}

fn without(name: &str) -> EditError {
    Invalid::new("default_pool", quoted(name), "the name of a pool in the same request").into()
}

/// Changes a load balancer.
#[derive(Debug)]
pub(crate) struct UpdateBalancer<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a LoadBalancerSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateBalancer<'_> {
    type Made = BalancerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, BalancerRecord) =
            transaction.expected(Kind::Balancer, self.id, self.expected).await?;
        let record = spec::balancer(self.spec, Some(before.clone()), transaction.reach)?;
        let mut record = BalancerRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if let Some(name) = self.spec.dns_name.as_ref().filter(|name| **name != before.dns_name) {
            record.dns_name = transaction.cloud.dns.check(name, transaction.reach.is_operator).await?;
            transaction.name_users.push((Kind::Balancer, self.id));
        }
        transaction.rename(Kind::Balancer, self.id, &before.name, &record.name).await?;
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
    /// With its listeners and pools; otherwise it must have none.
    pub(crate) cascades: bool,
}

impl Change for DeleteBalancer {
    /// Whether it is gone. What does not fit into one commit needs another one.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, record): (_, BalancerRecord) =
            transaction.expected(Kind::Balancer, self.id, self.expected).await?;
        if !self.cascades {
            transaction.ensure_unused(Kind::Balancer, self.id).await?;
        } else if !self.empty(&record, transaction).await? || transaction.is_full() {
            transaction.held.begin_to_lose(self.id);
            return Ok(false);
        }
        if let Some(alias) = record.vip.and(record.address) {
            transaction.vip.get_or_init(|| self.id);
            transaction.records.delete_along(keys::alias(alias));
        }
        transaction.release(self.id, record.address).await?;
        transaction.held.lose(Kind::Balancer, 1);
        transaction.held.has_lost(self.id);
        transaction.rename(Kind::Balancer, self.id, &record.name, "").await?;
        transaction.records.delete(keys::object(Kind::Balancer, transaction.project, self.id), version);
        Ok(true)
    }
}

impl DeleteBalancer {
    /// Takes away what the load balancer has: first where it listens, so that no client meets what is left of it. False if that is too much
    /// for one commit.
    async fn empty(
        &self,
        record: &BalancerRecord,
        transaction: &mut Transaction<'_, '_>,
    ) -> Result<bool, EditError> {
        let [listeners, pools] =
            transaction.users(Kind::Balancer, self.id, [Kind::Listener, Kind::Pool]).await?;
        // What is not there any more, somebody else has just deleted. So the commit is refused, and decided again.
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
            transaction.users(Kind::Pool, id, [Kind::Listener]).await?;
            if !transaction.remove_members(id).await? || transaction.is_full() {
                return Ok(false);
            }
            transaction.remove_pool(id, pool).await?;
        }
        Ok(true)
    }
}
