//! Converts stored records to protobuf messages.

use plasmavmc_placement::{Domain, Resources, Rule};
use plasmavmc_proto::v1;
use uuid::Uuid;

use crate::{
    editor::Stored,
    hardware::{Firmware, Hardware},
    hosts::Host,
    metadata::{
        backups::BackupSchedule,
        records::{
            DiskRecord, Format, GroupRecord, ImageRecord, InstanceRecord, KeyPairRecord, LiveMove, NicRecord,
            Power, SnapshotRecord, SnapshotState, TemplateCopy, TemplateRecord, TemplateState, VolumeRecord,
        },
    },
    networks::FROM_LAN,
    status::InstanceStatus,
};

/// Converts an instance and its status. Disk sizes are left at zero, because they are in the volume records.
pub(super) fn instance(stored: Stored<InstanceRecord>, status: InstanceStatus) -> v1::Instance {
    let Stored { project, id, version, record } = stored;
    v1::Instance {
        cloud_init_id: record.first_boot.id_in_guest(id).to_string(),
        is_rebuilding: record.rebuild.is_some(),
        volumes: record
            .visible_disks()
            .map(|attached| disk(*attached, record.devices.get(&attached.volume)))
            .collect(),
        move_mode: match (&record.destination, record.live_move) {
            (None, _) => v1::MoveMode::Unspecified,
            (_, None) => v1::MoveMode::Restart,
            (_, Some(LiveMove::Running)) => v1::MoveMode::Live,
            (_, Some(LiveMove::Paused)) => v1::MoveMode::Paused,
        }
        .into(),
        hardware: record.hardware.map(hardware),
        cdrom_image_id: id_or_empty(record.cdrom),
        driver_cdrom_image_id: id_or_empty(record.driver_cdrom),
        disk_iops: record.io_limits.iops,
        disk_mibps: record.io_limits.mib_per_s,
        shutdown_timeout_s: record.lifecycle.shutdown_timeout_s,
        start_order: record.lifecycle.start_order,
        start_delay_s: record.lifecycle.start_delay_s,
        deletion_protection: record.lifecycle.deletion_protection,
        broken_references: Vec::new(),
        backup_schedule: record.backup_schedule.map(schedule),
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        cpus: record.cpus,
        memory_mib: record.memory_mib,
        image_id: id_or_empty(record.image),
        interfaces: record.nics.into_iter().map(nic).collect(),
        power: power(record.power).into(),
        state: status.state.into(),
        reason: status.reason,
        state_since_unix_ms: to_i64(status.since_unix_ms),
        machine: record.machine,
        group_id: id_or_empty(record.group),
        tags: record.tags.into_iter().collect(),
        generation: record.generation,
        realized_generation: status.generation,
        version: version.0,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
        updated_unix_ms: to_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        host_name: record.first_boot.host_name,
        recovers: record.recovers,
        destination: record.destination.unwrap_or_default(),
        key_pairs: record.first_boot.keys.into_keys().collect(),
    }
}

pub(super) fn hardware(hardware: Hardware) -> v1::Hardware {
    let firmware = match hardware.firmware {
        Firmware::Bios => v1::Firmware::Bios,
        Firmware::Uefi => v1::Firmware::Uefi,
        Firmware::SecureBoot => v1::Firmware::SecureBoot,
    };
    v1::Hardware {
        firmware: firmware.into(),
        has_tpm: hardware.has_tpm,
        os: if hardware.is_windows { v1::GuestOs::Windows } else { v1::GuestOs::Other }.into(),
        disk_bus: if hardware.has_sata_disks { v1::DiskBus::Sata } else { v1::DiskBus::Virtio }.into(),
        nic_model: if hardware.has_e1000 { v1::NicModel::E1000 } else { v1::NicModel::Virtio }.into(),
        boot_device: if hardware.boots_cdrom_first { v1::BootDevice::Cdrom } else { v1::BootDevice::Disk }
            .into(),
        cpu_model: hardware.cpu_model.unwrap_or_else(|| "auto".to_owned()),
        cpu_features: hardware.cpu_features.into_iter().collect(),
    }
}

fn schedule(
    BackupSchedule { target, interval_s, keep, last_attempt_unix_ms, error, .. }: BackupSchedule,
) -> v1::BackupSchedule {
    v1::BackupSchedule { target, interval_s, keep, last_attempt_unix_ms: to_i64(last_attempt_unix_ms), error }
}

fn power(power: Power) -> v1::Power {
    match power {
        Power::Running => v1::Power::Running,
        Power::Paused => v1::Power::Paused,
        Power::Off => v1::Power::Off,
    }
}

fn disk(
    DiskRecord { volume, ends_with_instance }: DiskRecord,
    device: Option<&String>,
) -> v1::AttachedVolume {
    v1::AttachedVolume {
        volume_id: volume.to_string(),
        ends_with_instance,
        size_bytes: 0,
        device: device.cloned().unwrap_or_default(),
    }
}

fn nic(nic: NicRecord) -> v1::NetworkInterface {
    v1::NetworkInterface {
        port_id: nic.port.to_string(),
        network_id: nic.network.to_string(),
        mac_address: nic.mac,
        addresses: nic
            .addresses
            .iter()
            .filter(|address| **address != FROM_LAN)
            .map(ToString::to_string)
            .collect(),
        ends_with_instance: nic.ends_with_instance,
    }
}

pub(super) fn volume(stored: Stored<VolumeRecord>) -> v1::Volume {
    let Stored { project, id, version, record } = stored;
    v1::Volume {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        size_bytes: record.size_bytes,
        image_id: id_or_empty(record.image),
        instance_id: id_or_empty(record.instance),
        machine: record.machine.unwrap_or_default(),
        tags: record.tags.into_iter().collect(),
        version: version.0,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
        copies: record.copies.into_iter().collect(),
        zone: record.zone,
        volume_type: record.volume_type,
        deletion_protection: record.deletion_protection,
        pool: crate::spec::pool_name(&record.pool).to_owned(),
    }
}

pub(super) fn snapshot(stored: Stored<SnapshotRecord>) -> v1::Snapshot {
    let Stored { project, id, version, record } = stored;
    let state = match record.state {
        SnapshotState::Wanted => v1::SnapshotState::Creating,
        SnapshotState::Ready => v1::SnapshotState::Ready,
        SnapshotState::Failed => v1::SnapshotState::Failed,
        SnapshotState::Going => v1::SnapshotState::Deleting,
    };
    v1::Snapshot {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        instance_id: record.instance.to_string(),
        volume_ids: record.volumes.iter().map(Uuid::to_string).collect(),
        state: state.into(),
        error: record.error,
        version: version.0,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
        protection: v1::ProtectionState::Unspecified.into(),
    }
}

pub(super) fn image(stored: Stored<ImageRecord>) -> v1::Image {
    let Stored { project, id, version, record } = stored;
    let format = match record.format {
        Format::Raw => v1::ImageFormat::Raw,
        Format::Qcow2 => v1::ImageFormat::Qcow2,
        Format::Iso => v1::ImageFormat::Iso,
        Format::Kernel => v1::ImageFormat::Kernel,
    };
    v1::Image {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        format: format.into(),
        stored_bytes: record.stored_bytes,
        disk_bytes: record.disk_bytes,
        sha256: record.sha256,
        is_public: record.is_public,
        memory_mib_min: record.memory_mib_min,
        kernel_arguments: record.kernel_arguments,
        tags: record.tags.into_iter().collect(),
        version: version.0,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
    }
}

pub(super) fn key_pair(stored: Stored<KeyPairRecord>, fingerprint: String) -> v1::KeyPair {
    let Stored { project, id, record, .. } = stored;
    v1::KeyPair {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        public_key: record.public_key,
        tags: record.tags.into_iter().collect(),
        fingerprint,
        created_by: record.stamp.updated_by,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
    }
}

pub(super) fn group(stored: Stored<GroupRecord>) -> v1::Group {
    let Stored { project, id, record, .. } = stored;
    let rule = match record.rule {
        Rule::Apart => v1::GroupRule::Apart,
        Rule::Together => v1::GroupRule::Together,
    };
    let place = match record.domain {
        Domain::Machine => v1::GroupPlace::Machine,
        Domain::Zone => v1::GroupPlace::Zone,
    };
    v1::Group {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        rule: rule.into(),
        place: place.into(),
        is_soft: record.is_soft,
        used_by: record.users.iter().map(ToString::to_string).collect(),
        instance_ids: record.members.keys().map(Uuid::to_string).collect(),
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
    }
}

pub(super) fn template(stored: Stored<TemplateRecord>) -> v1::Template {
    let Stored { project, id, version, record } = stored;
    let copy = |(node, TemplateCopy { state, error }): (String, TemplateCopy)| {
        let state = match state {
            TemplateState::Wanted => v1::TemplateState::Creating,
            TemplateState::Ready => v1::TemplateState::Ready,
            TemplateState::Failed => v1::TemplateState::Failed,
        };
        v1::TemplateCopy { machine: node, state: state.into(), error }
    };
    v1::Template {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        image_id: record.image.to_string(),
        cpus: record.cpus,
        memory_mib: record.memory_mib,
        ready_text: record.ready_text,
        copies: record.copies.into_iter().map(copy).collect(),
        version: version.0,
        created_unix_ms: to_i64(record.stamp.created_unix_ms),
    }
}

pub(super) fn node(name: &str, host: &Host, reported_unix_ms: u64) -> v1::Machine {
    v1::Machine {
        name: name.to_owned(),
        zone: host.record.zone.clone(),
        capacity: Some(resources(host.record.capacity)),
        reserved: Some(resources(host.reserved)),
        instances: u32::try_from(host.instances).unwrap_or(u32::MAX),
        accelerator: host.record.accelerator.clone(),
        accelerator_reason: host.record.accelerator_reason.clone(),
        is_cordoned: host.is_cordoned,
        is_dead: host.is_dead,
        pools: Vec::new(),
        standby: None,
        reported_unix_ms: to_i64(reported_unix_ms),
    }
}

pub(super) fn resources(Resources { cpus, memory_mib, disk_gib }: Resources) -> v1::Resources {
    v1::Resources { cpus, memory_mib, disk_gib }
}

fn id_or_empty(id: Option<Uuid>) -> String {
    id.map(|id| id.to_string()).unwrap_or_default()
}

pub(super) fn to_i64(unix_ms: u64) -> i64 {
    i64::try_from(unix_ms).unwrap_or(i64::MAX)
}
