//! Hardware, as people ask for it.

use plasmavmc_proto::v1::{self, BootDevice, DiskBus, NicModel};

use super::{Invalid, text};
use crate::hardware::{Firmware, Hardware};

/// The hardware after a request. The editor adds the CPU's features and the firmware's volume.
pub(crate) fn hardware(wanted: Option<&v1::Hardware>, before: Hardware) -> Result<Hardware, Invalid> {
    let Some(wanted) = wanted else { return Ok(before) };
    let chosen = |field, found: i32, second: i32, before| match found {
        0 => Ok(before),
        1 | 2 => Ok(found == second),
        unknown => Err(Invalid::new(field, unknown, "a value of its enumeration")),
    };
    let hardware = Hardware {
        firmware: match v1::Firmware::try_from(wanted.firmware) {
            Ok(v1::Firmware::Unspecified) => before.firmware,
            Ok(v1::Firmware::Bios) => Firmware::Bios,
            Ok(v1::Firmware::Uefi) => Firmware::Uefi,
            Ok(v1::Firmware::SecureBoot) => Firmware::SecureBoot,
            Err(_unknown) => {
                return Err(Invalid::new("firmware", wanted.firmware, "a value of its enumeration"));
            }
        },
        has_tpm: wanted.has_tpm || before.has_tpm,
        has_sata_disks: chosen("disk_bus", wanted.disk_bus, DiskBus::Sata.into(), before.has_sata_disks)?,
        has_e1000: chosen("nic_model", wanted.nic_model, NicModel::E1000.into(), before.has_e1000)?,
        boots_cdrom_first: chosen(
            "boot_device",
            wanted.boot_device,
            BootDevice::Cdrom.into(),
            before.boots_cdrom_first,
        )?,
        cpu_model: match wanted.cpu_model.as_str() {
            "" => before.cpu_model,
            "auto" => None,
            model => Some(text("cpu_model", model)?),
        },
        ..before
    };
    if hardware.has_tpm && hardware.firmware == Firmware::Bios {
        return Err(Invalid::new("firmware", "BIOS", "UEFI or Secure Boot, which a TPM needs"));
    }
    Ok(hardware)
}
