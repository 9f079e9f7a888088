//! Changes of pools.

use fiberlb_proto::v1::PoolSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, draft::Draft};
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

    async fn decide(&self, draft: &mut Draft<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, _): (_, BalancerRecord) = draft.object(Kind::Balancer, self.balancer).await?;
        draft.records.keep(keys::object(Kind::Balancer, draft.project, self.balancer), version);
        draft.add_pool(self.balancer, self.spec).await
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

    async fn decide(&self, draft: &mut Draft<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, PoolRecord) = draft.expected(Kind::Pool, self.id, self.expected).await?;
        let record = identified(spec::pool(self.spec, Some(before.clone()))?, before.monitor.as_ref());
        let tls = draft.member_tls(self.spec.tls.as_ref(), record.protocol, record.tls.clone()).await?;
        draft.need((Kind::Pool, self.id), &before.tls.needs(), &tls.needs()).await?;
        let mut record = PoolRecord { tls, stamp: draft.restamp(&before.stamp), ..record };
        draft.change_groups(self.spec, &mut record.groups).await?;
        if record.groups != before.groups {
            draft.ensure_pool_stays(self.id, &record)?;
            draft.sync_guests(self.id, &record.groups).await?;
        }
        draft.rename(Kind::Pool, self.id, &before.name, &record.name).await?;
        draft.records.replace(keys::object(Kind::Pool, draft.project, self.id), version, &record)?;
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

    async fn decide(&self, draft: &mut Draft<'_, '_>) -> Result<Self::Made, EditError> {
        let pool: (Version, PoolRecord) = draft.expected(Kind::Pool, self.id, self.expected).await?;
        draft.ensure_unused(Kind::Pool, self.id).await?;
        if !draft.remove_members(self.id).await? || draft.is_full() {
            draft.held.begin_to_lose(self.id);
            return Ok(false);
        }
        draft.remove_pool(self.id, pool).await?;
        Ok(true)
    }
}
