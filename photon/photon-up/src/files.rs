//! Writes generated configuration files while preserving the operator's edits.
//!
//! The last generated version of each file is stored in the data directory as a merge base. A file that
//! differs from it has been edited. Its edits and comments are kept, and its other settings are updated.

mod merge;

use std::{
    fs::{self, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::WholeFile;

use self::merge::merge;

/// File mode: readable only by the owner.
pub(crate) const SECRET_MODE: u32 = 0o600;
/// File mode: world-readable.
pub(crate) const PUBLIC_MODE: u32 = 0o644;

/// The state of a configuration file on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    /// Missing or unedited, so it can be overwritten.
    Unedited,
    /// Edited since `photon up` wrote it.
    Edited,
    /// Not created by `photon up`.
    Foreign,
}

/// Writes configuration files and tracks their merge bases.
#[derive(Debug)]
pub(crate) struct ConfigWriter {
    /// Directory with the last generated version of each file.
    base_dir: PathBuf,
    /// True if the configuration is inside the data directory, where only `photon up` creates files.
    owns_config_dir: bool,
}

impl ConfigWriter {
    pub(crate) fn new(data_dir: &Path, config_dir: &Path) -> Self {
        Self { base_dir: data_dir.join("written"), owns_config_dir: config_dir.starts_with(data_dir) }
    }

    pub(crate) fn base_dir(&self) -> &Path {
        &self.base_dir
    }

    /// Writes a generated file, preserving edited settings. Returns false if the file has edits. Fails if
    /// `photon up` did not create the existing file.
    pub(crate) fn put(&self, file: &Path, text: &str, mode: u32) -> Result<bool> {
        let name = file.file_name().context("a configuration file has no name")?;
        let base_file = self.base_dir.join(name);
        let current = read(file)?;
        let base = read(&base_file)?;
        let state = classify(current.as_deref(), base.as_deref(), text, self.owns_config_dir);
        ensure!(
            state != FileState::Foreign,
            "{} exists, and `photon up` has not written it; choose another directory with --data, or move the file away",
            file.display()
        );
        if state == FileState::Unedited {
            fs::create_dir_all(&self.base_dir).with_context(|| cannot_write(&self.base_dir))?;
            // In this order, an interruption does not look like an edit.
            write(file, text, mode)?;
            write(&base_file, text, SECRET_MODE)?;
        } else if let Some(edited) = current
            && let Some(base) = base.filter(|base| base != text)
            && let Some(merged) = merge(&edited, &base, text)
        {
            let old_metadata = fs::metadata(file)?;
            write(file, &merged, old_metadata.mode())?;
            chown(file, Some(old_metadata.uid()), Some(old_metadata.gid()))?;
            write(&base_file, text, SECRET_MODE)?;
        }
        Ok(state == FileState::Unedited)
    }
}

/// Classifies a file from its current, last generated and desired contents.
fn classify(current: Option<&str>, base: Option<&str>, desired: &str, owns_config_dir: bool) -> FileState {
    match (current, base) {
        (None, _) => FileState::Unedited,
        (Some(current), _) if current == desired => FileState::Unedited,
        (Some(current), Some(base)) if current == base => FileState::Unedited,
        (Some(_), Some(_)) => FileState::Edited,
        // Earlier versions did not store merge bases.
        (Some(_), None) if owns_config_dir => FileState::Unedited,
        (Some(_), None) => FileState::Foreign,
    }
}

pub(crate) fn read(file: &Path) -> Result<Option<String>> {
    match fs::read_to_string(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
    }
}

/// Replaces a file atomically and durably. Skips the write if the contents are unchanged, so that this case
/// works on a full disk.
pub(crate) fn write(file: &Path, text: &str, mode: u32) -> Result<()> {
    let permissions = Permissions::from_mode(mode);
    if fs::read(file).is_ok_and(|current| current == text.as_bytes()) {
        return fs::set_permissions(file, permissions).with_context(|| cannot_write(file));
    }
    let target = fs::canonicalize(file).unwrap_or_else(|_missing| file.to_owned());
    let result = WholeFile::create(&target).and_then(|atomic_file| {
        atomic_file.file()?.write_all(text.as_bytes())?;
        atomic_file.file()?.set_permissions(permissions)?;
        atomic_file.finish()
    });
    result.with_context(|| cannot_write(file))
}

/// Creates a directory if needed and restricts it to its owner.
pub(crate) fn create_private_dir(dir: &Path) -> Result<()> {
    let result =
        fs::create_dir_all(dir).and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o700)));
    result.with_context(|| cannot_write(dir))
}

fn cannot_write(file: &Path) -> String {
    format!("{} cannot be written", file.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classify_detects_edited_and_foreign_files() {
        for (current, base, owns_config_dir, state) in [
            (None, None, false, FileState::Unedited),
            (None, Some("old"), false, FileState::Unedited),
            (Some("old"), Some("old"), false, FileState::Unedited),
            (Some("new"), Some("old"), false, FileState::Unedited),
            (Some("mine"), Some("old"), false, FileState::Edited),
            (Some("mine"), Some("old"), true, FileState::Edited),
            (Some("mine"), None, false, FileState::Foreign),
            (Some("old"), None, true, FileState::Unedited),
        ] {
            assert_eq!(
                classify(current, base, "new", owns_config_dir),
                state,
                "{current:?} {base:?} {owns_config_dir}"
            );
        }
    }

    #[test]
    fn put_preserves_edits_and_rejects_foreign_files() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        let file = dir.path().join("flaredb-1.toml");
        let configs = ConfigWriter::new(&data_dir, dir.path());
        assert!(configs.put(&file, "a = 1\n", SECRET_MODE).unwrap());
        assert!(configs.put(&file, "a = 2\n", SECRET_MODE).unwrap());
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&file, "a = 3\n").unwrap();
        assert!(!configs.put(&file, "a = 4\n", SECRET_MODE).unwrap());
        assert_eq!(fs::read_to_string(&file).unwrap(), "a = 3\n");
        let other = dir.path().join("flashdns.toml");
        fs::write(&other, "b = 1\n").unwrap();
        assert!(configs.put(&other, "b = 2\n", PUBLIC_MODE).unwrap_err().to_string().contains("exists"));
    }
}
