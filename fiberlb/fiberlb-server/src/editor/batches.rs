//! Changes to several resources in one commit, as Octavia's API requires.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::{MemberSpec, PoolSpec};
use metadata_store::{MetadataStore as _, Version};
use uuid::Uuid;

use super::{Change, EditError, decode_member, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, MemberRecord, PoolRecord},
    },
    spec,
};

/// Creates a pool and makes it a listener's default pool.
#[derive(Debug)]
pub(crate) struct CreateDefaultPool<'a> {
    pub(crate) listener: Uuid,
    pub(crate) spec: &'a PoolSpec,
}

impl Change for CreateDefaultPool<'_> {
    type Output = (Uuid, PoolRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, listener): (_, ListenerRecord) =
            transaction.object(Kind::Listener, self.listener).await?;
        if let Some(pool) = listener.pool {
            let by = Kind::Pool.display_name().to_owned();
            let user = pool.to_string();
            return Err(EditError::InUse { kind: Kind::Listener, by, user, fix: None });
        }
        let balancer = listener.balancer;
        let (balancer_version, _): (_, BalancerRecord) = transaction.object(Kind::Balancer, balancer).await?;
        let balancer_key = keys::object(Kind::Balancer, transaction.project, balancer);
        transaction.records.require_unchanged(balancer_key, balancer_version);
        let (id, record) = transaction.add_pool(balancer, self.spec).await?;
        spec::ensure_compatible("protocol", &record.name, record.protocol, listener.protocol)?;
        transaction.set_dependency(id, Kind::Listener, self.listener, true)?;
        let listener =
            ListenerRecord { pool: Some(id), stamp: transaction.restamp(&listener.stamp), ..listener };
        let key = keys::object(Kind::Listener, transaction.project, self.listener);
        transaction.records.replace(key, version, &listener)?;
        transaction.ensure_no_new_loops(balancer).await?;
        Ok((id, record))
    }
}

/// Detaches a pool from all listeners that use it as their default, so that it can be deleted. Fails if a
/// policy or an access rule uses the pool.
#[derive(Debug)]
pub(crate) struct DetachPool {
    pub(crate) id: Uuid,
}

impl Change for DetachPool {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (pool_version, _): (_, PoolRecord) = transaction.object(Kind::Pool, self.id).await?;
        transaction
            .records
            .require_unchanged(keys::object(Kind::Pool, transaction.project, self.id), pool_version);
        let [listeners] = transaction.dependents(Kind::Pool, self.id, [Kind::Listener]).await?;
        for id in listeners {
            let (version, listener): (_, ListenerRecord) = transaction.object(Kind::Listener, id).await?;
            let mut policies = listener.handling.policies.iter();
            if let Some(policy) = policies.find(|policy| policy.pools().contains(&self.id)) {
                let by = "policy".to_owned();
                let user = policy.id.to_string();
                return Err(EditError::InUse { kind: Kind::Pool, by, user, fix: None });
            }
            let mut rules = listener.handling.access_rules.iter();
            if let Some(rule) = rules.find(|rule| rule.auth_pool() == Some(self.id)) {
                let by = "access rule".to_owned();
                return Err(EditError::InUse { kind: Kind::Pool, by, user: rule.name.clone(), fix: None });
            }
            let listener =
                ListenerRecord { pool: None, stamp: transaction.restamp(&listener.stamp), ..listener };
            transaction.records.replace(
                keys::object(Kind::Listener, transaction.project, id),
                version,
                &listener,
            )?;
            transaction.set_dependency(self.id, Kind::Listener, id, false)?;
        }
        Ok(())
    }
}

/// Sets a pool's members. An existing member with the same address is updated in place.
#[derive(Debug)]
pub(crate) struct ReplaceMembers<'a> {
    pub(crate) pool: Uuid,
    pub(crate) specs: &'a [MemberSpec],
    /// Whether to keep members that are not in `specs`.
    pub(crate) is_additive: bool,
}

impl Change for ReplaceMembers<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        transaction.ensure_pool_not_deleting(self.pool, &record)?;
        transaction
            .records
            .require_unchanged(keys::object(Kind::Pool, transaction.project, self.pool), version);
        let desired = self.desired_members(transaction)?;
        let current = self.current_members(transaction).await?;
        // Remove members first, so that a pool at its quota can still be replaced.
        let removed =
            current.iter().filter(|(address, _)| !self.is_additive && !desired.contains_key(address));
        for (address, version) in removed {
            transaction.usage.release(Kind::Member, 1);
            transaction.records.delete(keys::member(transaction.project, self.pool, *address), *version);
        }
        for (address, index) in desired {
            let result = match current.get(&address) {
                Some(version) => self.update(transaction, (address, *version), &self.specs[index]).await,
                None => transaction.add_member(self.pool, &self.specs[index]).await.map(drop),
            };
            result.map_err(|error| error.within("members", index))?;
        }
        transaction.ensure_no_new_loops(record.balancer).await
    }
}

impl ReplaceMembers<'_> {
    /// Maps each desired member address to the index of its spec.
    fn desired_members(
        &self,
        transaction: &Transaction<'_, '_>,
    ) -> Result<BTreeMap<SocketAddr, usize>, EditError> {
        let mut desired = BTreeMap::new();
        for (index, spec) in self.specs.iter().enumerate() {
            let parsed = spec::member(spec, None, transaction.privileges);
            let (address, _) = parsed.map_err(|invalid| invalid.in_list("members", index))?;
            if desired.insert(address, index).is_some() {
                return Err(EditError::MemberExists { address });
            }
        }
        Ok(desired)
    }

    /// Returns the address and version of each existing member.
    async fn current_members(
        &self,
        transaction: &Transaction<'_, '_>,
    ) -> Result<BTreeMap<SocketAddr, Version>, EditError> {
        let prefix = keys::members(transaction.project, self.pool);
        let mut current = BTreeMap::new();
        let mut records = transaction.records.store().stream_under(&prefix);
        while let Some(record) = records.try_next().await? {
            let (address, version, _) = decode_member(&record)?;
            current.insert(address, version);
        }
        Ok(current)
    }

    async fn update(
        &self,
        transaction: &mut Transaction<'_, '_>,
        (address, listed_version): (SocketAddr, Version),
        spec: &MemberSpec,
    ) -> Result<(), EditError> {
        let key = keys::member(transaction.project, self.pool, address);
        // If the member was deleted concurrently, require its old version, so that the commit conflicts and
        // is retried.
        let Some((version, current)): Option<(Version, MemberRecord)> =
            transaction.records.read(&key).await?
        else {
            transaction.records.require_unchanged(key, listed_version);
            return Ok(());
        };
        let (_, mut record) = spec::member(spec, Some((address, current.clone())), transaction.privileges)?;
        if record == current {
            return Ok(());
        }
        transaction.restrict_monitor(address, &current, &mut record).await?;
        transaction.ensure_monitor_allowed(spec, &record, transaction.privileges).await?;
        let record = MemberRecord { stamp: transaction.restamp(&current.stamp), ..record };
        Ok(transaction.records.replace(key, version, &record)?)
    }
}
