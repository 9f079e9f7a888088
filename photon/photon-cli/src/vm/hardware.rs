//! The options that choose an instance's virtual hardware.

use clap::{Args, ValueEnum};
use plasmavmc_proto::v1;
use serde::Serialize;

use super::parse;

/// Mutable hardware settings. Changes apply at the next start; CDs and I/O limits change immediately.
#[derive(Debug, Args)]
#[command(next_help_heading = "Hardware")]
pub(super) struct Devices {
    /// An ISO image for the CD drive. An empty string ejects it.
    #[arg(long, value_name = "IMAGE")]
    pub(super) cdrom: Option<String>,
    /// An ISO image for the second CD drive of a Windows instance. An empty string ejects it.
    #[arg(long, value_name = "IMAGE")]
    pub(super) driver_cdrom: Option<String>,
    /// Guest system. windows adds Hyper-V enlightenments, a clock in local time and a second CD drive.
    #[arg(long, value_enum, ignore_case = true)]
    os: Option<GuestOs>,
    /// Limit on reads and writes per second for all disks together, or `unlimited`.
    #[arg(long, value_name = "NUMBER", value_parser = parse::io_limit)]
    pub(super) disk_iops: Option<u32>,
    /// Limit on MiB read and written per second for all disks together, or `unlimited`.
    #[arg(long, value_name = "NUMBER", value_parser = parse::io_limit)]
    pub(super) disk_mibps: Option<u32>,
    /// Firmware type. A change resets the UEFI variables. Default: bios.
    #[arg(long, value_enum, ignore_case = true)]
    firmware: Option<Firmware>,
    /// First boot device. Default: disk.
    #[arg(long, value_enum, ignore_case = true)]
    boot: Option<Boot>,
    /// Disk bus. Default: virtio, which is faster but needs a driver.
    #[arg(long, value_enum, ignore_case = true)]
    disk_bus: Option<DiskBus>,
    /// NIC model. Default: virtio.
    #[arg(long, value_enum, ignore_case = true)]
    nic: Option<Nic>,
    /// QEMU CPU model, host, or auto. Default: auto, the features common to all nodes.
    #[arg(long, value_name = "MODEL")]
    cpu_model: Option<String>,
}

/// Hardware settings that are fixed at creation.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Hardware")]
pub(super) struct Platform {
    /// Add a TPM 2.0. Requires UEFI.
    #[arg(long)]
    tpm: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Firmware {
    Bios = v1::Firmware::Bios as isize,
    Uefi = v1::Firmware::Uefi as isize,
    SecureBoot = v1::Firmware::SecureBoot as isize,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum GuestOs {
    Windows = v1::GuestOs::Windows as isize,
    #[value(alias = "linux")]
    Other = v1::GuestOs::Other as isize,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Boot {
    Disk = v1::BootDevice::Disk as isize,
    Cdrom = v1::BootDevice::Cdrom as isize,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum DiskBus {
    Virtio = v1::DiskBus::Virtio as isize,
    Sata = v1::DiskBus::Sata as isize,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Nic {
    Virtio = v1::NicModel::Virtio as isize,
    E1000 = v1::NicModel::E1000 as isize,
}

impl Devices {
    /// Builds the API message. Returns `None` if no hardware option was given.
    pub(super) fn request(&self, platform: &Platform) -> Option<v1::Hardware> {
        let hardware = v1::Hardware {
            firmware: self.firmware.map_or(0, |value| value as i32),
            has_tpm: platform.tpm,
            disk_bus: self.disk_bus.map_or(0, |value| value as i32),
            nic_model: self.nic.map_or(0, |value| value as i32),
            boot_device: self.boot.map_or(0, |value| value as i32),
            cpu_model: self.cpu_model.clone().unwrap_or_default(),
            cpu_features: Vec::new(),
            os: self.os.map_or(0, |value| value as i32),
        };
        (hardware != v1::Hardware::default()).then_some(hardware)
    }
}

/// An instance's hardware, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct HardwareRow {
    firmware: &'static str,
    has_tpm: bool,
    disk_bus: &'static str,
    nic_model: &'static str,
    boot_device: &'static str,
    cpu_model: String,
    cpu_features: Vec<String>,
    os: &'static str,
}

impl From<v1::Hardware> for HardwareRow {
    fn from(hardware: v1::Hardware) -> Self {
        Self {
            firmware: hardware.firmware().as_str_name().trim_start_matches("FIRMWARE_"),
            disk_bus: hardware.disk_bus().as_str_name().trim_start_matches("DISK_BUS_"),
            nic_model: hardware.nic_model().as_str_name().trim_start_matches("NIC_MODEL_"),
            boot_device: hardware.boot_device().as_str_name().trim_start_matches("BOOT_DEVICE_"),
            os: hardware.os().as_str_name().trim_start_matches("GUEST_OS_"),
            has_tpm: hardware.has_tpm,
            cpu_model: hardware.cpu_model,
            cpu_features: hardware.cpu_features,
        }
    }
}

impl HardwareRow {
    pub(super) fn summary(&self) -> String {
        let Self { firmware, has_tpm, disk_bus, nic_model, boot_device, cpu_model, .. } = self;
        let tpm = if *has_tpm { " with tpm" } else { "" };
        let os = if self.os == "WINDOWS" { "for windows, " } else { "" };
        format!("{os}{firmware}{tpm}, boots {boot_device} first, {disk_bus} disks, {nic_model} network, cpu ")
            .to_ascii_lowercase()
            .replace('_', "-")
            + cpu_model
    }
}
