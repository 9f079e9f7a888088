//! Orders about what an instance's processors do.

use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::records::{InstanceRecord, Power},
    spec,
};

/// What an instance is to do. Each order counts, also one for what is wanted already: the guest may have switched itself off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PowerOrder {
    Start,
    /// The guest may take so long to switch itself off.
    Stop {
        patience_s: u32,
    },
    /// The same, and starts it again.
    Restart {
        patience_s: u32,
    },
    Pause,
    Resume,
}

/// Gives an instance an order.
#[derive(Debug)]
pub(crate) struct SetPower {
    pub(crate) id: Uuid,
    pub(crate) order: PowerOrder,
}

impl Change for SetPower {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        let change = match self.order {
            PowerOrder::Start => {
                record.power = Power::Running;
                "start"
            }
            PowerOrder::Stop { patience_s } => {
                (record.power, record.patience_s) = (Power::Off, spec::patience(patience_s)?);
                "stop"
            }
            PowerOrder::Restart { patience_s } => {
                (record.power, record.patience_s) = (Power::Running, spec::patience(patience_s)?);
                record.restarts += 1;
                "restart"
            }
            PowerOrder::Pause | PowerOrder::Resume if record.power == Power::Off => {
                return Err(EditError::Off);
            }
            PowerOrder::Pause => {
                record.power = Power::Paused;
                "pause"
            }
            PowerOrder::Resume => {
                record.power = Power::Running;
                "resume"
            }
        };
        transaction.order(self.id, version, record, change)
    }
}
