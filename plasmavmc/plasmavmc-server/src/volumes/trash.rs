//! The trash: files of volumes that were deleted or replaced while a backup may refer to them, as `trash/<id>.<revision>.<why>`.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::PoisonError,
};

use metadata_store::Version;
use uuid::Uuid;

use super::{Volumes, files::remove, private_folder};

/// A file in the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trashed {
    /// The volume itself was deleted. Otherwise it lives on elsewhere, and this file is outdated.
    pub(crate) is_deleted: bool,
    /// The revision of the records when it was put there.
    pub(crate) revision: Version,
    pub(crate) id: Uuid,
}

impl Trashed {
    fn parse(name: &str) -> Option<Self> {
        let [id, revision, why @ ("deleted" | "replaced")] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            id: id.parse().ok()?,
            revision: Version(revision.parse().ok()?),
            is_deleted: why == "deleted",
        })
    }
}

impl Volumes {
    /// Moves a volume's file into the trash.
    pub(crate) fn put_in_trash(&self, file: Trashed) -> io::Result<()> {
        private_folder(&self.trash_folder())?;
        let to = self.in_trash(file);
        self.relink((&self.path(file.id), &self.link(file.id)), (&to, &to.with_extension("base")))
    }

    /// Brings a deleted volume back, if it is in the trash and has no file.
    pub(crate) fn undelete(&self, id: Uuid) -> io::Result<()> {
        let newest = self.trash()?.into_iter().rev().find(|(file, _)| file.id == id && file.is_deleted);
        let Some(from) = newest.map(|(file, _)| self.in_trash(file)) else { return Ok(()) };
        self.relink((&from, &from.with_extension("base")), (&self.path(id), &self.link(id)))
    }

    /// Deletes a file of the trash for good.
    pub(crate) fn purge(&self, file: Trashed) -> io::Result<()> {
        remove(&self.in_trash(file))?;
        remove(&self.in_trash(file).with_extension("base"))?;
        self.remove_unused_tpm(file.id)
    }

    /// The files with the space that they take: first the outdated ones, then by age.
    pub(crate) fn trash(&self) -> io::Result<Vec<(Trashed, u64)>> {
        let entries = match fs::read_dir(self.trash_folder()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let read = |entry: fs::DirEntry| {
            Some((Trashed::parse(entry.file_name().to_str()?)?, entry.metadata().ok()?.blocks() * 512))
        };
        let mut files: Vec<_> = entries.flatten().filter_map(read).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Free bytes of the file system, and its size.
    pub(crate) fn space(&self) -> io::Result<(u64, u64)> {
        let found = rustix::fs::statvfs(self.folder())?;
        Ok((found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize))
    }

    /// Renames a file, unless that would replace one. After a crash, the link to its image is wherever the file is.
    fn relink(&self, (from, from_link): (&Path, &Path), (to, to_link): (&Path, &Path)) -> io::Result<()> {
        let _alone = self.naming.lock().unwrap_or_else(PoisonError::into_inner);
        if !from.try_exists()? || to.try_exists()? {
            return Ok(());
        }
        remove(to_link)?;
        if from_link.is_symlink() {
            fs::hard_link(from_link, to_link)?;
        }
        fs::rename(from, to)?;
        [self.trash_folder(), self.folder()].iter().try_for_each(|folder| File::open(folder)?.sync_all())?;
        remove(from_link)
    }

    fn in_trash(&self, Trashed { id, revision, is_deleted }: Trashed) -> PathBuf {
        self.trash_folder().join(format!(
            "{id}.{}.{}",
            revision.0,
            if is_deleted { "deleted" } else { "replaced" }
        ))
    }

    /// Inside the volumes' folder, which may be a file system of its own.
    fn trash_folder(&self) -> PathBuf {
        self.folder().join("trash")
    }
}
