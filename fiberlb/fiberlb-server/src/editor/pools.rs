//! Creates, updates and deletes pools.

use fiberlb_proto::v1::PoolSpec;
use metadata_store::Version;
use photon_records::declarations::dry_run;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, MonitorCommon, MonitorRecord, PoolRecord},
    },
    spec,
};

/// Assigns an id to the pool's monitor if it is new.
pub(super) fn with_monitor_id(record: PoolRecord, previous: Option<&MonitorRecord>) -> PoolRecord {
    let monitor = record.monitor.map(|monitor| match previous {
        Some(_) => monitor,
        None => MonitorRecord { common: MonitorCommon { id: Uuid::now_v7(), ..monitor.common }, ..monitor },
    });
    PoolRecord { monitor, ..record }
}

impl Transaction<'_, '_> {
    /// Checks that the project has a pool's new bucket.
    pub(super) async fn check_bucket(
        &self,
        previous: Option<&str>,
        pool: &PoolRecord,
    ) -> Result<(), EditError> {
        let Some(bucket) = pool.bucket.as_deref().filter(|bucket| Some(*bucket) != previous) else {
            return Ok(());
        };
        self.editor.release_gate.require("a bucket as a member").await?;
        if !dry_run::skips("whether the project has the bucket") {
            self.cloud.check_bucket(self.project, bucket).await?;
        }
        Ok(())
    }
}

/// Creates a pool with its members.
#[derive(Debug)]
pub(crate) struct CreatePool<'a> {
    pub(crate) balancer: Uuid,
    pub(crate) spec: &'a PoolSpec,
}

impl Change for CreatePool<'_> {
    type Output = (Uuid, PoolRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, _): (_, BalancerRecord) = transaction.object(Kind::Balancer, self.balancer).await?;
        transaction
            .records
            .require_unchanged(keys::object(Kind::Balancer, transaction.project, self.balancer), version);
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
    type Output = PoolRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous): (_, PoolRecord) =
            transaction.object_at_version(Kind::Pool, self.id, self.expected).await?;
        let record =
            with_monitor_id(spec::pool(self.spec, Some(previous.clone()))?, previous.monitor.as_ref());
        let tls = transaction.member_tls(self.spec.tls.as_ref(), record.protocol, record.tls.clone()).await?;
        transaction
            .update_certificate_refs(
                (Kind::Pool, self.id),
                &previous.tls.certificate_refs(),
                &tls.certificate_refs(),
            )
            .await?;
        let mut record = PoolRecord { tls, stamp: transaction.restamp(&previous.stamp), ..record };
        Box::pin(transaction.check_bucket(previous.bucket.as_deref(), &record)).await?;
        transaction.change_groups(self.spec, &mut record.groups).await?;
        if record.groups != previous.groups {
            transaction.ensure_pool_not_deleting(self.id, &record)?;
            transaction.sync_guests(self.id, &record.groups).await?;
        }
        if record.groups != previous.groups || record.name != previous.name {
            transaction.report_groups(self.id, previous.groups.iter().chain(&record.groups))?;
        }
        transaction.change_hosts(self.spec, &mut record.hosts)?;
        Box::pin(transaction.update_hosts(self.id, &self.spec.update_hosts, &mut record.hosts)).await?;
        Box::pin(transaction.apply_hosts(self.id, &record, &previous.hosts)).await?;
        transaction.rename(Kind::Pool, self.id, &previous.name, &record.name).await?;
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
    /// True once the pool is deleted. False if another commit is needed.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let pool: (Version, PoolRecord) =
            transaction.object_at_version(Kind::Pool, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Pool, self.id).await?;
        if !transaction.remove_members(self.id).await? || transaction.is_full() {
            transaction.usage.begin_deletion(self.id);
            return Ok(false);
        }
        transaction.remove_pool(self.id, pool).await?;
        Ok(true)
    }
}
