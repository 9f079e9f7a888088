//! Rolls back a change that a node failed to apply, so that the records match the actual state.

use uuid::Uuid;

use super::{Change, EditError, interfaces::begin_detachment, transaction::Transaction};
use crate::metadata::{keys::Kind, records::InstanceRecord};

/// The change to roll back.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FailedChange {
    Move,
    Attach(Uuid),
    AttachInterface(Uuid),
    /// The rebuild with this new volume.
    Rebuild(Uuid),
}

/// Rolls a change back, unless a newer one has superseded it. Returns whether the instance is still on the
/// same node.
///
/// The record is rewritten even if unchanged, so that no earlier in-flight commit from the node can take
/// effect afterwards.
#[derive(Debug)]
pub(crate) struct RollBack<'a> {
    pub(crate) id: Uuid,
    pub(crate) epoch: u64,
    pub(crate) generation: u64,
    pub(crate) failed: FailedChange,
    pub(crate) reason: &'a str,
}

impl Change for RollBack<'_> {
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if record.epoch != self.epoch {
            return Ok(false);
        }
        let rollback = Some((self.generation, self.reason.to_owned()));
        match self.failed {
            _ if record.generation != self.generation => {}
            FailedChange::Move if record.destination.is_some() => {
                let volumes = transaction.volumes(&record).await?;
                transaction.change_destination((self.id, &record), volumes, None).await?;
                record = InstanceRecord { destination: None, live_move: None, rollback, ..record };
            }
            FailedChange::Attach(volume) if record.disks.iter().any(|disk| disk.volume == volume) => {
                record.disks.retain(|disk| disk.volume != volume);
                transaction.free_volume(volume, &mut record).await?;
                record.rollback = rollback;
            }
            FailedChange::AttachInterface(port) => {
                begin_detachment(&mut record, port);
                record.rollback = rollback;
            }
            FailedChange::Rebuild(volume)
                if record.rebuild.as_ref().is_some_and(|rebuild| rebuild.volume == volume) =>
            {
                transaction.abandon_rebuild(&mut record).await?;
                record.rollback = rollback;
            }
            FailedChange::Move | FailedChange::Attach(_) | FailedChange::Rebuild(_) => {}
        }
        transaction.replace((Kind::Instance, self.id), version, &record)?;
        Ok(true)
    }
}
