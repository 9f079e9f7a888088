//! Atomic and durable file creation.
//!
//! The file is anonymous (`O_TMPFILE`) until it is finished, so a crash leaves nothing behind. On file
//! systems without anonymous files, it has a temporary name and is removed on drop.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};

/// Only the owner may read the file, because a backup contains all data.
const MODE: u32 = 0o600;

/// A file that appears at its target path only when [`WholeFile::finish`] is called.
#[derive(Debug)]
pub struct WholeFile {
    file: File,
    target: PathBuf,
    /// The file's temporary path, or `None` if it is anonymous.
    temp_path: Option<PathBuf>,
}

impl WholeFile {
    /// Creates a temporary file that will replace `target`.
    ///
    /// # Errors
    /// If no file can be created in the target's directory.
    pub fn create(target: &Path) -> io::Result<Self> {
        let anonymous = OpenOptions::new()
            .read(true)
            .write(true)
            .mode(MODE)
            .custom_flags(OFlag::O_TMPFILE.bits())
            .open(parent_dir(target));
        if let Ok(file) = anonymous {
            return Ok(Self { file, target: target.to_owned(), temp_path: None });
        }
        Self::create_named(target)
    }

    fn create_named(target: &Path) -> io::Result<Self> {
        let path = temp_path(target);
        remove_if_exists(&path)?;
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(MODE).open(&path)?;
        Ok(Self { file, target: target.to_owned(), temp_path: Some(path) })
    }

    /// Returns a handle for writing and reading the file.
    ///
    /// # Errors
    /// When the process has too many files open.
    pub fn file(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Atomically replaces the target. On success, both the contents and the name are durable.
    ///
    /// # Errors
    /// If syncing, linking or renaming fails. The old file stays in place unless only the final directory
    /// sync failed.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        let path = match self.temp_path.take() {
            Some(path) => path,
            None => self.link()?,
        };
        let result = fs::rename(&path, &self.target);
        if result.is_err() {
            self.temp_path = Some(path);
        }
        result?;
        File::open(parent_dir(&self.target))?.sync_all()
    }

    /// Links the anonymous file under a temporary name for a later rename, because `linkat` cannot replace an
    /// existing file.
    fn link(&self) -> io::Result<PathBuf> {
        let path = temp_path(&self.target);
        remove_if_exists(&path)?;
        let fd_path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let flags = AtFlags::AT_SYMLINK_FOLLOW;
        nix::unistd::linkat(AT_FDCWD, fd_path.as_str(), AT_FDCWD, &path, flags)?;
        Ok(path)
    }
}

impl Drop for WholeFile {
    fn drop(&mut self) {
        if let Some(path) = &self.temp_path {
            // Best effort: the error that abandoned the file matters more than a failed cleanup.
            let _result = fs::remove_file(path);
        }
    }
}

fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn temp_path(target: &Path) -> PathBuf {
    let mut file_name = target.file_name().unwrap_or_default().to_owned();
    file_name.push(".unfinished");
    target.with_file_name(file_name)
}

/// Removes a file left by an earlier attempt, if any.
fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::unix::fs::PermissionsExt as _};

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn finish_replaces_target_and_drop_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("all.snapshot");
        fs::write(&target, "the last one").unwrap();
        for create in [WholeFile::create, WholeFile::create_named] {
            let abandoned = create(&target).unwrap();
            abandoned.file().unwrap().write_all(b"half").unwrap();
            drop(abandoned);
            assert_eq!(names(dir.path()), ["all.snapshot"]);
            let file = create(&target).unwrap();
            file.file().unwrap().write_all(b"whole").unwrap();
            file.finish().unwrap();
            assert_eq!(names(dir.path()), ["all.snapshot"]);
            assert_eq!(fs::read(&target).unwrap(), b"whole");
            assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }
}
