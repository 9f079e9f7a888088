//! Copies and empties directories where a mount point prevents a rename. All functions block.
//!
//! The directories are those of a database or a log, which hold only files. A subdirectory, such as
//! `lost+found`, belongs to the file system and stays.

use std::{
    fs::{self, DirEntry, File},
    io,
    path::Path,
};

use super::files::{remove_if_present, remove_tree, sync_dir};

/// Renames a directory. Returns false, without a change, if it is a mount point or would leave its mount.
pub(super) fn try_rename(from: &Path, to: &Path) -> io::Result<bool> {
    match fs::rename(from, to) {
        Err(error) if matches!(error.kind(), io::ErrorKind::ResourceBusy | io::ErrorKind::CrossesDevices) => {
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

fn files(dir: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| !entry.path().is_dir());
    Ok(entries)
}

fn copy_file(file: &DirEntry, dir: &Path) -> io::Result<()> {
    let copy = dir.join(file.file_name());
    fs::copy(file.path(), &copy)?;
    File::open(copy)?.sync_all()
}

/// Copies damaged files that have a complete replacement into the new directory `to`, unless that exists. Files
/// that are unreadable or do not fit are left out.
pub(super) fn archive_files(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        return Ok(());
    }
    let partial = to.with_extension("partial");
    remove_tree(&partial)?;
    fs::create_dir(&partial)?;
    for file in files(from)? {
        if let Err(error) = copy_file(&file, &partial) {
            tracing::warn!(file = %file.path().display(), %error, "cannot archive a file that was replaced");
            remove_if_present(&partial.join(file.file_name()))?;
        }
    }
    sync_dir(&partial)?;
    fs::rename(partial, to)?;
    to.parent().map_or(Ok(()), sync_dir)
}

/// Deletes a database's files. `CURRENT` goes first, so that the remainder cannot pass for a database.
pub(super) fn remove_database(dir: &Path) -> io::Result<()> {
    remove_if_present(&dir.join("CURRENT"))?;
    sync_dir(dir)?;
    files(dir)?.iter().try_for_each(|file| fs::remove_file(file.path()))?;
    sync_dir(dir)
}

/// Replaces the database in `to` with a copy of that in `from`. `CURRENT` comes last.
pub(super) fn replace_database(from: &Path, to: &Path) -> io::Result<()> {
    remove_database(to)?;
    let mut files = files(from)?;
    files.sort_by_key(|file| file.file_name() == "CURRENT");
    files.iter().try_for_each(|file| copy_file(file, to))?;
    sync_dir(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_exchange_keeps_the_first_archive() {
        let dir = tempfile::tempdir().unwrap();
        let [state, new, archive] = ["state", "new", "archive"].map(|name| dir.path().join(name));
        for (dir, table) in [(&state, "1.sst"), (&new, "2.sst")] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("CURRENT"), table).unwrap();
            fs::write(dir.join(table), "").unwrap();
        }
        std::os::unix::fs::symlink("unreadable", state.join("0.sst")).unwrap();

        for _start in 0..2 {
            archive_files(&state, &archive).unwrap();
            replace_database(&new, &state).unwrap();
        }

        for (dir, table) in [(&archive, "1.sst"), (&state, "2.sst")] {
            assert_eq!(fs::read_to_string(dir.join("CURRENT")).unwrap(), table);
            assert!(dir.join(table).exists());
            assert_eq!(files(dir).unwrap().len(), 2);
        }
    }
}
