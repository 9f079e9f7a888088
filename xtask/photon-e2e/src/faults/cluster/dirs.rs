//! A run's directories: one disk per slot, and files that outlive the disks.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

/// A node's ID and slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::faults) struct Member {
    pub(in crate::faults) id: u64,
    pub(in crate::faults) slot: usize,
}

/// The paths of a run's files.
#[derive(Clone, Debug)]
pub(in crate::faults) struct RunDirs {
    root: PathBuf,
}

impl RunDirs {
    /// Creates the log directory under `root`.
    pub(in crate::faults) fn new(root: &Path) -> Result<Self> {
        let dirs = Self { root: root.to_owned() };
        fs::create_dir_all(dirs.logs())?;
        Ok(dirs)
    }

    /// Where a slot's disk is mounted.
    pub(in crate::faults) fn disk(&self, slot: usize) -> PathBuf {
        self.root.join(format!("disk-{slot}"))
    }

    /// A node's log.
    pub(in crate::faults) fn log(&self, id: u64) -> PathBuf {
        self.logs().join(format!("node-{id}.log"))
    }

    /// The log directory.
    pub(in crate::faults) fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    pub(in crate::faults) fn root(&self) -> &Path {
        &self.root
    }

    /// The path of a file directly under the root.
    pub(in crate::faults) fn file(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }
}
