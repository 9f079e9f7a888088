//! The part of QEMU's command line that only Windows guests get. Pure.
//!
//! Both sides of a live migration derive these options from the same flag, so they must never change.

use serde_json::json;

use super::{
    GuestSpec,
    accelerator::Accelerator,
    arguments::{CommandLine, Files},
    peripherals::read_only_node,
};

/// The second CD drive, and the block node of its medium.
pub(super) const DRIVER_CDROM: &str = "driver-cdrom";
/// The chipset's controller has no port left for a second drive.
const CONTROLLER: &str = "driver-sata";
const CONTROLLER_ADDRESS: &str = "19";
/// Hyper-V enlightenments that work on both Intel and AMD, and that allow live migration.
const ENLIGHTENMENTS: &str = ",hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,\
    hv-time=on,hv-synic=on,hv-stimer=on,hv-reset=on,hv-ipi=on";

fn is_windows(spec: &GuestSpec) -> bool {
    spec.hardware.as_ref().is_some_and(|hardware| hardware.is_windows)
}

/// Returns the suffix of the `-cpu` option. Only KVM implements the enlightenments.
pub(super) fn cpu_options(spec: &GuestSpec, accelerator: &Accelerator) -> &'static str {
    if is_windows(spec) && accelerator.name == "kvm" { ENLIGHTENMENTS } else { "" }
}

impl CommandLine {
    /// Adds the timers and the second CD drive, if the guest runs Windows.
    pub(super) fn windows_devices(&mut self, spec: &GuestSpec, files: &Files) {
        if !is_windows(spec) {
            return;
        }
        // Windows reads the clock as local time, and falls behind if it misses ticks.
        self.add("-rtc", "base=localtime,driftfix=slew");
        // Each access to the HPET exits to QEMU.
        self.add("-machine", "hpet=off");
        self.device(&json!({ "driver": "ich9-ahci", "id": CONTROLLER, "addr": CONTROLLER_ADDRESS }));
        let mut drive = json!({ "driver": "ide-cd", "id": DRIVER_CDROM, "bus": format!("{CONTROLLER}.0") });
        if let Some(fd) = files.driver_cdrom {
            let file = self.file(fd);
            self.add("-blockdev", read_only_node(DRIVER_CDROM, &file).to_string());
            drive["drive"] = DRIVER_CDROM.into();
        }
        self.device(&drive);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{hardware::Hardware, hypervisor::examples};

    #[test]
    fn only_windows_under_kvm_gets_enlightenments() {
        let tcg = Accelerator::emulated("test");
        let kvm = Accelerator { name: "kvm", ..Accelerator::emulated("test") };
        let spec = |is_windows| GuestSpec {
            hardware: Some(Hardware { is_windows, ..Hardware::default() }),
            ..examples::guest_spec()
        };
        assert!(cpu_options(&spec(true), &kvm).contains(",hv-time=on,"));
        assert_eq!(cpu_options(&spec(true), &tcg), "");
        assert_eq!(cpu_options(&spec(false), &kvm), "");
    }
}
