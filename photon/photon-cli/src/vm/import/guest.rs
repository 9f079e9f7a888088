//! The virtual machine that an archive describes, and the import request that recreates it.

use anyhow::{Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, DiskBus, Firmware, GuestOs, Hardware, ImportDisk, InterfaceSpec, NicModel,
};

use crate::{
    failure::Misuse,
    vm::parse::{format_size, slugify},
};

const SATA_DISKS_MAX: usize = 5;
const INTERFACES_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 255;

/// The settings of a virtual machine on another hypervisor.
#[derive(Debug, Default)]
pub(super) struct Guest {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) cpus: u32,
    pub(super) memory_mib: u32,
    /// `Unspecified` means BIOS.
    pub(super) firmware: Firmware,
    pub(super) has_tpm: bool,
    pub(super) is_windows: bool,
    pub(super) start_order: Option<u32>,
    pub(super) start_delay_s: Option<u32>,
    pub(super) shutdown_timeout_s: Option<u32>,
    /// The lowercase name of the boot disk's controller, such as `sata`, `virtio` or `virtio-scsi`.
    pub(super) controller: String,
    /// The boot disk is first, and UEFI variables are last.
    pub(super) disks: Vec<ImportDisk>,
    pub(super) nics: Vec<Nic>,
    /// One line for each setting that the instance will not have.
    pub(super) not_kept: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Nic {
    /// In lowercase.
    pub(super) model: String,
    pub(super) mac: Option<String>,
}

impl Guest {
    /// Records a setting that the instance will not have.
    pub(super) fn omit(&mut self, setting: &str) {
        self.not_kept.push(single_line(setting));
    }

    /// Fills the fields that the command line left unset, and adjusts the disks to the others.
    pub(super) fn complete(&mut self, request: &mut CreateInstanceRequest) -> Result<()> {
        if request.name.is_empty() {
            request.name = slugify(&self.name);
        }
        let hint = "the file has no usable name; give one: photon vm import FILE NAME";
        ensure!(!request.name.is_empty(), Misuse(hint.to_owned()));
        if request.description.is_empty() {
            request.description = single_line(&self.description);
            if self.description.trim().len() > TEXT_BYTES_MAX {
                self.omit("the description after its first 255 bytes");
            }
        }
        if request.cpus == 0 {
            request.cpus = self.cpus;
        }
        if request.memory_mib == 0 {
            request.memory_mib = self.memory_mib;
        }
        if let Some(boot_disk) = self.disks.first_mut().filter(|_| request.disk_bytes > 0) {
            let size = format_size(boot_disk.size_bytes);
            let message = format!("--disk: the boot disk has {size}, and cannot shrink");
            ensure!(request.disk_bytes >= boot_disk.size_bytes, Misuse(message));
            boot_disk.size_bytes = request.disk_bytes;
            request.disk_bytes = 0;
        }
        request.start_order = request.start_order.or(self.start_order);
        request.start_delay_s = request.start_delay_s.or(self.start_delay_s);
        request.shutdown_timeout_s = request.shutdown_timeout_s.or(self.shutdown_timeout_s);
        request.client_token.clear();
        self.complete_interfaces(request);
        let hardware = request.hardware.get_or_insert_default();
        self.complete_platform(hardware);
        self.complete_devices(hardware, request.volumes.len());
        Ok(())
    }

    /// Pairs the adapters with the requested interfaces, in order.
    fn complete_interfaces(&mut self, request: &mut CreateInstanceRequest) {
        if request.interfaces.is_empty() && !request.has_no_interface {
            request.interfaces = vec![InterfaceSpec::default(); self.nics.len().min(INTERFACES_MAX)];
            request.has_no_interface = self.nics.is_empty();
        }
        for (interface, nic) in request.interfaces.iter_mut().zip(&self.nics) {
            if interface.port.is_empty() && interface.mac_address.is_empty() {
                interface.mac_address = nic.mac.clone().unwrap_or_default();
            }
        }
        for index in request.interfaces.len()..self.nics.len() {
            self.omit(&format!("network adapter {}", index + 1));
        }
        self.nics.truncate(request.interfaces.len());
    }

    fn complete_platform(&mut self, hardware: &mut Hardware) {
        if hardware.os() == GuestOs::Unspecified && self.is_windows {
            hardware.set_os(GuestOs::Windows);
        }
        let firmware = if self.firmware == Firmware::Unspecified { Firmware::Bios } else { self.firmware };
        if hardware.firmware() == Firmware::Unspecified {
            hardware.set_firmware(firmware);
        }
        if hardware.firmware() != firmware {
            self.disks.retain(|disk| !disk.is_uefi_variables);
        }
        if firmware != Firmware::Bios && !self.disks.iter().any(|disk| disk.is_uefi_variables) {
            self.omit("UEFI variables: boot entries and Secure Boot keys are reset");
        }
        if self.has_tpm && hardware.firmware() == Firmware::Bios {
            self.omit("the TPM, which needs UEFI");
        } else if self.has_tpm {
            hardware.has_tpm = true;
            self.omit("the TPM's contents: a disk that it unlocks needs its recovery key");
        }
    }

    /// Chooses the devices that the guest is most likely to have drivers for.
    fn complete_devices(&mut self, hardware: &mut Hardware, extra_disks: usize) {
        if hardware.disk_bus() == DiskBus::Unspecified {
            // Windows has separate drivers for virtio-scsi and virtio-blk, and boots only with the one in use.
            let has_driver = self.controller == "virtio"
                || (self.controller.starts_with("virtio") && hardware.os() != GuestOs::Windows);
            let disk_count = self.disks.iter().filter(|disk| !disk.is_uefi_variables).count() + extra_disks;
            let uses_virtio = has_driver || disk_count > SATA_DISKS_MAX;
            let (bus, name) = if uses_virtio { (DiskBus::Virtio, "virtio") } else { (DiskBus::Sata, "sata") };
            hardware.set_disk_bus(bus);
            if self.controller != name {
                self.omit(&format!("the {} disk controller: the disks are on {name}", self.controller));
            }
        }
        if hardware.nic_model() == NicModel::Unspecified {
            let uses_virtio = self.nics.iter().all(|nic| nic.model == "virtio");
            hardware.set_nic_model(if uses_virtio { NicModel::Virtio } else { NicModel::E1000 });
            if let Some(nic) = self.nics.iter().find(|nic| !uses_virtio && nic.model != "e1000") {
                self.omit(&format!("the {} network adapter model: all adapters are e1000", nic.model));
            }
        }
    }
}

/// Makes text from an archive fit for a description or a terminal.
pub(super) fn single_line(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.truncate(line.floor_char_boundary(TEXT_BYTES_MAX));
    line
}

/// Normalizes a unicast MAC address, which may lack separators.
pub(super) fn parse_mac(text: &str) -> Option<String> {
    let digits = text.replace([':', '-'], "");
    let number = u64::from_str_radix(&digits, 16).ok()?;
    let [_, _, octets @ ..] = number.to_be_bytes();
    let is_valid = digits.len() == 12 && number != 0 && octets[0] & 1 == 0;
    is_valid.then(|| octets.map(|octet| format!("{octet:02x}")).join(":"))
}
