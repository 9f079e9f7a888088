//! Validates requested virtual hardware.

use plasmavmc_proto::v1::{self, BootDevice, DiskBus, GuestOs, NicModel};

use super::{InvalidField, validate_text};
use crate::hardware::{Firmware, Hardware};

/// Applies the requested settings to the current hardware. The editor adds the CPU features and the firmware
/// volume.
pub(crate) fn merge_hardware(
    requested: Option<&v1::Hardware>,
    current: Hardware,
) -> Result<Hardware, InvalidField> {
    let Some(requested) = requested else { return Ok(current) };
    let enum_to_flag = |field, value: i32, true_value: i32, current| match value {
        0 => Ok(current),
        1 | 2 => Ok(value == true_value),
        unknown => Err(InvalidField::new(field, unknown, "a defined enum value")),
    };
    let hardware = Hardware {
        firmware: match v1::Firmware::try_from(requested.firmware) {
            Ok(v1::Firmware::Unspecified) => current.firmware,
            Ok(v1::Firmware::Bios) => Firmware::Bios,
            Ok(v1::Firmware::Uefi) => Firmware::Uefi,
            Ok(v1::Firmware::SecureBoot) => Firmware::SecureBoot,
            Err(_unknown) => {
                return Err(InvalidField::new("firmware", requested.firmware, "a defined enum value"));
            }
        },
        has_tpm: requested.has_tpm || current.has_tpm,
        has_sata_disks: enum_to_flag(
            "disk_bus",
            requested.disk_bus,
            DiskBus::Sata.into(),
            current.has_sata_disks,
        )?,
        has_e1000: enum_to_flag("nic_model", requested.nic_model, NicModel::E1000.into(), current.has_e1000)?,
        boots_cdrom_first: enum_to_flag(
            "boot_device",
            requested.boot_device,
            BootDevice::Cdrom.into(),
            current.boots_cdrom_first,
        )?,
        is_windows: enum_to_flag("os", requested.os, GuestOs::Windows.into(), current.is_windows)?,
        cpu_model: match requested.cpu_model.as_str() {
            "" => current.cpu_model,
            "auto" => None,
            model => Some(validate_text("cpu_model", model)?),
        },
        ..current
    };
    if hardware.has_tpm && hardware.firmware == Firmware::Bios {
        return Err(InvalidField::new("firmware", "BIOS", "UEFI or Secure Boot, which a TPM needs"));
    }
    Ok(hardware)
}
