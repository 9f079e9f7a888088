//! Changes of pools.

use fiberlb_proto::v1::PoolSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, MonitorAbout, MonitorRecord, PoolRecord},
    },
    spec,
};

/// Gives a monitor its id, if there was none before.
pub(super) fn identified(record: PoolRecord, before: Option<&MonitorRecord>) -> PoolRecord {
    let monitor = record.monitor.map(|monitor| match before {
        Some(_) => monitor,
        None => MonitorRecord { about: MonitorAbout { id: Uuid::now_v7(), ..monitor.about }, ..monitor },
    });
    PoolRecord { monitor, ..record }
}

/// Creates a pool with its members.
#[derive(Debug)]
pub(crate) struct CreatePool<'a> {
    pub(crate) balancer: Uuid,
    pub(crate) spec: &'a PoolSpec,
}

impl Change for CreatePool<'_> {
    type Made = (Uuid, PoolRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, _): (_, BalancerRecord) = transaction.object(Kind::Balancer, self.balancer).await?;
        transaction.records.keep(keys::object(Kind::Balancer, transaction.project, self.balancer), version);
        transaction.add_pool(self.balancer, self.spec).await
    }
}

/// Changes a pool.
#[derive(Debug)]
pub(crate) struct UpdatePool<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a PoolSpec,
    pub(crate) expected: Version,
}

impl Change for UpdatePool<'_> {
    type Made = PoolRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, PoolRecord) =
            transaction.expected(Kind::Pool, self.id, self.expected).await?;
        let record = identified(spec::pool(self.spec, Some(before.clone()))?, before.monitor.as_ref());
        let tls = transaction.member_tls(self.spec.tls.as_ref(), record.protocol, record.tls.clone()).await?;
        transaction.need((Kind::Pool, self.id), &before.tls.needs(), &tls.needs()).await?;
        let mut record = PoolRecord { tls, stamp: transaction.restamp(&before.stamp), ..record };
        transaction.change_groups(self.spec, &mut record.groups).await?;
        if record.groups != before.groups {
            transaction.ensure_pool_stays(self.id, &record)?;
            transaction.sync_guests(self.id, &record.groups).await?;
        }
        transaction.change_hosts(self.spec, &mut record.hosts)?;
        Box::pin(transaction.apply_hosts(self.id, &record, &before.hosts)).await?;
        transaction.rename(Kind::Pool, self.id, &before.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Pool, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a pool with its members. No listener may use it.
#[derive(Debug)]
pub(crate) struct DeletePool {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeletePool {
    /// Whether it is gone. What does not fit into one commit needs another one.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let pool: (Version, PoolRecord) = transaction.expected(Kind::Pool, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Pool, self.id).await?;
        if !transaction.remove_members(self.id).await? || transaction.is_full() {
            transaction.held.begin_to_lose(self.id);
            return Ok(false);
        }
        transaction.remove_pool(self.id, pool).await?;
        Ok(true)
    }
}
