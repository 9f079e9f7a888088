//! A node's disk: a size-limited tmpfs that the test can fill, or a plain directory for large data sets.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use nix::sys::statvfs::statvfs;

use super::super::network::output;

/// Enough for the log files, the ballast and a few minutes of data.
const SIZE_MIB: u32 = 512;
const BLOCK_BYTES: usize = 1 << 20;
const FILLER: &str = "filler";

/// The kind of storage that nodes use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::faults) enum DiskKind {
    /// A tmpfs that can be filled up.
    Small,
    /// A directory on the host's disk.
    Large,
    /// The same, for so much data that the default settings truncate the log.
    Huge,
}

/// A node's disk. A tmpfs is unmounted on drop.
#[derive(Debug)]
pub(in crate::faults) struct Disk {
    dir: PathBuf,
    mounted: bool,
}

impl Disk {
    /// Creates an empty disk at `dir`.
    pub(in crate::faults) fn new(dir: PathBuf, kind: DiskKind) -> Result<Self> {
        fs::create_dir_all(&dir)?;
        let mounted = kind == DiskKind::Small;
        if mounted {
            let size = format!("size={SIZE_MIB}m");
            output("mount", &["-t", "tmpfs", "-o", &size, "photon-e2e", &dir.display().to_string()])?;
        }
        Ok(Self { dir, mounted })
    }

    /// Fills the disk until at most `leave_bytes` are free. Returns the number of bytes written.
    pub(in crate::faults) fn fill(&self, leave_bytes: u64) -> Result<u64> {
        let block = vec![0xA5; BLOCK_BYTES];
        let mut file = File::options().create(true).append(true).open(self.dir.join(FILLER))?;
        let mut bytes = 0_u64;
        loop {
            if leave_bytes > 0 && self.free_bytes()? <= leave_bytes {
                return Ok(bytes);
            }
            match file.write(&block) {
                Ok(0) => return Ok(bytes),
                Ok(written) => bytes += u64::try_from(written)?,
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(bytes),
                Err(error) => return Err(error).context("the disk could not be filled"),
            }
        }
    }

    /// Releases the space taken by [`Disk::fill`].
    pub(in crate::faults) fn free(&self) -> Result<()> {
        fs::remove_file(self.dir.join(FILLER)).context("the disk was not filled")
    }

    pub(in crate::faults) fn free_bytes(&self) -> Result<u64> {
        let stats = statvfs(&self.dir)?;
        Ok(stats.blocks_available() * stats.fragment_size())
    }

    /// Deletes all files on the disk.
    pub(super) fn erase(&self) -> Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let result = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            result.with_context(|| format!("cannot remove {}", path.display()))?;
        }
        Ok(())
    }

    /// The disk's root directory.
    pub(in crate::faults) fn dir(&self) -> &Path {
        &self.dir
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if !self.mounted {
            return;
        }
        if let Err(error) = output("umount", &["--lazy", &self.dir.display().to_string()]) {
            tracing::warn!("cannot unmount a disk: {error:#}");
        }
    }
}
