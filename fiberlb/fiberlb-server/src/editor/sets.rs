//! Changes of several things at once, as Octavia's API has them.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::{MemberSpec, PoolSpec};
use metadata_store::{MetadataStore as _, Page, Version};
use uuid::Uuid;

use super::{Change, EditError, member_of, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, MemberRecord, PoolRecord},
    },
    spec,
};

/// Creates a pool that answers at a listener.
#[derive(Debug)]
pub(crate) struct CreateDefaultPool<'a> {
    pub(crate) listener: Uuid,
    pub(crate) spec: &'a PoolSpec,
}

impl Change for CreateDefaultPool<'_> {
    type Made = (Uuid, PoolRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, listener): (_, ListenerRecord) =
            transaction.object(Kind::Listener, self.listener).await?;
        if let Some(pool) = listener.pool {
            let (by, user) = (Kind::Pool.word().to_owned(), pool.to_string());
            return Err(EditError::InUse { kind: Kind::Listener, by, user });
        }
        let balancer = listener.balancer;
        let (balancer_version, _): (_, BalancerRecord) = transaction.object(Kind::Balancer, balancer).await?;
        transaction
            .records
            .keep(keys::object(Kind::Balancer, transaction.project, balancer), balancer_version);
        let (id, record) = transaction.add_pool(balancer, self.spec).await?;
        spec::ensure_fits("protocol", &record.name, record.protocol, listener.protocol)?;
        transaction.bind(id, Kind::Listener, self.listener, true)?;
        let listener =
            ListenerRecord { pool: Some(id), stamp: transaction.restamp(&listener.stamp), ..listener };
        let key = keys::object(Kind::Listener, transaction.project, self.listener);
        transaction.records.replace(key, version, &listener)?;
        Ok((id, record))
    }
}

/// Takes a pool away from all listeners whose default pool it is, so that it can be deleted. One that a policy has chosen stays.
#[derive(Debug)]
pub(crate) struct DetachPool {
    pub(crate) id: Uuid,
}

impl Change for DetachPool {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (pool, _): (_, PoolRecord) = transaction.object(Kind::Pool, self.id).await?;
        transaction.records.keep(keys::object(Kind::Pool, transaction.project, self.id), pool);
        let [listeners] = transaction.users(Kind::Pool, self.id, [Kind::Listener]).await?;
        for id in listeners {
            let (version, listener): (_, ListenerRecord) = transaction.object(Kind::Listener, id).await?;
            let mut policies = listener.handling.policies.iter();
            if let Some(policy) = policies.find(|policy| policy.pools().contains(&self.id)) {
                let (by, user) = ("policy".to_owned(), policy.id.to_string());
                return Err(EditError::InUse { kind: Kind::Pool, by, user });
            }
            let listener =
                ListenerRecord { pool: None, stamp: transaction.restamp(&listener.stamp), ..listener };
            transaction.records.replace(
                keys::object(Kind::Listener, transaction.project, id),
                version,
                &listener,
            )?;
            transaction.bind(self.id, Kind::Listener, id, false)?;
        }
        Ok(())
    }
}

/// Gives a pool these members. Those that it has already at their addresses stay, and are changed.
#[derive(Debug)]
pub(crate) struct ReplaceMembers<'a> {
    pub(crate) pool: Uuid,
    pub(crate) specs: &'a [MemberSpec],
    /// The pool keeps its other members.
    pub(crate) is_additive: bool,
}

impl Change for ReplaceMembers<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        transaction.ensure_pool_stays(self.pool, &record)?;
        transaction.records.keep(keys::object(Kind::Pool, transaction.project, self.pool), version);
        let (wanted, before) = (self.wanted(transaction)?, self.before(transaction).await?);
        // They go first, so that a full pool can be replaced.
        let gone = before.iter().filter(|(address, _)| !self.is_additive && !wanted.contains_key(address));
        for (address, version) in gone {
            transaction.held.lose(Kind::Member, 1);
            transaction.records.delete(keys::member(transaction.project, self.pool, *address), *version);
        }
        for (address, index) in wanted {
            let changed = match before.get(&address) {
                Some(version) => self.update(transaction, (address, *version), &self.specs[index]).await,
                None => transaction.add_member(self.pool, &self.specs[index]).await.map(drop),
            };
            changed.map_err(|error| error.within("members", index))?;
        }
        Ok(())
    }
}

impl ReplaceMembers<'_> {
    /// Where members are wanted, and which specification is for each.
    fn wanted(&self, transaction: &Transaction<'_, '_>) -> Result<BTreeMap<SocketAddr, usize>, EditError> {
        let mut wanted = BTreeMap::new();
        for (index, spec) in self.specs.iter().enumerate() {
            let read = spec::member(spec, None, transaction.reach);
            let (address, _) = read.map_err(|invalid| invalid.within("members", index))?;
            if wanted.insert(address, index).is_some() {
                return Err(EditError::Seated { address });
            }
        }
        Ok(wanted)
    }

    /// Where the pool has members now.
    async fn before(
        &self,
        transaction: &Transaction<'_, '_>,
    ) -> Result<BTreeMap<SocketAddr, Version>, EditError> {
        let (prefix, mut before, mut token) =
            (keys::members(transaction.project, self.pool), BTreeMap::new(), None);
        loop {
            let Page { records, next, .. } =
                transaction.records.store().scan(&prefix, 0, token.as_ref()).await?;
            for found in &records {
                let (address, version, _) = member_of(found)?;
                before.insert(address, version);
            }
            token = next;
            if token.is_none() {
                return Ok(before);
            }
        }
    }

    async fn update(
        &self,
        transaction: &mut Transaction<'_, '_>,
        (address, seen): (SocketAddr, Version),
        spec: &MemberSpec,
    ) -> Result<(), EditError> {
        let key = keys::member(transaction.project, self.pool, address);
        // Somebody has just deleted it. So the commit is refused, and decided again.
        let Some((version, before)): Option<(Version, MemberRecord)> = transaction.records.read(&key).await?
        else {
            transaction.records.keep(key, seen);
            return Ok(());
        };
        let (_, mut record) = spec::member(spec, Some((address, before.clone())), transaction.reach)?;
        if record == before {
            return Ok(());
        }
        transaction.restrict_monitor(address, &before, &mut record).await?;
        transaction.ensure_monitor_allowed(spec, &record).await?;
        let record = MemberRecord { stamp: transaction.restamp(&before.stamp), ..record };
        Ok(transaction.records.replace(key, version, &record)?)
    }
}
