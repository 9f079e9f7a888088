//! Power actions on instances.

use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::records::{InstanceRecord, Power},
    spec,
};

/// A power action. Each starts a new generation even if the desired state is unchanged, because the guest may
/// have powered itself off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PowerAction {
    Start,
    /// Shuts the guest down, forcibly after the timeout.
    Stop {
        timeout_s: u32,
    },
    /// Shuts the guest down like `Stop`, then starts it again.
    Restart {
        timeout_s: u32,
    },
    Pause,
    Resume,
}

/// Applies a power action to an instance.
#[derive(Debug)]
pub(crate) struct SetPower {
    pub(crate) id: Uuid,
    pub(crate) action: PowerAction,
}

impl Change for SetPower {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        let change = match self.action {
            PowerAction::Start => {
                record.power = Power::Running;
                "start"
            }
            PowerAction::Stop { timeout_s } => {
                record.patience_s = spec::validate_shutdown_timeout(timeout_s)?;
                record.power = Power::Off;
                "stop"
            }
            PowerAction::Restart { timeout_s } => {
                record.patience_s = spec::validate_shutdown_timeout(timeout_s)?;
                record.power = Power::Running;
                record.restarts += 1;
                "restart"
            }
            PowerAction::Pause | PowerAction::Resume if record.power == Power::Off => {
                return Err(EditError::InstanceOff);
            }
            PowerAction::Pause => {
                record.power = Power::Paused;
                "pause"
            }
            PowerAction::Resume => {
                record.power = Power::Running;
                "resume"
            }
        };
        if matches!(self.action, PowerAction::Stop { .. } | PowerAction::Pause) {
            transaction.use_disk_reserve();
        }
        transaction.reserve_compute(self.id, &record).await?;
        transaction.bump_generation(self.id, version, record, change)
    }
}
