//! Creates, updates and deletes listeners.

use fiberlb_proto::v1::ListenerSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError,
    sites::{ensure_no_bypass, settings_of},
    transaction::{Frontend, Transaction},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerProtocol, ListenerRecord, PoolRecord},
    },
    spec::{self, InvalidField, quoted},
};

/// Creates a listener.
#[derive(Debug)]
pub(crate) struct CreateListener<'a> {
    pub(crate) balancer: Uuid,
    pub(crate) spec: &'a ListenerSpec,
    /// The resolved id of the spec's `default_pool`.
    pub(crate) pool: Option<Uuid>,
}

impl Change for CreateListener<'_> {
    type Output = (Uuid, ListenerRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, balancer): (_, BalancerRecord) =
            transaction.object(Kind::Balancer, self.balancer).await?;
        transaction
            .records
            .require_unchanged(keys::object(Kind::Balancer, transaction.project, self.balancer), version);
        if let Some(pool) = self.pool {
            let protocol = spec::listener(self.spec, None, transaction.privileges)?.protocol;
            require_pool(transaction, self.balancer, "default_pool", pool, protocol).await?;
        }
        let frontend = Frontend { balancer: self.balancer, address: balancer.address, pool: self.pool };
        let mut site = balancer.site;
        if let Some(site) = site.as_mut().filter(|site| site.settings.is_none()) {
            site.settings = settings_of(&transaction.web_listeners(self.balancer).await?);
        }
        let (id, record) = transaction.add_site_listener(frontend, self.spec, site.as_ref()).await?;
        ensure_no_bypass(site.as_ref(), &record)?;
        Ok((id, record))
    }
}

/// Checks that the pool belongs to the load balancer and is compatible with `protocol`. The commit fails if
/// the pool changes.
pub(super) async fn require_pool(
    transaction: &mut Transaction<'_, '_>,
    balancer: Uuid,
    field: &str,
    pool: Uuid,
    protocol: ListenerProtocol,
) -> Result<(), EditError> {
    let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, pool).await?;
    transaction.ensure_pool_not_deleting(pool, &record)?;
    let pool_name = if record.name.is_empty() { pool.to_string() } else { record.name };
    if record.balancer != balancer {
        return Err(InvalidField::new(field, quoted(&pool_name), "a pool of the same load balancer").into());
    }
    spec::ensure_compatible(field, &pool_name, record.protocol, protocol)?;
    transaction.records.require_unchanged(keys::object(Kind::Pool, transaction.project, pool), version);
    Ok(())
}

impl Transaction<'_, '_> {
    /// Replaces a listener that was read at `version`, and updates its name, port and references.
    pub(super) async fn store_listener(
        &mut self,
        id: Uuid,
        version: Version,
        previous: &ListenerRecord,
        record: &ListenerRecord,
    ) -> Result<(), EditError> {
        if let Some((before, after)) = previous.certificates.as_ref().zip(record.certificates.as_ref()) {
            Box::pin(self.lend_certificate(before.default, after.default)).await?;
        }
        self.update_listener_certificate_refs(
            id,
            previous.certificates.as_ref(),
            record.certificates.as_ref(),
        )
        .await?;
        self.require_features(Some(previous), record).await?;
        Box::pin(self.update_port(id, previous, record)).await?;
        self.rename(Kind::Listener, id, &previous.name, &record.name).await?;
        self.track_listener(id, Some(previous), record);
        self.update_pool_refs(id, &previous.pools(), &record.pools())?;
        Ok(self.records.replace(keys::object(Kind::Listener, self.project, id), version, record)?)
    }

    /// Refuses to enable settings that an older node would ignore.
    pub(super) async fn require_features(
        &self,
        previous: Option<&ListenerRecord>,
        updated: &ListenerRecord,
    ) -> Result<(), EditError> {
        let uses_features = |listener: &ListenerRecord| {
            listener.handling.replaces_forwarded || !listener.handling.host_names.is_empty()
        };
        if uses_features(updated) && !previous.is_some_and(uses_features) {
            Box::pin(self.editor.gate.require("a listener with host names or replaced forwarding headers"))
                .await?;
        }
        let limits = |listener: &ListenerRecord| {
            listener.handling.body_bytes_max > 0 || listener.handling.tunnel_timeout_ms.is_some()
        };
        if limits(updated) && !previous.is_some_and(limits) {
            Box::pin(self.editor.applications_gate.require("a body limit or a tunnel timeout")).await?;
        }
        if updated.handling.compresses && !previous.is_some_and(|previous| previous.handling.compresses) {
            Box::pin(self.editor.release_gate.require("compression")).await?;
        }
        Ok(())
    }
}

/// Changes a listener.
#[derive(Debug)]
pub(crate) struct UpdateListener<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a ListenerSpec,
    /// The resolved id of the spec's `default_pool`, if it names one.
    pub(crate) pool: Option<Uuid>,
    pub(crate) expected: Version,
}

impl Change for UpdateListener<'_> {
    type Output = ListenerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous): (_, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.id, self.expected).await?;
        let record = spec::listener(self.spec, Some(previous.clone()), transaction.privileges)?;
        let pool = if self.spec.default_pool.is_some() { self.pool } else { previous.pool };
        let certificates = transaction.resolve_listener_certificates(self.spec, &record).await?;
        let record =
            ListenerRecord { pool, certificates, stamp: transaction.restamp(&previous.stamp), ..record };
        if let Some(pool) = pool.filter(|_| pool != previous.pool) {
            require_pool(transaction, previous.balancer, "default_pool", pool, previous.protocol).await?;
        }
        Box::pin(transaction.follow_listener(self.id, &previous, &record)).await?;
        transaction.store_listener(self.id, version, &previous, &record).await?;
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
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let listener: (Version, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.id, self.expected).await?;
        let (_, balancer): (_, BalancerRecord) =
            transaction.object(Kind::Balancer, listener.1.balancer).await?;
        transaction.remove_listener(self.id, balancer.address, listener).await
    }
}
