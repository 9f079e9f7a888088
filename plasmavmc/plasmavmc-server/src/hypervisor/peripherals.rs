//! The part of QEMU's command line that [`Hardware`] decides: CPU, firmware, screen, CD drive, and emulated
//! devices. Pure.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    Format, GuestSpec, Nic,
    accelerator::Accelerator,
    arguments::{CommandLine, Files},
    qemu_json,
};
use crate::hardware::{BASE_CPU, Firmware, HOST_CPU, Hardware, SATA_DISKS_MAX};

/// The boot index of the first disk. A kernel and the CD drive can come before it.
pub(super) const FIRST_DISK: usize = 2;
const AFTER_ALL_DISKS: usize = 100;
/// The CD drive, and the block node of its medium.
pub(super) const CDROM: &str = "cdrom";
/// The ring buffer with the last messages of the BIOS.
pub(super) const BIOS_LOG: &str = "bios";
const FIRST_E1000_SLOT: usize = 0x10;
/// The most memory that QEMU's default of 40 address bits can hold, next to 34 GiB of PCI holes.
const MEMORY_MIB_MAX_40_BITS: u32 = 990 << 10;
/// AMD reserves the last 12 GiB below 1 TiB. QEMU moves a larger guest's memory above that range.
const MEMORY_MIB_MAX_40_BITS_AMD: u32 = 978 << 10;

pub(super) fn machine_options(spec: &GuestSpec) -> String {
    let Some(hardware) = &spec.hardware else { return "sata=off,smm=off".to_owned() };
    let smm = if hardware.firmware == Firmware::SecureBoot { "on" } else { "off" };
    let flash =
        hardware.firmware_volume.map(|id| format!(",pflash0=firmware,pflash1={}", qemu_json::node_name(id)));
    format!("sata=on,smm={smm}{}", flash.unwrap_or_default())
}

pub(super) fn cpu(spec: &GuestSpec, accelerator: &Accelerator) -> String {
    let Some(hardware) = &spec.hardware else { return BASE_CPU.to_owned() };
    let model = match hardware.cpu_model.as_deref().unwrap_or(BASE_CPU) {
        HOST_CPU if accelerator.name == "tcg" => "max",
        model => model,
    };
    let features: String = hardware.cpu_features.iter().map(|name| format!(",{name}=on")).collect();
    // A guest can boot with fewer features, but must not lose one while it runs.
    format!("{model}{features}{}", if spec.migration.is_some() { ",enforce=on" } else { "" })
}

/// Returns the CPU option for a guest that QEMU would refuse with 40 address bits. Any other guest keeps that
/// default, so no running guest sees a change when it migrates between releases.
pub(super) fn address_bits(spec: &GuestSpec, accelerator: &Accelerator, has_amd_cpu: bool) -> &'static str {
    let model = spec.hardware.as_ref().and_then(|hardware| hardware.cpu_model.as_deref());
    let has_host_bits = model == Some(HOST_CPU) && accelerator.name == "kvm";
    let memory_mib_max = if has_amd_cpu { MEMORY_MIB_MAX_40_BITS_AMD } else { MEMORY_MIB_MAX_40_BITS };
    if spec.memory_mib > memory_mib_max && !has_host_bits { ",phys-bits=42" } else { "" }
}

/// Whether SATA disks can offer TRIM. QEMU 7.2 deadlocks if it drains a disk during a TRIM of several ranges, as
/// every pause does. The versions in between may lack the fix that 10.0.13 has.
pub(super) fn is_sata_trim_safe((major, minor): (u32, u32), micro: u64) -> bool {
    (major, minor) >= (11, 1) || ((major, minor) == (10, 0) && micro >= 13)
}

pub(super) fn sata_disk(id: Uuid, port: usize, offers_trim: bool) -> Value {
    let mut device = json!({
        "driver": "ide-hd", "id": qemu_json::disk_name(id), "bus": format!("ide.{port}"), "drive": qemu_json::node_name(id),
        "serial": qemu_json::serial(id), "werror": "stop", "bootindex": FIRST_DISK + port,
    });
    if !offers_trim {
        device["discard_granularity"] = 0.into();
    }
    device
}

pub(super) fn e1000(nic: &Nic, index: usize) -> Value {
    json!({
        "driver": "e1000", "id": qemu_json::nic_name(nic.port), "netdev": qemu_json::netdev_name(nic.port), "mac": nic.mac,
        "romfile": "", "addr": format!("{:x}", FIRST_E1000_SLOT + index),
    })
}

/// Returns a read-only raw block node.
pub(super) fn read_only_node(name: &str, file: &str) -> Value {
    let mut node = qemu_json::format_node(Format::Raw, file, true, &Value::Null);
    node["node-name"] = name.into();
    node
}

impl CommandLine {
    pub(super) fn peripherals(&mut self, hardware: &Hardware, files: &Files) {
        self.add("-object", format!("iothread,id={}", qemu_json::IO_THREAD));
        // There are more root ports than I/O port windows, and virtio needs no such window.
        self.add("-global", "pcie-root-port.io-reserve=0");
        // The VNC server has no listener. Client connections are passed in over QMP.
        self.add("-vnc", "none,share=ignore");
        self.device(&json!({ "driver": "VGA", "addr": "1b" }));
        self.device(&json!({ "driver": "qemu-xhci", "addr": "1a" }));
        self.device(&json!({ "driver": "usb-tablet" }));
        self.device(&json!({ "driver": "pvpanic" }));
        self.add("-action", if files.exits_on_panic { "panic=exit-failure" } else { "panic=none" });
        self.add("-chardev", format!("ringbuf,id={BIOS_LOG},size=128"));
        self.device(&json!({ "driver": "isa-debugcon", "iobase": 0x402, "chardev": BIOS_LOG }));
        for (name, file) in [(CDROM, files.cdrom), ("firmware", files.firmware)] {
            if let Some(file) = file.map(|fd| self.file(fd)) {
                self.add("-blockdev", read_only_node(name, &file).to_string());
            }
        }
        let boot = if hardware.boots_cdrom_first { FIRST_DISK - 1 } else { AFTER_ALL_DISKS };
        let mut drive = json!({ "driver": "ide-cd", "id": CDROM, "bus": format!("ide.{SATA_DISKS_MAX}"), "bootindex": boot });
        if files.cdrom.is_some() {
            drive["drive"] = CDROM.into();
        }
        self.device(&drive);
        if hardware.firmware == Firmware::SecureBoot {
            self.add("-global", "driver=cfi.pflash01,property=secure,value=on");
        }
        // Disable suspend to RAM, because nothing would wake the guest.
        self.add("-global", "ICH9-LPC.disable_s3=1");
        if let Some(socket) = files.tpm {
            self.add("-chardev", format!("socket,id=tpm,fd={socket}"));
            self.add("-tpmdev", "emulator,id=tpm,chardev=tpm");
            self.device(&json!({ "driver": "tpm-tis", "tpmdev": "tpm" }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::examples;

    #[test]
    fn only_guests_too_large_for_40_bits_get_more() {
        let kvm = Accelerator { name: "kvm", ..Accelerator::emulated("") };
        for (memory_mib, has_amd_cpu, model, expected) in [
            (990 << 10, false, None, ""),
            ((990 << 10) + 1, false, None, ",phys-bits=42"),
            (978 << 10, true, None, ""),
            ((978 << 10) + 1, true, None, ",phys-bits=42"),
            (1 << 20, false, Some(HOST_CPU), ""),
        ] {
            let hardware = Some(Hardware { cpu_model: model.map(str::to_owned), ..Hardware::default() });
            let spec = GuestSpec { memory_mib, hardware, ..examples::guest_spec() };
            assert_eq!(address_bits(&spec, &kvm, has_amd_cpu), expected, "{memory_mib}");
        }
    }

    #[test]
    fn sata_disks_offer_trim_only_on_a_fixed_qemu() {
        for (version, micro, expected) in [
            ((7, 2), 22, json!(0)),
            ((10, 0), 2, json!(0)),
            ((10, 0), 13, Value::Null),
            ((10, 1), 0, json!(0)),
            ((11, 1), 0, Value::Null),
        ] {
            let device = sata_disk(Uuid::nil(), 0, is_sata_trim_safe(version, micro));
            assert_eq!(device["discard_granularity"], expected, "{version:?}, {micro}");
        }
    }
}
