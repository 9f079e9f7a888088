//! The trash: files of deleted or replaced volumes that a backup may still refer to, stored as
//! `trash/<id>.<revision>.<reason>`.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use metadata_store::Version;
use uuid::Uuid;

use super::{
    PoolFile, Volumes, create_private_dir,
    files::{has_entry, remove_if_exists},
};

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

    /// Gives a volume's file another ID, unless that one has a file.
    pub(crate) fn rename(&self, id: Uuid, new_id: Uuid) -> io::Result<()> {
        create_private_dir(&self.trash_dir())?;
        self.move_with_link(
            (&self.path(id), &self.link_path(id)),
            (&self.path(new_id), &self.link_path(new_id)),
        )
    }

    /// Restores a deleted volume from the trash, unless it already has a file.
    pub(crate) fn undelete(&self, id: Uuid) -> io::Result<()> {
        let newest = self.trash_entries()?.into_iter().rev().find(|file| file.id == id && file.is_deleted);
        let Some(from) = newest.map(|file| self.trash_path(file)) else { return Ok(()) };
        self.move_with_link((&from, &from.with_extension("base")), (&self.path(id), &self.link_path(id)))
    }

    /// Returns the volumes that [`Self::undelete`] can restore.
    pub(crate) fn deleted_ids(&self) -> io::Result<BTreeSet<Uuid>> {
        Ok(self.trash_entries()?.into_iter().filter(|file| file.is_deleted).map(|file| file.id).collect())
    }

    /// Permanently deletes a file from the trash.
    pub(crate) fn purge(&self, file: TrashEntry) -> io::Result<()> {
        self.links().remove(&self.trash_path(file))?;
        remove_if_exists(&self.trash_path(file).with_extension("base"))?;
        self.remove_unused_tpm(file.id)
    }

    /// Lists the selected pool's trash with each file's allocated bytes: outdated files first, then oldest first.
    pub(crate) fn trash(&self) -> io::Result<Vec<(TrashEntry, u64)>> {
        let mut files = Vec::new();
        for entry in self.trash_entries()? {
            let path = self.trash_path(entry);
            let allocated_bytes = match PoolFile::linked_at(&path)? {
                Some(file) if file.pool == self.pool => self.pools.allocated_bytes(&file),
                None if self.pool.is_empty() => path.symlink_metadata().ok().map(|file| file.blocks() * 512),
                _ => continue,
            };
            files.push((entry, allocated_bytes.unwrap_or(0)));
        }
        Ok(files)
    }

    /// Lists the trash of all pools, in order.
    pub(super) fn trash_entries(&self) -> io::Result<Vec<TrashEntry>> {
        let entries = match fs::read_dir(self.trash_dir()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let read = |entry: fs::DirEntry| TrashEntry::parse(entry.file_name().to_str()?);
        let mut files: Vec<_> = entries.flatten().filter_map(read).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Returns the free and total bytes of the selected pool's file system.
    pub(crate) fn space(&self) -> io::Result<(u64, u64)> {
        if !self.pool.is_empty() {
            let (free_bytes, size_bytes) = self.pools.space(&self.pool)?;
            // Garbage counts as free, or its slow deletion would cause more of the trash to be purged.
            let garbage = self.links().garbage(&self.pool)?;
            let garbage_bytes = garbage.iter().filter_map(|(_, file)| self.pools.allocated_bytes(file)).sum();
            return Ok((free_bytes.saturating_add(garbage_bytes), size_bytes));
        }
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
        if !has_entry(from)? || has_entry(to)? {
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
