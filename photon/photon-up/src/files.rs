//! Configuration files that `photon up` writes and people change.
//!
//! What was written last is kept beside the data. A file that differs from it has been changed by somebody. It keeps these changes and its comments, while
//! the other settings follow what `photon up` wants.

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

/// Only the owner reads the file.
pub(crate) const SECRET: u32 = 0o600;
/// Everybody reads it.
pub(crate) const PLAIN: u32 = 0o644;

/// What becomes of a file that is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It is written anew.
    Written,
    /// Somebody has changed it.
    Changed,
    /// Somebody else has made it.
    Foreign,
}

/// Where configuration files are, and what was written there last.
#[derive(Debug)]
pub(crate) struct Configs {
    /// Copies of what was written.
    kept: PathBuf,
    /// The folder is the cloud's own, where nobody else writes files.
    is_own: bool,
}

impl Configs {
    /// Those of a cloud with this folder, below which its configuration is or is not.
    pub(crate) fn of(cloud: &Path, configs: &Path) -> Self {
        Self { kept: cloud.join("written"), is_own: configs.starts_with(cloud) }
    }

    /// Writes a file, but for the settings that somebody has changed; false: there are such.
    ///
    /// # Errors
    /// When it is somebody else's, or cannot be written.
    pub(crate) fn put(&self, file: &Path, text: &str, mode: u32) -> Result<bool> {
        let name = file.file_name().context("a configuration file has no name")?;
        let kept = self.kept.join(name);
        let (found, base) = (read(file)?, read(&kept)?);
        let verdict = judge(found.as_deref(), base.as_deref(), text, self.is_own);
        ensure!(
            verdict != Verdict::Foreign,
            "{} exists, and `photon up` has not written it; choose another folder with --data, or move the file away",
            file.display()
        );
        if verdict == Verdict::Written {
            fs::create_dir_all(&self.kept).with_context(|| cannot_write(&self.kept))?;
            // In this order, an interruption does not look like an edit.
            write(file, text, mode)?;
            write(&kept, text, SECRET)?;
        } else if let Some(merged) =
            found.zip(base.filter(|base| base != text)).and_then(|(edited, base)| merge(&edited, &base, text))
        {
            let before = fs::metadata(file)?;
            write(file, &merged, before.mode())?;
            chown(file, Some(before.uid()), Some(before.gid()))?;
            write(&kept, text, SECRET)?;
        }
        Ok(verdict == Verdict::Written)
    }
}

/// Pure: by what is there, what was written last, and what is to be there.
fn judge(found: Option<&str>, kept: Option<&str>, wanted: &str, is_own: bool) -> Verdict {
    match (found, kept) {
        (None, _) => Verdict::Written,
        (Some(found), _) if found == wanted => Verdict::Written,
        (Some(found), Some(kept)) if found == kept => Verdict::Written,
        (Some(_), Some(_)) => Verdict::Changed,
        // Earlier versions have kept no copies.
        (Some(_), None) if is_own => Verdict::Written,
        (Some(_), None) => Verdict::Foreign,
    }
}

pub(crate) fn read(file: &Path) -> Result<Option<String>> {
    match fs::read_to_string(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
    }
}

/// Replaces a file whole and durably, or not at all. One that is right already is left alone, so a full disk does not matter.
pub(crate) fn write(file: &Path, text: &str, mode: u32) -> Result<()> {
    let permissions = Permissions::from_mode(mode);
    if fs::read(file).is_ok_and(|found| found == text.as_bytes()) {
        return fs::set_permissions(file, permissions).with_context(|| cannot_write(file));
    }
    let target = fs::canonicalize(file).unwrap_or_else(|_missing| file.to_owned());
    let written = WholeFile::create(&target).and_then(|whole| {
        whole.file()?.write_all(text.as_bytes())?;
        whole.file()?.set_permissions(permissions)?;
        whole.finish()
    });
    written.with_context(|| cannot_write(file))
}

/// Makes a folder, or one that is there, its owner's alone.
pub(crate) fn private_folder(folder: &Path) -> Result<()> {
    let made =
        fs::create_dir_all(folder).and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o700)));
    made.with_context(|| cannot_write(folder))
}

fn cannot_write(file: &Path) -> String {
    format!("{} cannot be written", file.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_stays_only_if_somebody_has_changed_it() {
        for (found, kept, is_own, verdict) in [
            (None, None, false, Verdict::Written),
            (None, Some("old"), false, Verdict::Written),
            (Some("old"), Some("old"), false, Verdict::Written),
            (Some("new"), Some("old"), false, Verdict::Written),
            (Some("mine"), Some("old"), false, Verdict::Changed),
            (Some("mine"), Some("old"), true, Verdict::Changed),
            (Some("mine"), None, false, Verdict::Foreign),
            (Some("old"), None, true, Verdict::Written),
        ] {
            assert_eq!(judge(found, kept, "new", is_own), verdict, "{found:?} {kept:?} {is_own}");
        }
    }

    #[test]
    fn change_of_a_person_outlives_the_next_start_and_its_secret_is_nobody_elses() {
        let folder = tempfile::tempdir().unwrap();
        let (cloud, file) = (folder.path().join("data"), folder.path().join("flaredb-1.toml"));
        let configs = Configs::of(&cloud, folder.path());
        assert!(configs.put(&file, "a = 1\n", SECRET).unwrap());
        assert!(configs.put(&file, "a = 2\n", SECRET).unwrap());
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&file, "a = 3\n").unwrap();
        assert!(!configs.put(&file, "a = 4\n", SECRET).unwrap());
        assert_eq!(fs::read_to_string(&file).unwrap(), "a = 3\n");
        let other = folder.path().join("flashdns.toml");
        fs::write(&other, "b = 1\n").unwrap();
        assert!(configs.put(&other, "b = 2\n", PLAIN).unwrap_err().to_string().contains("exists"));
    }
}
