//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;

/// What a project has, and may have.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Quota>;

/// Why a project does not get something, or is not closed.
pub(crate) type QuotaError = photon_records::QuotaError<Quota>;

/// What takes room somewhere. A project that has none of these can be closed; what else it has goes with the project.
pub(crate) const DELETION_BLOCKERS: [Quota; 4] =
    [Quota::Instances, Quota::Volumes, Quota::Snapshots, Quota::Images];

/// What projects have so much of.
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
}

impl Quota {
    /// All of them.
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
        }
    }

    fn is_unit(self) -> bool {
        matches!(self, Self::MemoryMib | Self::VolumeGib | Self::ImageGib | Self::BackupMib)
    }
}

/// What so many bytes count for.
pub(crate) fn gib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 30)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_says_how_much_there_may_be() {
        let mut held = QuotaUsage::default();
        held.limit(Quota::MemoryMib, 1_024);
        let refused = held.gain(Quota::MemoryMib, 2_048).unwrap_err().to_string();
        assert!(refused.starts_with("the project may have 1024 MiB of memory, has 0"), "{refused}");
    }

    #[test]
    fn closed_project_has_nothing_that_takes_room() {
        let mut held = QuotaUsage::default();
        held.gain(Quota::KeyPairs, 1).unwrap();
        held.gain(Quota::Images, 1).unwrap();
        let refused = held.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(refused.to_string(), "the project has 1 image, which must be deleted first");
        held.lose(Quota::Images, 1);
        held.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(held.gain(Quota::Instances, 1), Err(QuotaError::Closed));
    }
}
