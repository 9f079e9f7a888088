//! Changes of listeners.

use fiberlb_proto::v1::ListenerSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Frontend, Transaction},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerProtocol, ListenerRecord, PoolRecord},
    },
    spec::{self, Invalid, quoted},
};

/// Creates a listener.
#[derive(Debug)]
pub(crate) struct CreateListener<'a> {
    pub(crate) balancer: Uuid,
    pub(crate) spec: &'a ListenerSpec,
    /// What the specification calls `default_pool`.
    pub(crate) pool: Option<Uuid>,
}

impl Change for CreateListener<'_> {
    type Made = (Uuid, ListenerRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, balancer): (_, BalancerRecord) =
            transaction.object(Kind::Balancer, self.balancer).await?;
        transaction.records.keep(keys::object(Kind::Balancer, transaction.project, self.balancer), version);
        if let Some(pool) = self.pool {
            let protocol = spec::listener(self.spec, None, transaction.reach)?.protocol;
            keep_pool(transaction, self.balancer, "default_pool", pool, protocol).await?;
        }
        let at = Frontend { balancer: self.balancer, address: balancer.address, pool: self.pool };
        transaction.add_listener(at, self.spec).await
    }
}

/// Makes sure that the pool is one of the load balancer's, can answer a listener of this protocol, and stays.
pub(super) async fn keep_pool(
    transaction: &mut Transaction<'_, '_>,
    balancer: Uuid,
    field: &str,
    pool: Uuid,
    protocol: ListenerProtocol,
) -> Result<(), EditError> {
    let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, pool).await?;
    transaction.ensure_pool_stays(pool, &record)?;
    let found = if record.name.is_empty() { pool.to_string() } else { record.name };
    if record.balancer != balancer {
        return Err(Invalid::new(field, quoted(&found), "a pool of the same load balancer").into());
    }
    spec::ensure_fits(field, &found, record.protocol, protocol)?;
    transaction.records.keep(keys::object(Kind::Pool, transaction.project, pool), version);
    Ok(())
}

impl Transaction<'_, '_> {
    /// Refuses to enable settings that an older node would ignore.
    pub(super) async fn require_features(
        &self,
        before: Option<&ListenerRecord>,
        after: &ListenerRecord,
    ) -> Result<(), EditError> {
        let uses_features = |listener: &ListenerRecord| {
            listener.handling.replaces_forwarded || !listener.handling.host_names.is_empty()
        };
        if uses_features(after) && !before.is_some_and(uses_features) {
            Box::pin(self.editor.gate.require("a listener with host names or replaced forwarding headers"))
                .await?;
        }
        Ok(())
    }
}

/// Changes a listener.
#[derive(Debug)]
pub(crate) struct UpdateListener<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a ListenerSpec,
    /// What the specification calls `default_pool`, if it names one.
    pub(crate) pool: Option<Uuid>,
    pub(crate) expected: Version,
}

impl Change for UpdateListener<'_> {
    type Made = ListenerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, ListenerRecord) =
            transaction.expected(Kind::Listener, self.id, self.expected).await?;
        let record = spec::listener(self.spec, Some(before.clone()), transaction.reach)?;
        let pool = if self.spec.default_pool.is_some() { self.pool } else { before.pool };
        let certificates = transaction.certificates(self.spec, &record).await?;
        transaction.show(self.id, before.certificates.as_ref(), certificates.as_ref()).await?;
        let record =
            ListenerRecord { pool, certificates, stamp: transaction.restamp(&before.stamp), ..record };
        if let Some(pool) = pool.filter(|_| pool != before.pool) {
            keep_pool(transaction, before.balancer, "default_pool", pool, before.protocol).await?;
        }
        transaction.require_features(Some(&before), &record).await?;
        transaction.track_listener(self.id, Some(&before), &record);
        Box::pin(transaction.update_port(self.id, &before, &record)).await?;
        transaction.bind_pools(self.id, &before.pools(), &record.pools())?;
        transaction.rename(Kind::Listener, self.id, &before.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Listener, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a listener.
#[derive(Debug)]
pub(crate) struct DeleteListener {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteListener {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let listener: (Version, ListenerRecord) =
            transaction.expected(Kind::Listener, self.id, self.expected).await?;
        let (_, balancer): (_, BalancerRecord) =
            transaction.object(Kind::Balancer, listener.1.balancer).await?;
        transaction.remove_listener(self.id, balancer.address, listener).await
    }
}
