//! The trash: files of deleted or replaced volumes that a backup may still refer to, stored as
//! `trash/<id>.<revision>.<reason>`.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use metadata_store::Version;
use uuid::Uuid;

use super::{Volumes, create_private_dir, files::remove_if_exists};

/// A file in the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TrashEntry {
    /// True if the volume was deleted. False if it still exists elsewhere and this file is outdated.
    pub(crate) is_deleted: bool,
    /// The store revision at which the file was moved to the trash.
    pub(crate) revision: Version,
    pub(crate) id: Uuid,
}

impl TrashEntry {
    fn parse(name: &str) -> Option<Self> {
        let [id, revision, reason @ ("deleted" | "replaced")] = name.split('.').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        Some(Self {
            id: id.parse().ok()?,
            revision: Version(revision.parse().ok()?),
            is_deleted: reason == "deleted",
        })
    }
}

impl Volumes {
    /// Moves a volume's file into the trash.
    pub(crate) fn put_in_trash(&self, file: TrashEntry) -> io::Result<()> {
        create_private_dir(&self.trash_dir())?;
        let to = self.trash_path(file);
        self.move_with_link(
            (&self.path(file.id), &self.link_path(file.id)),
            (&to, &to.with_extension("base")),
        )
    }

    /// Restores a deleted volume from the trash, unless it already has a file.
    pub(crate) fn undelete(&self, id: Uuid) -> io::Result<()> {
        let newest = self.trash()?.into_iter().rev().find(|(file, _)| file.id == id && file.is_deleted);
        let Some(from) = newest.map(|(file, _)| self.trash_path(file)) else { return Ok(()) };
        self.move_with_link((&from, &from.with_extension("base")), (&self.path(id), &self.link_path(id)))
    }

    /// Permanently deletes a file from the trash.
    pub(crate) fn purge(&self, file: TrashEntry) -> io::Result<()> {
        remove_if_exists(&self.trash_path(file))?;
        remove_if_exists(&self.trash_path(file).with_extension("base"))?;
        self.remove_unused_tpm(file.id)
    }

    /// Lists the trash with each file's allocated bytes: outdated files first, then oldest first.
    pub(crate) fn trash(&self) -> io::Result<Vec<(TrashEntry, u64)>> {
        let entries = match fs::read_dir(self.trash_dir()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let read = |entry: fs::DirEntry| {
            let file = TrashEntry::parse(entry.file_name().to_str()?)?;
            let allocated_bytes = entry.metadata().ok()?.blocks() * 512;
            Some((file, allocated_bytes))
        };
        let mut files: Vec<_> = entries.flatten().filter_map(read).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Returns the free and total bytes of the volumes' file system.
    pub(crate) fn space(&self) -> io::Result<(u64, u64)> {
        let stats = rustix::fs::statvfs(self.dir())?;
        Ok((stats.f_bavail * stats.f_frsize, stats.f_blocks * stats.f_frsize))
    }

    /// Renames a file and its backing link, unless the destination exists. After a crash at any point, the
    /// file still has a link next to it.
    fn move_with_link(
        &self,
        (from, from_link): (&Path, &Path),
        (to, to_link): (&Path, &Path),
    ) -> io::Result<()> {
        let _guard = self.rename_lock.lock();
        if !from.try_exists()? || to.try_exists()? {
            return Ok(());
        }
        remove_if_exists(to_link)?;
        if from_link.is_symlink() {
            fs::hard_link(from_link, to_link)?;
        }
        fs::rename(from, to)?;
        [self.trash_dir(), self.dir()].iter().try_for_each(|dir| File::open(dir)?.sync_all())?;
        remove_if_exists(from_link)
    }

    fn trash_path(&self, TrashEntry { id, revision, is_deleted }: TrashEntry) -> PathBuf {
        let reason = if is_deleted { "deleted" } else { "replaced" };
        self.trash_dir().join(format!("{id}.{}.{reason}", revision.0))
    }

    /// The trash is inside the volume directory, because that may be a separate file system.
    fn trash_dir(&self) -> PathBuf {
        self.dir().join("trash")
    }
}
