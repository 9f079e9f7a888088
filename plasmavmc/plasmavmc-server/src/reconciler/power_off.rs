//! Records that a guest has powered itself off. So it is off for everybody, and not only for
//! the machine that has seen it.

use photon_records::{Change, CommitError, Transaction, TransactionRunner, unix_ms};

use super::job::Tools;
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, Power, Stamp},
    },
    plan::Instance,
};

/// An instance is off, unless something else was wanted since.
struct SayOff<'a> {
    key: String,
    /// What was wanted when the guest ended.
    generation: u64,
    author: &'a str,
}

impl Change for SayOff<'_> {
    type Made = ();
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        let Some((version, record)) = transaction.read::<InstanceRecord>(&self.key).await? else {
            return Ok(());
        };
        if record.generation != self.generation || record.is_going || record.power == Power::Off {
            return Ok(());
        }
        let (updated_unix_ms, updated_by) = (unix_ms(), self.author.to_owned());
        let stamp = Stamp { updated_unix_ms, updated_by, ..record.stamp };
        let record = InstanceRecord { power: Power::Off, stamp, ..record };
        transaction.replace(self.key.clone(), version, &record)
    }
}

impl Tools {
    pub(super) async fn say_off(&self, instance: &Instance) -> Result<(), CommitError> {
        let change = SayOff {
            key: keys::object(Kind::Instance, instance.project(), instance.id),
            generation: instance.record().generation,
            author: &self.author.name,
        };
        let runner = TransactionRunner::new(self.editor.store().clone());
        runner.edit(instance.project(), &change).await?;
        Ok(())
    }
}
