//! The hardware of instances: their CPU, their CD, and the nodes that can run them.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::UpdateInstanceRequest;
use uuid::Uuid;

use super::{EditError, attachments::ensure_stays, disks::Disks, transaction::Transaction};
use crate::{
    hardware::{Firmware, Hardware, SATA_DISKS_MAX, UEFI_VARIABLES_BYTES, shared_features},
    metadata::{
        keys::Kind,
        records::{Format, HostRecord, InstanceRecord, VolumeRecord},
    },
    spec::{self, Invalid, quoted},
};

impl Transaction<'_, '_> {
    /// Gives the default CPU what all nodes have now.
    pub(super) async fn with_cpu_features(&self, hardware: Hardware) -> Result<Hardware, EditError> {
        let hosts = self.hosts.all().await?;
        let nodes = hosts.values().filter_map(|host| host.record.capabilities.as_ref());
        Ok(Hardware {
            cpu_features: shared_features(nodes.filter(|_| hardware.cpu_model.is_none())),
            ..hardware
        })
    }

    /// The nodes that pass a check, or `None` if all do. Fails if `wanted` does not, or none does.
    pub(super) async fn suitable_nodes(
        &self,
        wanted: Option<&str>,
        check: impl Fn(&HostRecord) -> Result<(), String>,
    ) -> Result<Option<BTreeSet<String>>, EditError> {
        let (mut suitable, mut refusal) = (BTreeSet::new(), None);
        for (machine, host) in
            self.hosts.all().await?.iter().filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name))
        {
            match check(&host.record) {
                Ok(()) => drop(suitable.insert(machine.clone())),
                Err(why) => refusal = Some(EditError::Unsupported { machine: machine.clone(), why }),
            }
        }
        match refusal {
            Some(refusal) if suitable.is_empty() => Err(refusal),
            refusal => Ok(refusal.map(|_| suitable)),
        }
    }

    /// Whether a node runs a release that knows hardware, and all else that has come with it.
    pub(super) fn is_upgraded(&self, machine: &str) -> bool {
        self.hosts.get(machine).is_some_and(|host| host.record.capabilities.is_some())
    }

    /// Puts an ISO image into the CD drive, or with an empty name none.
    pub(super) async fn insert_cdrom(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        named: &str,
    ) -> Result<(), EditError> {
        let before = record.cdrom.take();
        if !named.is_empty() {
            let image = self.id(Kind::Image, named).await?;
            if self.image(image).await?.format != Format::Iso {
                return Err(Invalid::new("cdrom", quoted(named), "an ISO image").into());
            }
            self.bind(image, id)?;
            record.cdrom = Some(image);
        }
        if let Some(ejected) = before.filter(|_| before != record.cdrom && before != record.image) {
            self.release(ejected, id);
        }
        Ok(())
    }

    /// Applies what a request says of hardware and CD.
    pub(super) async fn update_hardware(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        request: &UpdateInstanceRequest,
    ) -> Result<(), EditError> {
        if request.hardware.is_some() || request.cdrom.is_some() {
            ensure_stays(record)?;
        }
        if let Some(wanted) = &request.hardware {
            let before = record.hardware.clone().unwrap_or_default();
            let mut after = spec::hardware(Some(wanted), before.clone())?;
            if (after.firmware, after.has_tpm) != (before.firmware, before.has_tpm) {
                return Err(EditError::Precondition(
                    "firmware and TPM are chosen when an instance is created",
                ));
            }
            if after.has_sata_disks != before.has_sata_disks && !self.is_off(id, record).await? {
                return Err(EditError::Precondition("stop the instance before its disk bus is changed"));
            }
            if !wanted.cpu_model.is_empty() {
                after = self.with_cpu_features(after).await?;
            }
            self.suitable_nodes(Some(&record.machine), |host| after.check_node(host.capabilities.as_ref()))
                .await?;
            record.hardware = Some(after);
        }
        if let Some(named) = &request.cdrom {
            self.insert_cdrom(id, record, named).await?;
        }
        check_devices(record)
    }

    /// Adds the volume of UEFI variables to a new instance that needs one.
    pub(super) async fn add_firmware_volume(
        &mut self,
        instance: Uuid,
        hardware: &mut Hardware,
        disks: &mut Disks,
    ) -> Result<(), EditError> {
        if hardware.firmware != Firmware::Bios {
            let description = "UEFI variables".to_owned();
            let backup = disks.firmware_backup.take();
            let record = VolumeRecord {
                description,
                size_bytes: UEFI_VARIABLES_BYTES,
                instance: Some(instance),
                backup,
                ..VolumeRecord::default()
            };
            let (id, record) = self.add_volume(record).await?;
            disks.push(id, &record, true)?;
            hardware.firmware_volume = Some(id);
        }
        Ok(())
    }
}

/// Says why a node cannot start an instance.
pub(super) fn check_node(record: &InstanceRecord, host: &HostRecord) -> Result<(), String> {
    record.hardware.as_ref().map_or(Ok(()), |hardware| hardware.check_node(host.capabilities.as_ref()))
}

/// Refuses devices that do not go together.
pub(super) fn check_devices(record: &InstanceRecord) -> Result<(), EditError> {
    match &record.hardware {
        None if record.cdrom.is_some() => {
            Err(EditError::Precondition("the instance has no CD drive; any change of its hardware adds one"))
        }
        Some(hardware) if hardware.has_tpm && record.recovers => {
            Err(Invalid::new("recovers", "true", "false: the state of a TPM is on one node only").into())
        }
        Some(hardware) if hardware.has_sata_disks && record.visible_disks().count() > SATA_DISKS_MAX => {
            Err(Invalid::new(
                "volumes",
                record.visible_disks().count(),
                format!("at most {SATA_DISKS_MAX} disks on SATA"),
            )
            .into())
        }
        _ => Ok(()),
    }
}
