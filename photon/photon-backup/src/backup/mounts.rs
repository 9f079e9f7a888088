//! Remembers the mount point of each directory that this node has written archives to, so that a later
//! archive does not go to the disk beneath it.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use photon_up::admin::Workspace;

use super::{location::Location, read_json, write_json};

const FILE: &str = "backup-mounts.json";

/// Mount points by directory.
pub(super) struct Mounts {
    file: PathBuf,
    known: BTreeMap<PathBuf, PathBuf>,
}

impl Mounts {
    pub(super) fn read(workspace: &Workspace) -> Result<Self> {
        let file = workspace.data().join(FILE);
        Ok(Self { known: read_json(&file)?.unwrap_or_default(), file })
    }

    pub(super) fn contains(&self, dir: &Path) -> bool {
        self.known.contains_key(dir)
    }

    pub(super) fn check(&self, location: &Location) -> Result<()> {
        let Location::Local(dir) = location else { return Ok(()) };
        for (known_dir, mount_point) in &self.known {
            let is_affected = dir.starts_with(known_dir) || dir.starts_with(mount_point);
            ensure!(
                !is_affected || is_mount_point(mount_point),
                "{} is not mounted; mount it, or delete {} to write to the disk beneath it",
                mount_point.display(),
                self.file.display()
            );
        }
        Ok(())
    }

    pub(super) fn remember(mut self, location: &Location) -> Result<()> {
        let Location::Local(dir) = location else { return Ok(()) };
        let real_dir = dir.canonicalize()?;
        // The data directory may be moved to another disk, together with any backups in it.
        let is_data_disk = device(&real_dir) == self.file.parent().and_then(device);
        let mount_point = real_dir.ancestors().find(|path| !is_data_disk && is_mount_point(path));
        self.known.insert(dir.clone(), mount_point.map_or_else(|| "/".into(), Path::to_owned));
        write_json(&self.file, &self.known)
    }
}

/// The trailing dot triggers an automount.
fn device(dir: &Path) -> Option<u64> {
    Some(dir.join(".").metadata().ok()?.dev())
}

fn is_mount_point(dir: &Path) -> bool {
    device(dir).is_some_and(|own| dir.parent().and_then(device) != Some(own))
}
