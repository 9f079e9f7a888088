//! The output of `photon vm import --dry-run`.

use anyhow::Result;
use photon_runtime::output::{Output, Row};
use plasmavmc_proto::v1::{BootDevice, CreateInstanceRequest};
use serde::Serialize;

use super::guest::Guest;
use crate::vm::{
    details::{self, detail_lines},
    hardware::HardwareRow,
    parse::{MIB, format_size},
};

/// The instance that an import would create.
#[derive(Debug, Serialize)]
pub(super) struct Plan {
    name: String,
    description: String,
    cpus: u32,
    memory_mib: u32,
    hardware: HardwareRow,
    disks: Vec<Disk>,
    /// An empty address will be generated.
    mac_addresses: Vec<String>,
    not_kept: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Disk {
    description: String,
    size_bytes: u64,
}

impl Plan {
    pub(super) fn new(request: CreateInstanceRequest, guest: Guest) -> Self {
        let mut hardware = request.hardware.unwrap_or_default();
        if hardware.boot_device() == BootDevice::Unspecified {
            hardware.set_boot_device(BootDevice::Disk);
        }
        if hardware.cpu_model.is_empty() {
            hardware.cpu_model.push_str("auto");
        }
        let disks = guest.disks.into_iter();
        Self {
            name: request.name,
            description: request.description,
            cpus: request.cpus,
            memory_mib: request.memory_mib,
            hardware: hardware.into(),
            disks: disks
                .map(|disk| Disk { description: disk.description, size_bytes: disk.size_bytes })
                .collect(),
            mac_addresses: request.interfaces.into_iter().map(|interface| interface.mac_address).collect(),
            not_kept: guest.not_kept,
        }
    }

    pub(super) fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = vec![
            ("instance", self.name.clone()),
            ("description", self.description.clone()),
            ("cpus", self.cpus.to_string()),
            ("memory", format_size(u64::from(self.memory_mib) * MIB)),
            ("hardware", self.hardware.summary()),
        ];
        for disk in &self.disks {
            lines.push(("disk", format!("{}, {}", disk.description, format_size(disk.size_bytes))));
        }
        for mac in &self.mac_addresses {
            lines.push(("interface", if mac.is_empty() { "new MAC address" } else { mac }.to_owned()));
        }
        lines.extend(self.not_kept.iter().map(|setting| ("not kept", setting.clone())));
        lines
    }

    pub(super) fn print(&self, output: Output) -> Result<()> {
        details::print(self, &detail_lines(self.lines()), output)
    }
}

impl Row for Plan {
    const COLUMNS: &'static [&'static str] = &["INSTANCE"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone()]
    }
}
