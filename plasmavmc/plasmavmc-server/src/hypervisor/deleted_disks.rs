//! Finds the disks that a running guest has open although their files were deleted.

use std::{collections::BTreeMap, fs, path::PathBuf};

use uuid::Uuid;

use super::GuestProcess;

impl GuestProcess {
    /// Returns, by volume, a path in `/proc` through which the file can still be read. It opens none. Blocks.
    pub(crate) fn deleted_disks(&self) -> BTreeMap<Uuid, PathBuf> {
        let descriptors = self.pid().and_then(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
        let identify = |descriptor: fs::DirEntry| {
            let target = fs::read_link(descriptor.path()).ok()?;
            Some((deleted_volume(target.file_name()?.to_str()?)?, descriptor.path()))
        };
        descriptors.into_iter().flatten().flatten().filter_map(identify).collect()
    }
}

/// The name of a file in a pool has a second ID after the volume's. The suffix is from proc_pid_fd(5).
fn deleted_volume(file_name: &str) -> Option<Uuid> {
    file_name.strip_suffix(".qcow2 (deleted)")?.split('.').next()?.parse().ok()
}
