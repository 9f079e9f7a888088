//! Operator settings of nodes.

use metadata_store::Version;

use super::{Change, EditError, transaction::Transaction};
use crate::metadata::{
    keys,
    records::{CordonRecord, HostRecord, ReservedRecord},
};

/// Puts no new instance at a machine any more, or ends that.
#[derive(Debug)]
pub(crate) struct CordonMachine {
    pub(crate) machine: String,
    pub(crate) is_cancelled: bool,
}

impl Change for CordonMachine {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (host, _) = transaction.host(&self.machine).await?;
        transaction.records.keep(keys::host(&self.machine), host);
        let key = keys::cordon(&self.machine);
        let cordon = transaction.records.read::<CordonRecord>(&key).await?;
        match (cordon, self.is_cancelled) {
            (Some((version, _)), true) => transaction.records.delete(key, version),
            (None, false) => {
                transaction.records.create(key, &CordonRecord { by: transaction.stamp().updated_by })?
            }
            (Some(_), false) | (None, true) => {}
        }
        Ok(())
    }
}

/// Most records of guests and deletions that go in one commit, beside what else a machine has.
const LEFT_MAX: usize = 500;

/// Forgets a machine that is gone for good, with the data of volumes that no instance has. If its process lives after all, it comes back.
#[derive(Debug)]
pub(crate) struct RemoveMachine {
    pub(crate) machine: String,
}

impl Change for RemoveMachine {
    /// Whether nothing is left. What does not fit into one commit needs another one.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let machine = &self.machine;
        let (host, _) = transaction.host(machine).await?;
        let reserved = keys::reserved(machine);
        let found = transaction.records.read::<ReservedRecord>(&reserved).await?;
        let (version, record) = found.unwrap_or_default();
        if !record.instances.is_empty() {
            return Err(EditError::MachineInUse { machine: machine.clone(), count: record.instances.len() });
        }
        // Of instances that are elsewhere by now, and what it was to delete.
        let mut left = transaction.records.keys_under(&keys::guests(machine)).await?;
        left.extend(transaction.records.keys_under(&keys::deletions(machine)).await?);
        let is_last = left.len() <= LEFT_MAX;
        left.truncate(LEFT_MAX);
        left.into_iter().for_each(|key| transaction.records.delete_along(key));
        if !is_last {
            transaction.records.keep(reserved, version);
            return Ok(false);
        }
        match record.volumes.is_empty() {
            true => transaction.records.delete(reserved, version),
            // If the machine comes back, so do volumes that no instance has, and they take their room.
            false => transaction.records.keep(reserved, version),
        }
        transaction.records.delete(keys::host(machine), host);
        for key in [keys::cordon(machine), keys::machine(machine), keys::orphans(machine)] {
            transaction.records.delete_along(key);
        }
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    /// The record of a machine.
    async fn host(&mut self, machine: &str) -> Result<(Version, HostRecord), EditError> {
        let found = self.records.read(&keys::host(machine)).await?;
        found.ok_or_else(|| EditError::NoMachine { machine: machine.to_owned() })
    }
}
