//! The virtual hardware of instances, and which nodes can provide it. Pure. Both types are stored.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// x86-64-v2 with AES and PCLMULQDQ. Instances without [`Hardware`] get exactly this. On a node that lacks the
/// two, guests boot without them.
pub const BASE_CPU: &str = "Westmere-v1";
/// The model that passes the node's own CPU through.
pub const HOST_CPU: &str = "host";
/// Features added to [`BASE_CPU`] if all nodes have them: x86-64-v3 and v4, cryptography, and speculative
/// execution mitigations.
pub const OPTIONAL_CPU_FEATURES: &str = "xsave xsaveopt avx avx2 bmi1 bmi2 f16c fma abm movbe avx512f avx512bw avx512cd avx512dq \
    avx512vl adx rdrand rdseed sha-ni rdtscp fsgsbase pdpe1gb smep smap 3dnowprefetch tsc-deadline pcid invpcid spec-ctrl stibp ssbd \
    md-clear ibpb amd-stibp amd-ssbd virt-ssbd";
/// The controller has six ports, and the last one is the CD drive's.
pub const SATA_DISKS_MAX: usize = 5;
/// The size of OVMF's variable store in its 4 MiB build.
pub const UEFI_VARIABLES_BYTES: u64 = 540_672;

/// An instance's configurable hardware. A screen, a tablet, a CD drive and pvpanic are always included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hardware {
    pub firmware: Firmware,
    /// The volume that holds the UEFI variables. As one of the instance's disks, it is included in snapshots,
    /// mirrors and backups.
    pub firmware_volume: Option<Uuid>,
    pub has_tpm: bool,
    pub has_sata_disks: bool,
    pub has_e1000: bool,
    pub boots_cdrom_first: bool,
    /// Adds Hyper-V enlightenments, a clock in local time and a second CD drive.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_windows: bool,
    /// `None`: [`BASE_CPU`] with `cpu_features`.
    pub cpu_model: Option<String>,
    pub cpu_features: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Firmware {
    #[default]
    Bios,
    Uefi,
    SecureBoot,
}

/// The virtual hardware that a node supports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capabilities {
    pub qemu_version: (u32, u32),
    /// The vendor that guests see under KVM, whatever their model. `None` under TCG and on older nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_vendor: Option<String>,
    pub cpu_models: BTreeSet<String>,
    /// The supported subset of [`OPTIONAL_CPU_FEATURES`].
    pub cpu_features: BTreeSet<String>,
    pub has_uefi: bool,
    pub has_tpm: bool,
}

impl Firmware {
    /// Returns the names of OVMF's code file and initial variable store.
    pub fn files(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Bios => None,
            Self::Uefi => Some(("OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd")),
            Self::SecureBoot => Some(("OVMF_CODE_4M.secboot.fd", "OVMF_VARS_4M.ms.fd")),
        }
    }
}

impl Hardware {
    /// Whether older nodes, which report no capabilities, can provide this hardware.
    pub fn is_plain(&self) -> bool {
        *self == Self { cpu_features: self.cpu_features.clone(), ..Self::default() }
    }

    /// Checks that a node can provide this hardware.
    pub fn check_node(&self, node: Option<&Capabilities>) -> Result<(), String> {
        let install =
            |package| Err(format!("it needs the package {package}, and then a restart of plasmavmc"));
        match (node, &self.cpu_model) {
            (None, _) if !self.is_plain() => Err("it runs an older release".to_owned()),
            (Some(node), _) if self.firmware != Firmware::Bios && !node.has_uefi => install("ovmf"),
            (Some(node), _) if self.has_tpm && !node.has_tpm => install("swtpm"),
            (Some(node), Some(model)) if model != HOST_CPU && !node.cpu_models.contains(model) => {
                let models: Vec<_> = node.cpu_models.iter().map(String::as_str).collect();
                Err(format!("it has no CPU model {model:?}; available: auto, host, {}", models.join(", ")))
            }
            _ => Ok(()),
        }
    }
}

/// The optional features that all of these nodes have.
pub fn shared_features<'a>(nodes: impl Iterator<Item = &'a Capabilities>) -> BTreeSet<String> {
    nodes
        .map(|node| node.cpu_features.clone())
        .reduce(|shared, features| &shared & &features)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(features: &str) -> Capabilities {
        Capabilities {
            cpu_features: features.split(' ').map(str::to_owned).collect(),
            ..Capabilities::default()
        }
    }

    #[test]
    fn default_cpu_has_the_features_of_all_nodes() {
        let nodes = [node("avx avx2 pcid"), node("avx avx2 ibpb")];
        assert_eq!(shared_features(nodes.iter()), node("avx avx2").cpu_features);
    }

    #[test]
    fn missing_firmware_error_names_package() {
        let uefi = Hardware { firmware: Firmware::Uefi, ..Hardware::default() };
        assert!(uefi.check_node(Some(&node("avx"))).unwrap_err().contains("ovmf"));
        assert!(uefi.check_node(None).is_err() && Hardware::default().check_node(None).is_ok());
    }
}
