//! What operators say of machines.

use metadata_store::Version;

use super::{Change, EditError, draft::Draft};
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

    async fn decide(&self, draft: &mut Draft<'_, '_>) -> Result<(), EditError> {
        let (host, _) = draft.host(&self.machine).await?;
        draft.records.keep(keys::host(&self.machine), host);
        let key = keys::cordon(&self.machine);
        let cordon = draft.records.read::<CordonRecord>(&key).await?;
        match (cordon, self.is_cancelled) {
            (Some((version, _)), true) => draft.records.delete(key, version),
            (None, false) => draft.records.create(key, &CordonRecord { by: draft.stamp().updated_by })?,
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

    async fn decide(&self, draft: &mut Draft<'_, '_>) -> Result<bool, EditError> {
        let machine = &self.machine;
        let (host, _) = draft.host(machine).await?;
        let reserved = keys::reserved(machine);
        let found = draft.records.read::<ReservedRecord>(&reserved).await?;
        let (version, record) = found.unwrap_or_default();
        if !record.instances.is_empty() {
            return Err(EditError::MachineInUse { machine: machine.clone(), count: record.instances.len() });
        }
        // Of instances that are elsewhere by now, and what it was to delete.
        let mut left = draft.records.keys_under(&keys::guests(machine)).await?;
        left.extend(draft.records.keys_under(&keys::deletions(machine)).await?);
        let is_last = left.len() <= LEFT_MAX;
        left.truncate(LEFT_MAX);
        left.into_iter().for_each(|key| draft.records.delete_along(key));
        if !is_last {
            draft.records.keep(reserved, version);
            return Ok(false);
        }
        match record.volumes.is_empty() {
            true => draft.records.delete(reserved, version),
            // If the machine comes back, so do volumes that no instance has, and they take their room.
            false => draft.records.keep(reserved, version),
        }
        draft.records.delete(keys::host(machine), host);
        for key in [keys::cordon(machine), keys::machine(machine), keys::orphans(machine)] {
            draft.records.delete_along(key);
        }
        Ok(true)
    }
}

impl Draft<'_, '_> {
    /// The record of a machine.
    async fn host(&mut self, machine: &str) -> Result<(Version, HostRecord), EditError> {
        let found = self.records.read(&keys::host(machine)).await?;
        found.ok_or_else(|| EditError::NoMachine { machine: machine.to_owned() })
    }
}
