//! A file that appears whole, on disk and under its name, or not at all.
//!
//! Until then it has no name, so whatever ends the process leaves nothing behind. Some file systems know no files without a
//! name; there it has one of its own, and is removed when the value goes away.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};

/// Only its owner reads it: a backup holds all there is.
const MODE: u32 = 0o600;

/// A file that is being written.
#[derive(Debug)]
pub struct WholeFile {
    file: File,
    target: PathBuf,
    /// The name that it has meanwhile, if it needs one.
    unfinished: Option<PathBuf>,
}

impl WholeFile {
    /// Begins a file that will be `target`.
    ///
    /// # Errors
    /// When its folder takes no file.
    pub fn create(target: &Path) -> io::Result<Self> {
        let nameless = OpenOptions::new()
            .read(true)
            .write(true)
            .mode(MODE)
            .custom_flags(OFlag::O_TMPFILE.bits())
            .open(folder(target));
        if let Ok(file) = nameless {
            return Ok(Self { file, target: target.to_owned(), unfinished: None });
        }
        Self::create_named(target)
    }

    fn create_named(target: &Path) -> io::Result<Self> {
        let name = unfinished(target);
        remove(&name)?;
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(MODE).open(&name)?;
        Ok(Self { file, target: target.to_owned(), unfinished: Some(name) })
    }

    /// Where to write, and to read what was written.
    ///
    /// # Errors
    /// When the process has too many files open.
    pub fn file(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Gives it its name, in place of what has had that. When this returns, both outlive a power cut.
    ///
    /// # Errors
    /// What the system says; then the old file is still there.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        let name = match self.unfinished.take() {
            Some(name) => name,
            None => self.link()?,
        };
        let renamed = fs::rename(&name, &self.target);
        if renamed.is_err() {
            self.unfinished = Some(name);
        }
        renamed?;
        File::open(folder(&self.target))?.sync_all()
    }

    /// A name can only be given where there is none yet, and taken over in one step afterwards.
    fn link(&self) -> io::Result<PathBuf> {
        let name = unfinished(&self.target);
        remove(&name)?;
        let nameless = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let flags = AtFlags::AT_SYMLINK_FOLLOW;
        nix::unistd::linkat(AT_FDCWD, nameless.as_str(), AT_FDCWD, &name, flags)?;
        Ok(name)
    }
}

impl Drop for WholeFile {
    fn drop(&mut self) {
        if let Some(name) = &self.unfinished {
            // That it could not be removed as well is the smaller news.
            let _left = fs::remove_file(name);
        }
    }
}

fn folder(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn unfinished(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(".unfinished");
    target.with_file_name(name)
}

/// Removes what an earlier attempt has left, if it has.
fn remove(name: &Path) -> io::Result<()> {
    match fs::remove_file(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::unix::fs::PermissionsExt as _};

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn file_appears_whole_for_its_owner_alone_or_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("all.snapshot");
        fs::write(&target, "the last one").unwrap();
        for create in [WholeFile::create, WholeFile::create_named] {
            let given_up = create(&target).unwrap();
            given_up.file().unwrap().write_all(b"half").unwrap();
            drop(given_up);
            assert_eq!(names(folder.path()), ["all.snapshot"]);
            let file = create(&target).unwrap();
            file.file().unwrap().write_all(b"whole").unwrap();
            file.finish().unwrap();
            assert_eq!(names(folder.path()), ["all.snapshot"]);
            assert_eq!(fs::read(&target).unwrap(), b"whole");
            assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }
}
