//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;
use plasmavmc_records::io_limits::IoLimits;

/// A project's usage and limits.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Quota>;

/// An error from charging a quota or closing a project.
pub(crate) type QuotaError = photon_records::QuotaError<Quota>;

/// Resources that consume capacity and must be deleted before their project can be closed. All others are
/// deleted with the project.
pub(crate) const DELETION_BLOCKERS: [Quota; 4] =
    [Quota::Instances, Quota::Volumes, Quota::Snapshots, Quota::Images];

/// A resource that is subject to a per-project quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quota {
    Instances,
    Cpus,
    MemoryMib,
    Volumes,
    VolumeGib,
    Snapshots,
    Images,
    ImageGib,
    KeyPairs,
    Groups,
    Templates,
    /// Per backup target. Records hold only the limit; the usage is measured at the target.
    BackupMib,
    InstanceDiskIops,
    InstanceDiskMibps,
}

impl Quota {
    /// Limits on each instance of a project. They have no usage.
    pub(crate) const IO_CAPS: [Self; 2] = [Self::InstanceDiskIops, Self::InstanceDiskMibps];

    /// The quotas that have a usage.
    pub(crate) const ALL: [Self; 12] = [
        Self::Instances,
        Self::Cpus,
        Self::MemoryMib,
        Self::Volumes,
        Self::VolumeGib,
        Self::Snapshots,
        Self::Images,
        Self::ImageGib,
        Self::KeyPairs,
        Self::Groups,
        Self::Templates,
        Self::BackupMib,
    ];
}

impl Countable for Quota {
    fn name(self) -> &'static str {
        match self {
            Self::Instances => "instances",
            Self::Cpus => "cpus",
            Self::MemoryMib => "memory_mib",
            Self::Volumes => "volumes",
            Self::VolumeGib => "volume_gib",
            Self::Snapshots => "snapshots",
            Self::Images => "images",
            Self::ImageGib => "image_gib",
            Self::KeyPairs => "key_pairs",
            Self::Groups => "groups",
            Self::Templates => "templates",
            Self::BackupMib => "backup_mib",
            Self::InstanceDiskIops => "instance_disk_iops",
            Self::InstanceDiskMibps => "instance_disk_mibps",
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Instances => "instance",
            Self::Cpus => "processor",
            Self::MemoryMib => "MiB of memory",
            Self::Volumes => "volume",
            Self::VolumeGib => "GiB of volumes",
            Self::Snapshots => "snapshot",
            Self::Images => "image",
            Self::ImageGib => "GiB of images",
            Self::KeyPairs => "key pair",
            Self::Groups => "group",
            Self::Templates => "template",
            Self::BackupMib => "MiB of backups",
            Self::InstanceDiskIops => "IOPS per instance",
            Self::InstanceDiskMibps => "MiB/s per instance",
        }
    }

    fn usual_max(self) -> u64 {
        match self {
            Self::Templates => 100,
            Self::Instances | Self::Images | Self::KeyPairs | Self::Groups => 1_000,
            Self::Cpus | Self::Volumes | Self::Snapshots | Self::ImageGib => 10_000,
            Self::MemoryMib => 16 << 20,
            Self::VolumeGib => 1 << 20,
            Self::BackupMib => 1 << 30,
            Self::InstanceDiskIops | Self::InstanceDiskMibps => u64::MAX,
        }
    }

    fn is_unit(self) -> bool {
        matches!(self, Self::MemoryMib | Self::VolumeGib | Self::ImageGib | Self::BackupMib)
            || Self::IO_CAPS.contains(&self)
    }
}

/// Converts bytes to GiB, rounding up.
pub(crate) fn gib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 30)
}

/// Returns the disk I/O caps on each instance of a project.
pub(crate) fn io_caps(usage: &QuotaUsage) -> IoLimits {
    // The only stored value that does not fit is `u64::MAX`, which means unlimited.
    let cap = |quota| u32::try_from(usage.usage_and_limit(quota).1).unwrap_or(0);
    IoLimits { iops: cap(Quota::InstanceDiskIops), mib_per_s: cap(Quota::InstanceDiskMibps) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_error_states_limit_and_usage() {
        let mut usage = QuotaUsage::default();
        usage.limit(Quota::MemoryMib, 1_024);
        let error = usage.allocate(Quota::MemoryMib, 2_048).unwrap_err().to_string();
        assert!(error.starts_with("the project may have 1024 MiB of memory, has 0"), "{error}");
    }

    #[test]
    fn only_deletion_blockers_prevent_closing_a_project() {
        let mut usage = QuotaUsage::default();
        usage.allocate(Quota::KeyPairs, 1).unwrap();
        usage.allocate(Quota::Images, 1).unwrap();
        let error = usage.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(error.to_string(), "the project has 1 image, which must be deleted first");
        usage.release(Quota::Images, 1);
        usage.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(usage.allocate(Quota::Instances, 1), Err(QuotaError::Closed));
    }
}
