//! A project's usage and quotas in PlasmaVMC.

use std::collections::HashMap;

use clap::Args;
use plasmavmc_proto::v1::Project;

use super::unlimited_or;
use crate::vm::parse::{self, GIB, MIB};

/// The API name and display label of each quota.
const KINDS: [(&str, &str); 12] = [
    ("instances", "instances"),
    ("cpus", "CPUs"),
    ("memory_mib", "memory MiB"),
    ("volumes", "volumes"),
    ("volume_gib", "volume GiB"),
    ("snapshots", "snapshots"),
    ("images", "images"),
    ("image_gib", "image GiB"),
    ("key_pairs", "key pairs"),
    ("groups", "instance groups"),
    ("templates", "templates"),
    ("backup_mib", "backup MiB"),
];

/// The API name and display label of each limit that applies per instance.
pub(super) const IO_CAPS: [(&str, &str); 2] =
    [("instance_disk_iops", "instance disk IOPS"), ("instance_disk_mibps", "instance disk MiBps")];

/// PlasmaVMC quotas.
#[derive(Debug, Args)]
pub(super) struct ComputeQuotas {
    /// Maximum number of instances.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    instances: Option<u64>,
    /// Maximum number of vCPUs across all instances.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    cpus: Option<u64>,
    /// Maximum total instance memory, e.g. 64G.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory, group = "limits")]
    memory: Option<u32>,
    /// Maximum number of volumes.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    volumes: Option<u64>,
    /// Maximum total volume size, e.g. 10T.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk, group = "limits")]
    volume_space: Option<u64>,
    /// Maximum number of snapshots.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    snapshots: Option<u64>,
    /// Maximum number of images.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    images: Option<u64>,
    /// Maximum total image size, e.g. 500G.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk, group = "limits")]
    image_space: Option<u64>,
    /// Maximum number of SSH keys (`photon vm key`).
    #[arg(long, value_name = "NUMBER", group = "limits")]
    key_pairs: Option<u64>,
    /// Maximum number of placement groups (`photon vm group`).
    #[arg(long, value_name = "NUMBER", group = "limits")]
    instance_groups: Option<u64>,
    /// Maximum number of templates (`photon vm template`).
    #[arg(long, value_name = "NUMBER", group = "limits")]
    templates: Option<u64>,
    /// Maximum total size of instance backups at each target, before compression, e.g. 2T.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk, group = "limits")]
    backup_space: Option<u64>,
    /// Maximum disk reads and writes per second of each instance, or `unlimited`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| unlimited_or(text, str::parse))]
    instance_disk_iops: Option<u64>,
    /// Maximum MiB that each instance reads and writes per second, or `unlimited`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| unlimited_or(text, str::parse))]
    instance_disk_mibps: Option<u64>,
}

impl ComputeQuotas {
    /// Returns the limits given on the command line, with the API's names and units.
    pub(super) fn limits(&self) -> HashMap<String, u64> {
        let gib = |bytes: u64| bytes.div_ceil(GIB);
        let values = [
            self.instances,
            self.cpus,
            self.memory.map(u64::from),
            self.volumes,
            self.volume_space.map(gib),
            self.snapshots,
            self.images,
            self.image_space.map(gib),
            self.key_pairs,
            self.instance_groups,
            self.templates,
            self.backup_space.map(|bytes| bytes.div_ceil(MIB)),
            self.instance_disk_iops,
            self.instance_disk_mibps,
        ];
        let limits = KINDS.iter().chain(&IO_CAPS).zip(values);
        limits.filter_map(|((resource, _), limit)| Some(((*resource).to_owned(), limit?))).collect()
    }
}

/// Returns the label, usage and limit of each quota. Skips unknown quotas reported by newer servers.
pub(super) fn quota_usage(project: &Project) -> Vec<(&'static str, u64, u64)> {
    let label_for =
        |resource: &str| KINDS.iter().find(|(name, _)| *name == resource).map(|(_, label)| *label);
    let quotas = project.stocks.iter();
    quotas.filter_map(|quota| Some((label_for(&quota.resource)?, quota.used, quota.limit))).collect()
}

#[cfg(test)]
mod tests {
    use clap::{ArgGroup, Parser};
    use plasmavmc_proto::v1::Stock;

    use super::*;

    #[derive(Debug, Parser)]
    #[command(group = ArgGroup::new("limits").multiple(true))]
    struct TestCli {
        #[command(flatten)]
        quotas: ComputeQuotas,
    }

    #[test]
    fn sizes_convert_to_api_units() {
        let cli = TestCli::parse_from(["limit", "--memory", "64G", "--volume-space", "10T", "--cpus", "32"]);
        let expected = [("memory_mib", 65_536), ("volume_gib", 10_240), ("cpus", 32)];
        let expected = expected.map(|(resource, limit)| (resource.to_owned(), limit));
        assert_eq!(cli.quotas.limits(), HashMap::from(expected));
    }

    #[test]
    fn unknown_quotas_are_skipped() {
        let quota = |resource: &str| Stock { resource: resource.to_owned(), used: 2, limit: 50 };
        let project = Project { stocks: vec![quota("memory_mib"), quota("kittens")], ..Project::default() };
        assert_eq!(quota_usage(&project), [("memory MiB", 2, 50)]);
    }
}
