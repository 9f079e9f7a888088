//! The hardware of instances: their CPU, their devices, and the nodes that can run them.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::UpdateInstanceRequest;
use uuid::Uuid;

use super::{EditError, attachments::ensure_disks_settled, disks::Disks, transaction::Transaction};
use crate::{
    hardware::{Firmware, Hardware, SATA_DISKS_MAX, UEFI_VARIABLES_BYTES, shared_features},
    hosts::check_node,
    metadata::records::{HostRecord, InstanceRecord, VolumeRecord},
    spec::{self, InvalidField},
};

impl Transaction<'_, '_> {
    /// For the default CPU model, enables the features that all current nodes share.
    pub(super) async fn with_cpu_features(&self, hardware: Hardware) -> Result<Hardware, EditError> {
        let hosts = self.hosts.all().await?;
        let nodes = hosts.values().filter_map(|host| host.record.capabilities.as_ref());
        Ok(Hardware {
            cpu_features: shared_features(nodes.filter(|_| hardware.cpu_model.is_none())),
            ..hardware
        })
    }

    /// Returns the nodes that pass `check`, or `None` if all do. Fails if none does, or if the `requested`
    /// node does not.
    pub(super) async fn suitable_nodes(
        &self,
        requested: Option<&str>,
        check: impl Fn(&HostRecord) -> Result<(), String>,
    ) -> Result<Option<BTreeSet<String>>, EditError> {
        let mut suitable = BTreeSet::new();
        let mut rejection = None;
        let hosts = self.hosts.all().await?;
        let candidates =
            hosts.iter().filter(|(name, _)| requested.is_none_or(|requested| requested == *name));
        for (node, host) in candidates {
            match check(&host.record) {
                Ok(()) => drop(suitable.insert(node.clone())),
                Err(reason) => rejection = Some(EditError::Unsupported { node: node.clone(), reason }),
            }
        }
        match rejection {
            Some(rejection) if suitable.is_empty() => Err(rejection),
            rejection => Ok(rejection.map(|_| suitable)),
        }
    }

    /// Like [`Self::suitable_nodes`], but avoids nodes whose rehearsal has failed while another one is open.
    pub(super) async fn nodes_for_new_work(
        &self,
        requested: Option<&str>,
        check: impl Fn(&HostRecord) -> Result<(), String>,
    ) -> Result<Option<BTreeSet<String>>, EditError> {
        let strict = |host: &HostRecord| {
            check(host).and_then(|()| host.rehearsal.avoidance.clone().map_or(Ok(()), Err))
        };
        let hosts = self.hosts.all().await?;
        match hosts.values().any(|host| !host.is_dead && !host.is_cordoned && strict(&host.record).is_ok()) {
            true => self.suitable_nodes(requested, strict).await,
            false => self.suitable_nodes(requested, &check).await,
        }
    }

    /// Returns the candidates that can provide an instance's hardware. Fails if all of them are rejected.
    pub(super) fn capable_nodes(
        &self,
        record: &InstanceRecord,
        candidates: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, EditError> {
        let mut capable = BTreeSet::new();
        let mut rejection = None;
        for node in candidates {
            let Some(host) = self.hosts.get(node) else { continue };
            match check_node(record, &host.record) {
                Ok(()) => drop(capable.insert(node.clone())),
                Err(reason) => rejection = Some(EditError::Unsupported { node: node.clone(), reason }),
            }
        }
        match rejection {
            Some(rejection) if capable.is_empty() => Err(rejection),
            _ => Ok(capable),
        }
    }

    /// Whether a node's release supports hardware options and the features introduced with them.
    pub(super) fn is_upgraded(&self, node: &str) -> bool {
        self.hosts.get(node).is_some_and(|host| host.record.capabilities.is_some())
    }

    /// Fails if the instance gains a setting that an older node would drop from its record.
    pub(super) async fn require_new_settings(
        &self,
        before: Option<&InstanceRecord>,
        after: &InstanceRecord,
    ) -> Result<(), EditError> {
        if after.is_windows() && !before.is_some_and(InstanceRecord::is_windows) {
            self.require_feature("hardware for Windows").await?;
        }
        if !after.io_limits.is_unlimited() && before.is_none_or(|before| before.io_limits.is_unlimited()) {
            self.require_feature("a limit on disk I/O").await?;
        }
        if !after.lifecycle.is_default() && before.is_none_or(|before| before.lifecycle.is_default()) {
            self.require_lifecycle_feature("a shutdown timeout, start order or deletion protection").await?;
        }
        // With another ID, cloud-init would run the user data again.
        let cloud_init_id = after.first_boot.cloud_init_id;
        if cloud_init_id.is_some() && before.is_none_or(|before| before.first_boot.cloud_init_id.is_none()) {
            self.require_restore_feature("a restore over a newer instance with the same name").await?;
        }
        Ok(())
    }

    /// Applies a request's hardware and CD changes.
    pub(super) async fn update_hardware(
        &mut self,
        id: Uuid,
        record: &mut InstanceRecord,
        request: &UpdateInstanceRequest,
    ) -> Result<(), EditError> {
        if let Some(requested) = &request.hardware {
            ensure_disks_settled(record)?;
            let before = record.hardware.clone().unwrap_or_default();
            let mut after = spec::merge_hardware(Some(requested), before.clone())?;
            if after.has_tpm != before.has_tpm {
                return Err(EditError::Precondition("a TPM is chosen when an instance is created"));
            }
            if after.firmware != before.firmware {
                // Both changes would rewrite the node's reservations.
                if request.cpus.is_some() || request.memory_mib.is_some() {
                    return Err(EditError::Precondition("change firmware and size in separate requests"));
                }
                Box::pin(self.change_firmware(id, record, &mut after)).await?;
            }
            if after.has_sata_disks != before.has_sata_disks && !self.is_off(id, record).await? {
                return Err(EditError::Precondition("stop the instance before its disk bus is changed"));
            }
            if !requested.cpu_model.is_empty() {
                after = self.with_cpu_features(after).await?;
            }
            self.suitable_nodes(Some(&record.machine), |host| after.check_node(host.capabilities.as_ref()))
                .await?;
            record.hardware = Some(after);
        }
        self.change_cdroms(id, record, request).await?;
        check_devices(record)
    }

    /// Adds the volume of UEFI variables to an instance that needs one.
    pub(super) async fn add_firmware_volume(
        &mut self,
        instance: Uuid,
        hardware: &mut Hardware,
        disks: &mut Disks,
    ) -> Result<(), EditError> {
        if hardware.firmware != Firmware::Bios && hardware.firmware_volume.is_none() {
            let description = "UEFI variables".to_owned();
            let backup = disks.firmware_backup.take();
            let record = VolumeRecord {
                description,
                size_bytes: UEFI_VARIABLES_BYTES,
                pool: disks.pool.clone(),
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

/// Rejects incompatible combinations of devices.
pub(super) fn check_devices(record: &InstanceRecord) -> Result<(), EditError> {
    match &record.hardware {
        _ if record.driver_cdrom.is_some() && !record.is_windows() => {
            let accepted = "none: a second CD drive needs `photon vm update NAME --os windows`";
            Err(InvalidField::new("driver_cdrom", "an ISO image", accepted).into())
        }
        None if record.cdrom.is_some() => {
            Err(EditError::Precondition("the instance has no CD drive; any change of its hardware adds one"))
        }
        Some(hardware) if hardware.has_tpm && record.recovers => {
            Err(InvalidField::new("recovers", "true", "false: the state of a TPM is on one node only").into())
        }
        Some(hardware) if hardware.has_sata_disks && record.visible_disks().count() > SATA_DISKS_MAX => {
            Err(InvalidField::new(
                "volumes",
                record.visible_disks().count(),
                format!("at most {SATA_DISKS_MAX} disks on SATA"),
            )
            .into())
        }
        _ => Ok(()),
    }
}
