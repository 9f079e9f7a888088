//! Markers that distinguish lost data from data that never existed.
//!
//! Everybody knows that the data of a volume is at a machine before its file is made there. Where there is none later, the file system that has it may not
//! be mounted, and its guest would take a new one for a disk that somebody has erased. So a note lies beside the file's place while it is being made.

use std::{fs::File, io, path::PathBuf};

use uuid::Uuid;

use super::{Volumes, files::remove};

impl Volumes {
    /// Notes that a volume is about to be made here for the first time.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn begin(&self, id: Uuid) -> io::Result<()> {
        File::create(self.note(id)).map(drop)
    }

    /// Takes away what a volume has, which nobody has had yet, so that it is made for the first time once more.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn begin_anew(&self, id: Uuid) -> io::Result<()> {
        self.begin(id)?;
        remove(&self.path(id))
    }

    /// Whether the data of a volume that is at this machine is missing.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn has_lost(&self, id: Uuid) -> io::Result<bool> {
        Ok(!self.has(id)? && !self.note(id).try_exists()?)
    }

    /// Notes that a volume is there.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn end(&self, id: Uuid) -> io::Result<()> {
        remove(&self.copy_note(id))?;
        remove(&self.note(id))
    }

    /// Notes at which version of its record the copy of a volume is begun here.
    pub(crate) fn begin_copy(&self, id: Uuid, version: u64) -> io::Result<()> {
        std::fs::write(self.copy_note(id), version.to_string())
    }

    /// Whether the file is a copy that was begun at this version or later, and that no guest has run on.
    pub(crate) fn is_copied_since(&self, id: Uuid, version: u64) -> bool {
        std::fs::read_to_string(self.copy_note(id))
            .is_ok_and(|noted| noted.parse().is_ok_and(|noted: u64| noted >= version))
    }

    pub(super) fn copy_note(&self, id: Uuid) -> PathBuf {
        self.folder().join(format!("{id}.copied"))
    }

    pub(super) fn note(&self, id: Uuid) -> PathBuf {
        self.folder().join(format!("{id}.begun"))
    }
}
