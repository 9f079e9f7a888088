//! Records in the store that a guest has powered itself off, so that the whole cluster sees the instance as
//! off, not only its node.

use photon_records::{Change, CommitError, Transaction, TransactionRunner, unix_ms};

use super::job::NodeServices;
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, Power, Stamp},
    },
    plan::Instance,
};

/// Sets an instance's desired power state to off, unless its generation has changed.
struct RecordPowerOff<'a> {
    key: String,
    /// The instance's generation when the guest exited.
    generation: u64,
    author: &'a str,
}

impl Change for RecordPowerOff<'_> {
    type Made = ();
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        let Some((version, record)) = transaction.read::<InstanceRecord>(&self.key).await? else {
            return Ok(());
        };
        if record.generation != self.generation || record.is_going || record.power == Power::Off {
            return Ok(());
        }
        let updated_unix_ms = unix_ms();
        let updated_by = self.author.to_owned();
        let stamp = Stamp { updated_unix_ms, updated_by, ..record.stamp };
        let record = InstanceRecord { power: Power::Off, stamp, ..record };
        transaction.replace(self.key.clone(), version, &record)
    }
}

impl NodeServices {
    pub(super) async fn record_power_off(&self, instance: &Instance) -> Result<(), CommitError> {
        let change = RecordPowerOff {
            key: keys::object(Kind::Instance, instance.project(), instance.id),
            generation: instance.record().generation,
            author: &self.author.name,
        };
        let runner = TransactionRunner::new(self.editor.store().clone());
        runner.edit(instance.project(), &change).await?;
        Ok(())
    }
}
