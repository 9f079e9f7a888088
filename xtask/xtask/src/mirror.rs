//! The build mirror: one copy of the sources in the cache, which every clone updates and builds in, under a lock.
//!
//! Cargo decides what to compile by modification times. In a fresh clone all of them are new, and a clone that is older than another
//! one's build would be handed that one's binaries. Here a file is rewritten exactly when its content differs, so neither happens.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context as _, Result};

use crate::progress;

/// No source file is larger; a disk image that lies in the checkout is.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Top-level folders with sources but without a crate.
const SOURCE_FOLDERS: [&str; 6] = [".cargo", ".ci", ".config", "docs", "examples", "nix"];
/// Above this, rustc's incremental caches are deleted. One build of everything leaves less than half of it.
const INCREMENTAL_BYTES_MAX: u64 = 30 << 30;

/// The mirror, equal to a checkout and locked while this value lives.
#[derive(Debug)]
pub(crate) struct Mirror {
    pub(crate) source: PathBuf,
    pub(crate) target: PathBuf,
    synced: SystemTime,
    _lock: File,
}

impl Mirror {
    /// Waits for the lock of the mirror in `folder`, and makes its sources equal to the checkout's.
    pub(crate) fn open(folder: &Path, checkout: &Path) -> Result<Self> {
        let (source, target) = (folder.join("source"), folder.join("target"));
        fs::create_dir_all(&source).with_context(|| format!("cannot create {}", source.display()))?;
        let lock = File::create(folder.join("lock"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                progress::say(&format!("waiting for another `cargo xtask` that uses {}", folder.display()));
                lock.lock()?;
            }
            locked => locked?,
        }
        let mut names = entries(checkout)?;
        names.retain(|name| is_source(&checkout.join(name)));
        sync_folder(checkout, &source, &names)?;
        let incremental = target.join("debug/incremental");
        if incremental.exists() && size_bytes(&incremental)? > INCREMENTAL_BYTES_MAX {
            fs::remove_dir_all(&incremental)?;
        }
        Ok(Self { source, target, synced: SystemTime::now(), _lock: lock })
    }

    /// Copies the files that tests have rewritten in the mirror to the checkout.
    pub(crate) fn copy_back(&self, checkout: &Path) -> Result<()> {
        copy_newer(&self.source, checkout, self.synced)
    }
}

/// Whether a top-level entry is mirrored. A cloud's data folder, which may have any name, is not.
fn is_source(path: &Path) -> bool {
    let is_crate = |folder: &Path| folder.join("Cargo.toml").exists();
    !path.is_dir()
        || SOURCE_FOLDERS.iter().any(|name| path.ends_with(name))
        || is_crate(path)
        || fs::read_dir(path).into_iter().flatten().flatten().any(|entry| is_crate(&entry.path()))
}

/// The names in a folder that may be sources.
fn entries(folder: &Path) -> Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let is_wanted = if metadata.is_dir() {
            // Cargo marks its target folders.
            !entry.path().join("CACHEDIR.TAG").exists()
        } else {
            metadata.is_symlink() || (metadata.is_file() && metadata.len() <= FILE_BYTES_MAX)
        };
        if is_wanted && entry.file_name() != ".git" {
            names.insert(entry.file_name());
        }
    }
    Ok(names)
}

fn sync_folder(from: &Path, to: &Path, names: &BTreeSet<OsString>) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if !names.contains(&name) || !is_current(&from.join(&name), &entry.path())? {
            if kind.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }?;
        }
    }
    for name in names {
        let (from, to) = (from.join(name), to.join(name));
        let kind = from.symlink_metadata()?.file_type();
        if kind.is_dir() {
            sync_folder(&from, &to, &entries(&from)?)?;
        } else if to.symlink_metadata().is_err() {
            // On Linux, a copy gets the current time as its modification time.
            if kind.is_symlink() { symlink(from.read_link()?, &to) } else { fs::copy(&from, &to).map(drop) }
                .with_context(|| format!("cannot copy {}", from.display()))?;
        }
    }
    Ok(())
}

fn is_current(original: &Path, copy: &Path) -> io::Result<bool> {
    let (left, right) = (original.symlink_metadata()?, copy.symlink_metadata()?);
    let is_executable = |metadata: &fs::Metadata| metadata.permissions().mode() & 0o100 != 0;
    Ok(match left.file_type() {
        kind if kind != right.file_type() => false,
        kind if kind.is_dir() => true,
        kind if kind.is_symlink() => original.read_link()? == copy.read_link()?,
        _ => is_executable(&left) == is_executable(&right) && fs::read(original)? == fs::read(copy)?,
    })
}

fn copy_newer(from: &Path, to: &Path, since: SystemTime) -> Result<()> {
    for name in entries(from)? {
        let (file, copy) = (from.join(&name), to.join(&name));
        let metadata = file.symlink_metadata()?;
        if metadata.is_dir() {
            copy_newer(&file, &copy, since)?;
        } else if metadata.modified()? > since {
            fs::create_dir_all(to)?;
            fs::copy(&file, &copy).with_context(|| format!("cannot write {}", copy.display()))?;
            progress::say(&format!("updated {}", copy.display()));
        }
    }
    Ok(())
}

fn size_bytes(folder: &Path) -> io::Result<u64> {
    let size = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        if entry.file_type()?.is_dir() { size_bytes(&entry.path()) } else { Ok(entry.metadata()?.len()) }
    };
    fs::read_dir(folder)?.map(size).sum()
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Duration};

    use tempfile::TempDir;

    use super::*;

    fn checkout(files: &[(&str, &str)]) -> TempDir {
        let folder = TempDir::new().unwrap();
        for (name, text) in files {
            let file = folder.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        folder
    }

    fn program(word: &str) -> TempDir {
        checkout(&[
            ("Cargo.toml", "[workspace]\nmembers = ['app']\nresolver = '3'"),
            ("app/Cargo.toml", "[package]\nname = 'app'\nedition = '2024'"),
            ("app/src/main.rs", &format!("fn main() {{ print!(\"{word}\") }}")),
        ])
    }

    #[test]
    fn fresh_clone_compiles_nothing_and_an_older_clone_gets_its_own_binary() {
        let cache = TempDir::new().unwrap();
        let run = |clone: &TempDir| {
            let mirror = Mirror::open(cache.path(), clone.path()).unwrap();
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args(["run", "--offline"]).env("CARGO_TARGET_DIR", &mirror.target);
            let output = cargo.current_dir(&mirror.source).output().unwrap();
            let compiled = String::from_utf8_lossy(&output.stderr).contains("Compiling");
            (String::from_utf8(output.stdout).unwrap(), compiled)
        };
        let older = program("old");
        assert_eq!(run(&program("new")), ("new".to_owned(), true));
        assert_eq!(run(&program("new")), ("new".to_owned(), false));
        assert_eq!(run(&older), ("old".to_owned(), true));
    }

    #[test]
    fn mirror_follows_deletions_leaves_data_out_and_is_locked() {
        let cache = TempDir::new().unwrap();
        drop(Mirror::open(cache.path(), checkout(&[("docs/gone", ""), ("docs/page", "")]).path()).unwrap());
        let clone = checkout(&[("docs/page/now-a-folder", ""), ("cloud/pki/ca.key", "")]);
        let mirror = Mirror::open(cache.path(), clone.path()).unwrap();
        let found =
            ["docs/gone", "docs/page/now-a-folder", "cloud"].map(|name| mirror.source.join(name).exists());
        assert_eq!(found, [false, true, false]);
        assert!(File::open(cache.path().join("lock")).unwrap().try_lock().is_err());
    }

    #[test]
    fn only_rewritten_files_are_copied_back() {
        let (cache, clone) = (TempDir::new().unwrap(), checkout(&[("golden", "old"), ("edited", "old")]));
        let mirror = Mirror::open(cache.path(), clone.path()).unwrap();
        fs::write(clone.path().join("edited"), "new").unwrap();
        let golden = mirror.source.join("golden");
        fs::write(&golden, "new").unwrap();
        File::open(golden).unwrap().set_modified(mirror.synced + Duration::from_secs(1)).unwrap();
        mirror.copy_back(clone.path()).unwrap();
        for name in ["golden", "edited"] {
            assert_eq!(fs::read_to_string(clone.path().join(name)).unwrap(), "new");
        }
    }
}
