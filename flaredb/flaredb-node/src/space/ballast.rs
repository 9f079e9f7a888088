//! Reserved disk space: a preallocated file that is deleted when its blocks are needed.
//!
//! Rejecting writes early does not help if another process fills the disk. The node must still flush the
//! writes it has admitted and persist its votes, and it uses the ballast's blocks for that.
//!
//! The node's own flush and compaction can also outgrow the reserve. The ballast is then *lent* to them: the
//! file is deleted, but its blocks do not count as free for new writes.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// The ballast of one data directory.
#[derive(Debug)]
pub(super) struct Ballast {
    file: PathBuf,
    bytes: u64,
    held: bool,
    lent: bool,
}

impl Ballast {
    /// Describes a ballast of `bytes` in `dir`; 0 disables it. Adopts an existing file of that size, and
    /// deletes one of any other size.
    pub(super) fn new(dir: &Path, bytes: u64) -> Self {
        let file = dir.join("ballast");
        let size = fs::metadata(&file).map(|metadata| metadata.len());
        let held = size.as_ref().is_ok_and(|size| *size == bytes);
        if size.is_ok()
            && !held
            && let Err(error) = fs::remove_file(&file)
        {
            tracing::warn!(%error, file = %file.display(), "a ballast of another size could not be removed");
        }
        Self { file, bytes, held, lent: false }
    }

    /// Whether the file is allocated.
    pub(super) fn is_held(&self) -> bool {
        self.held
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size of the ballast while it is lent, and otherwise 0.
    pub(super) fn lent_bytes(&self) -> u64 {
        if self.lent { self.bytes } else { 0 }
    }

    /// Whether the ballast is held or lent.
    pub(super) fn is_reserved(&self) -> bool {
        self.held || self.lent
    }

    /// Allocates the file. This can block for a long time if the file system cannot reserve space without
    /// writing.
    pub(super) fn allocate(&mut self) -> io::Result<()> {
        let Ok(length) = i64::try_from(self.bytes) else { return Ok(()) };
        if self.held || length == 0 {
            return Ok(());
        }
        let result = File::create(&self.file).and_then(|file| {
            nix::fcntl::posix_fallocate(&file, 0, length)?;
            Ok(())
        });
        if result.is_err() {
            // Free any partial allocation. A cleanup failure matters less than the original error.
            drop(fs::remove_file(&self.file));
        }
        self.held = result.is_ok();
        self.lent &= !self.held;
        result
    }

    /// Deletes the file, but keeps its blocks reserved until the next allocation or release.
    pub(super) fn lend(&mut self) -> io::Result<()> {
        self.release()?;
        self.lent = true;
        Ok(())
    }

    /// Deletes the file to free its blocks.
    pub(super) fn release(&mut self) -> io::Result<()> {
        self.lent = false;
        if !self.held {
            return Ok(());
        }
        fs::remove_file(&self.file)?;
        self.held = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn ballast_allocates_blocks_and_is_adopted_on_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let mut ballast = Ballast::new(dir.path(), 1 << 20);
        assert!(!ballast.is_held());
        ballast.allocate().unwrap();
        assert!(fs::metadata(dir.path().join("ballast")).unwrap().blocks() * 512 >= 1 << 20);
        let mut reopened = Ballast::new(dir.path(), 1 << 20);
        assert!(reopened.is_held());
        reopened.release().unwrap();
        ballast.held = false;
        ballast.allocate().unwrap();
        assert!(!Ballast::new(dir.path(), 2 << 20).is_held());
        assert!(!dir.path().join("ballast").exists());
    }

    #[test]
    fn zero_size_ballast_creates_no_file() {
        let dir = tempfile::tempdir().unwrap();
        Ballast::new(dir.path(), 0).allocate().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
