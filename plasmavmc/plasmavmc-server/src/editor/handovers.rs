//! The handover of an instance whose drive has failed, which its own node decides.

use photon_records::unix_ms;
use uuid::Uuid;

use super::{Change, EditError, recovery::Switch, transaction::Transaction};
use crate::{
    hosts::copy_fault,
    metadata::{
        keys::Kind,
        records::{HandoverRecord, InstanceRecord, Power, RestoreProgress},
    },
    standby::FailoverTargets,
};

/// Reassigns an instance to the node of its replicas, and returns that node. The caller must have killed the
/// guest, and must start none until it knows the outcome.
#[derive(Debug)]
pub(crate) struct HandOver<'a> {
    pub(crate) id: Uuid,
    /// The instance's node.
    pub(crate) node: &'a str,
    pub(crate) epoch: u64,
    /// The drive's fault.
    pub(crate) reason: &'a str,
    /// Whether the drive can still be read.
    pub(crate) is_readable: bool,
}

impl Change for HandOver<'_> {
    type Output = String;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<String, EditError> {
        let Self { id, node, epoch, reason, is_readable } = *self;
        let (version, record) = transaction.instance(id).await?;
        if record.machine != node || record.epoch != epoch {
            return Err(EditError::Missing { kind: Kind::Instance, id_or_name: id.to_string() });
        }
        if !record.recovers {
            return Err(EditError::Precondition("the instance's failover is off"));
        }
        let volumes = transaction.volumes(&record).await?;
        let hosts = transaction.hosts.all().await?;
        for (id, _, volume) in &volumes {
            for (name, host) in volume.copies.iter().filter_map(|name| hosts.get_key_value(name)) {
                if host.is_dead {
                    return Err(EditError::ReplicaFault(format!("its replicas' node {name} is down")));
                }
                // Unlike in a failover, a full drive is no better than the present one.
                if let Some(fault) = copy_fault(name, &host.record, *id, volume) {
                    return Err(EditError::ReplicaFault(fault.reason));
                }
            }
        }
        let targets = FailoverTargets::new(&hosts, node, volumes.iter().map(|(id, _, volume)| (*id, volume)));
        if targets.nodes.is_empty() {
            return Err(EditError::Precondition("no other node has replicas of all its disks in sync"));
        }
        let is_reverting =
            record.restore.is_some_and(|restore| restore.progress == RestoreProgress::Reverting);
        // Only a running guest could fill a new replica.
        let is_source_intact = is_readable && record.power == Power::Off && !is_reverting;
        let handover = Some(HandoverRecord::new(reason.to_owned(), unix_ms()));
        let record = InstanceRecord { handover, ..record };
        let cause = format!("a drive of node {node} failed");
        // The commit helps to free space if the full drive is also the database's.
        transaction.use_disk_reserve();
        transaction
            .switch_to_replicas(Switch { id, version, record, volumes, targets, cause, is_source_intact })
            .await
    }
}
