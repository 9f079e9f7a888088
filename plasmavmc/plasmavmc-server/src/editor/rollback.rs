//! Takes back an order that a node could not carry out, so that the records say what is so.

use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::metadata::{keys::Kind, records::InstanceRecord};

/// What has failed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Failed {
    Move,
    Attach(Uuid),
}

/// Rolls an order back, unless a newer one has come. Returns whether the instance still is where it was.
///
/// The record is written in any case, so that no earlier commit of the node takes effect after this one.
#[derive(Debug)]
pub(crate) struct RollBack<'a> {
    pub(crate) id: Uuid,
    pub(crate) epoch: u64,
    pub(crate) generation: u64,
    pub(crate) failed: Failed,
    pub(crate) why: &'a str,
}

impl Change for RollBack<'_> {
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if record.epoch != self.epoch {
            return Ok(false);
        }
        let rollback = Some((self.generation, self.why.to_owned()));
        match self.failed {
            _ if record.generation != self.generation => {}
            Failed::Move if record.destination.is_some() => {
                let volumes = transaction.volumes(&record).await?;
                transaction.change_destination((self.id, &record), volumes, None).await?;
                record = InstanceRecord { destination: None, live_move: None, rollback, ..record };
            }
            Failed::Attach(volume) if record.disks.iter().any(|disk| disk.volume == volume) => {
                record.disks.retain(|disk| disk.volume != volume);
                transaction.free_volume(volume, &mut record).await?;
                record.rollback = rollback;
            }
            Failed::Move | Failed::Attach(_) => {}
        }
        transaction.replace((Kind::Instance, self.id), version, &record)?;
        Ok(true)
    }
}
