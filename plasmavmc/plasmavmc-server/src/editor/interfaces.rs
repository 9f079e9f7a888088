//! Attaching network interfaces to instances and detaching them.
//!
//! A detached interface stays in the record until the instance's node has deleted or released its port.

use uuid::Uuid;

use super::{Change, EditError, attachments::ensure_disks_settled, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{InstanceRecord, NicRecord, Power},
    },
    spec::{INTERFACES_MAX, InvalidField},
};

/// Adds an interface whose port already refers to the instance. Idempotent.
#[derive(Debug)]
pub(crate) struct AttachInterface<'a> {
    pub(crate) id: Uuid,
    pub(crate) nic: &'a NicRecord,
}

impl Change for AttachInterface<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        let has_same_port = |nic: &NicRecord| nic.port == self.nic.port;
        if record.nics.iter().any(has_same_port) {
            return Ok(record);
        }
        if record.detaching_nics.iter().any(has_same_port) {
            return Err(EditError::Precondition("the port is still being detached from the instance"));
        }
        transaction.ensure_interfaces_can_change(self.id, &record).await?;
        if record.all_nics().count() >= INTERFACES_MAX {
            let found = format!("one with {INTERFACES_MAX} network interfaces");
            return Err(InvalidField::new("instance", found, "one with fewer").into());
        }
        record.nics.push(self.nic.clone());
        transaction.bump_generation(self.id, version, record, "attach a network")
    }
}

/// Starts to detach an interface, or retries a pending detachment.
#[derive(Debug)]
pub(crate) struct DetachInterface {
    pub(crate) id: Uuid,
    pub(crate) port: Uuid,
}

impl Change for DetachInterface {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if !record.all_nics().any(|nic| nic.port == self.port) {
            return Err(EditError::Precondition("the instance no longer has this interface"));
        }
        if record.power == Power::Paused {
            return Err(EditError::Precondition(
                "a paused guest cannot release an interface; resume or stop the instance first",
            ));
        }
        transaction.ensure_interfaces_can_change(self.id, &record).await?;
        begin_detachment(&mut record, self.port);
        transaction.bump_generation(self.id, version, record, "detach a network")
    }
}

/// Completes a detachment once the port is deleted or released. Idempotent.
#[derive(Debug)]
pub(crate) struct ForgetInterface {
    pub(crate) id: Uuid,
    pub(crate) port: Uuid,
}

impl Change for ForgetInterface {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        record.detaching_nics.retain(|nic| nic.port != self.port);
        transaction.replace((Kind::Instance, self.id), version, &record)
    }
}

pub(super) fn begin_detachment(record: &mut InstanceRecord, port: Uuid) {
    record.detaching_nics.extend(record.nics.extract_if(.., |nic| nic.port == port));
}

impl Transaction<'_, '_> {
    async fn ensure_interfaces_can_change(&self, id: Uuid, record: &InstanceRecord) -> Result<(), EditError> {
        ensure_disks_settled(record)?;
        let has_e1000 = record.hardware.as_ref().is_some_and(|hardware| hardware.has_e1000);
        if has_e1000 && !self.is_off(id, record).await? {
            return Err(EditError::Precondition(
                "e1000 interfaces are attached and detached while the instance is off; stop it first",
            ));
        }
        self.require_feature("changing an instance's networks").await
    }
}
