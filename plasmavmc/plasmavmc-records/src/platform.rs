//! The CPU, accelerator and QEMU version that a guest runs with, which decide where it can be live-migrated.
//! Pure.
//!
//! A guest keeps them until it is restarted, even if the instance's record or its node has changed since.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    hardware::{BASE_CPU, HOST_CPU, Hardware},
    records::HostRecord,
};

/// The properties of a guest's process that a live migration must preserve. Stored in the node's report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    accelerator: String,
    qemu_version: (u32, u32),
    cpu_model: Option<String>,
    cpu_features: BTreeSet<String>,
}

impl Platform {
    pub fn new(hardware: Option<&Hardware>, accelerator: &str, qemu_version: (u32, u32)) -> Self {
        let Hardware { cpu_model, cpu_features, .. } = hardware.cloned().unwrap_or_default();
        Self { accelerator: accelerator.to_owned(), qemu_version, cpu_model, cpu_features }
    }

    /// Returns the platform of a guest that starts on `host` now.
    pub fn at_next_start(hardware: Option<&Hardware>, host: &HostRecord) -> Self {
        let qemu_version = host.capabilities.as_ref().map(|node| node.qemu_version);
        Self::new(hardware, &host.accelerator, qemu_version.unwrap_or_default())
    }

    /// Whether memory arrives intact if the guest runs while it is copied. Under TCG, QEMU 7.2 misses some
    /// writes, and 10 does not.
    pub fn has_safe_precopy(&self) -> bool {
        self.accelerator == "kvm" || self.qemu_version.0 >= 10
    }

    /// Checks that the guest can be live-migrated. In the error, "it" is the destination.
    pub fn check_migration(&self, source: &HostRecord, destination: &HostRecord) -> Result<(), String> {
        if self.accelerator != destination.accelerator {
            return Err(format!("it uses {}, and not {}", destination.accelerator, self.accelerator));
        }
        let (Some(from), Some(to)) = (&source.capabilities, &destination.capabilities) else {
            return Err("one of the nodes runs an older release".to_owned());
        };
        if let (Some(current), Some(next)) = (&from.cpu_vendor, &to.cpu_vendor)
            && current != next
        {
            return Err(format!("its CPU vendor is {next}, and not {current}"));
        }
        if let Some(feature) = self.cpu_features.difference(&to.cpu_features).next() {
            return Err(format!("its CPU lacks {feature}"));
        }
        match self.cpu_model.as_deref() {
            Some(HOST_CPU) => Err("the CPU model host cannot be live-migrated".to_owned()),
            Some(model) if !to.cpu_models.contains(model) => Err(format!("it has no CPU model {model:?}")),
            None if !to.cpu_models.contains(BASE_CPU) => {
                Err(format!("its CPU lacks a feature of {BASE_CPU}, such as AES or PCLMULQDQ"))
            }
            _ if to.qemu_version < self.qemu_version => Err("its QEMU is older".to_owned()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hardware::Capabilities;

    fn node(vendor: Option<&str>) -> HostRecord {
        let capabilities = Capabilities {
            qemu_version: (8, 2),
            cpu_vendor: vendor.map(str::to_owned),
            cpu_models: ["Haswell", BASE_CPU].map(str::to_owned).into(),
            cpu_features: ["avx".to_owned()].into(),
            ..Capabilities::default()
        };
        HostRecord {
            accelerator: "kvm".to_owned(),
            capabilities: Some(capabilities),
            ..HostRecord::default()
        }
    }

    #[test]
    fn migration_needs_same_vendor_if_both_are_known() {
        let intel = node(Some("GenuineIntel"));
        let guest = Platform::at_next_start(None, &intel);

        assert_eq!(guest.check_migration(&intel, &intel), Ok(()));
        assert_eq!(guest.check_migration(&node(None), &intel), Ok(()));
        let error = guest.check_migration(&intel, &node(Some("AuthenticAMD"))).unwrap_err();
        assert_eq!(error, "its CPU vendor is AuthenticAMD, and not GenuineIntel");
    }

    #[test]
    fn migration_between_identical_nodes_depends_on_running_guest() {
        let host = node(Some("GenuineIntel"));
        let base = || Platform::at_next_start(None, &host);
        let with_model = |name: &str| Platform { cpu_model: Some(name.to_owned()), ..base() };
        let with_feature = |name: &str| Platform { cpu_features: [name.to_owned()].into(), ..base() };
        for (guest, expected) in [
            (with_model("Haswell"), None),
            (with_model("EPYC"), Some("it has no CPU model \"EPYC\"")),
            (with_model("host"), Some("the CPU model host cannot be live-migrated")),
            (with_feature("avx"), None),
            (with_feature("avx2"), Some("its CPU lacks avx2")),
            (Platform::new(None, "tcg", (8, 2)), Some("it uses kvm, and not tcg")),
            (Platform::new(None, "kvm", (7, 2)), None),
            (Platform::new(None, "kvm", (10, 0)), Some("its QEMU is older")),
        ] {
            assert_eq!(guest.check_migration(&host, &host).err().as_deref(), expected, "{guest:?}");
        }
    }

    #[test]
    fn migration_needs_the_features_of_the_base_cpu() {
        let source = node(None);
        let mut destination = node(None);
        destination.capabilities.as_mut().unwrap().cpu_models.remove(BASE_CPU);

        let error =
            Platform::at_next_start(None, &source).check_migration(&source, &destination).unwrap_err();

        assert!(error.contains("AES"), "{error}");
    }
}
