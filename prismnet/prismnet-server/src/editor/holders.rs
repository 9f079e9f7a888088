//! Ports that a resource of another service owns or uses.

use photon_records::Holder;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::metadata::{
    keys::{self, Kind},
    records::{HoldRecord, PortRecord},
};

/// How a change stands to the holders of ports.
#[derive(Debug, Clone, Default)]
pub(crate) enum Standing {
    #[default]
    Unrelated,
    /// The change is made by this holder's service.
    OnBehalfOf(Holder),
    /// An operator overrides any holder.
    Forced,
}

/// Records a port's holder, unless the port belongs to another device.
#[derive(Debug)]
pub(crate) struct SetHolder<'a> {
    pub(crate) port: Uuid,
    pub(crate) holder: &'a Holder,
}

impl Change for SetHolder<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, PortRecord) = transaction.object(Kind::Port, self.port).await?;
        if record.is_for(&self.holder.id) {
            record.hold = Some(transaction.new_hold(self.holder));
        }
        let key = keys::object(Kind::Port, transaction.project, self.port);
        Ok(transaction.records.replace(key, version, &record)?)
    }
}

impl Transaction<'_, '_> {
    fn new_hold(&self, holder: &Holder) -> HoldRecord {
        HoldRecord { holder: holder.clone(), is_confirmed: self.owners_gate.is_open() }
    }

    /// Returns the hold of a port whose device has just been set.
    pub(super) fn hold_for(&self, record: &PortRecord) -> Option<HoldRecord> {
        match self.standing {
            Standing::OnBehalfOf(holder) if record.is_for(&holder.id) => Some(self.new_hold(holder)),
            _ => None,
        }
    }

    /// Fails if another service's resource owns or uses the port.
    pub(super) async fn ensure_not_held(&self, record: &PortRecord) -> Result<(), EditError> {
        let Some(holder) = record.holder() else { return Ok(()) };
        let is_permitted = match self.standing {
            Standing::Unrelated => false,
            Standing::OnBehalfOf(caller) => caller.service == holder.service,
            Standing::Forced => true,
        };
        let is_confirmed = record.hold.as_ref().is_some_and(|hold| hold.is_confirmed);
        if !is_permitted && (is_confirmed || Box::pin(self.owners_gate.require("an owner")).await.is_ok()) {
            return Err(holder.refuse("the port").into());
        }
        Ok(())
    }
}
