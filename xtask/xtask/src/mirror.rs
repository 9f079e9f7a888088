//! The build mirror: one copy of the sources in the cache, which every clone updates and builds in, under a
//! lock.
//!
//! Cargo decides what to compile from modification times. A fresh clone would rebuild everything, and a clone
//! older than another clone's build would get that clone's binaries. The mirror rewrites a file only when its
//! content differs, which avoids both.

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

/// Excludes files that are too large to be sources, such as disk images in the checkout.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Top-level directories that have sources but no crate.
const SOURCE_DIRS: [&str; 5] = [".cargo", ".ci", "docs", "examples", "nix"];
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
    /// Locks the mirror in `dir`, waiting if necessary, and synchronizes it with the checkout.
    pub(crate) fn open(dir: &Path, checkout: &Path) -> Result<Self> {
        let source = dir.join("source");
        let target = dir.join("target");
        fs::create_dir_all(&source).with_context(|| format!("cannot create {}", source.display()))?;
        let lock = File::create(dir.join("lock"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                progress::print_line(&format!(
                    "waiting for another `cargo xtask` that uses {}",
                    dir.display()
                ));
                lock.lock()?;
            }
            result => result?,
        }
        let mut names = entries(checkout)?;
        names.retain(|name| is_source(&checkout.join(name)));
        sync_dir(checkout, &source, &names)?;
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

/// Whether a top-level entry is mirrored. This excludes a cloud's data directory, which may have any name.
fn is_source(path: &Path) -> bool {
    let is_crate = |dir: &Path| dir.join("Cargo.toml").exists();
    !path.is_dir()
        || SOURCE_DIRS.iter().any(|name| path.ends_with(name))
        || is_crate(path)
        || fs::read_dir(path).into_iter().flatten().flatten().any(|entry| is_crate(&entry.path()))
}

/// Lists the entries of `dir` that may be sources.
fn entries(dir: &Path) -> Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let is_included = if metadata.is_dir() {
            // Cargo marks its target directories with this file.
            !entry.path().join("CACHEDIR.TAG").exists()
        } else {
            metadata.is_symlink() || (metadata.is_file() && metadata.len() <= FILE_BYTES_MAX)
        };
        if is_included && entry.file_name() != ".git" {
            names.insert(entry.file_name());
        }
    }
    Ok(names)
}

fn sync_dir(from: &Path, to: &Path, names: &BTreeSet<OsString>) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        let name = entry.file_name();
        let kind = entry.file_type()?;
        if !names.contains(&name) || !is_current(&from.join(&name), &entry.path())? {
            if kind.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }?;
        }
    }
    for name in names {
        let from = from.join(name);
        let to = to.join(name);
        let kind = from.symlink_metadata()?.file_type();
        if kind.is_dir() {
            sync_dir(&from, &to, &entries(&from)?)?;
        } else if to.symlink_metadata().is_err() {
            // On Linux, a copy gets the current time as its modification time.
            if kind.is_symlink() { symlink(from.read_link()?, &to) } else { fs::copy(&from, &to).map(drop) }
                .with_context(|| format!("cannot copy {}", from.display()))?;
        }
    }
    Ok(())
}

fn is_current(original: &Path, copy: &Path) -> io::Result<bool> {
    let left = original.symlink_metadata()?;
    let right = copy.symlink_metadata()?;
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
        let file = from.join(&name);
        let copy = to.join(&name);
        let metadata = file.symlink_metadata()?;
        if metadata.is_dir() {
            copy_newer(&file, &copy, since)?;
        } else if metadata.modified()? > since {
            fs::create_dir_all(to)?;
            fs::copy(&file, &copy).with_context(|| format!("cannot write {}", copy.display()))?;
            progress::print_line(&format!("updated {}", copy.display()));
        }
    }
    Ok(())
}

fn size_bytes(dir: &Path) -> io::Result<u64> {
    let size = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        if entry.file_type()?.is_dir() { size_bytes(&entry.path()) } else { Ok(entry.metadata()?.len()) }
    };
    fs::read_dir(dir)?.map(size).sum()
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Duration};

    use tempfile::TempDir;

    use super::*;

    fn checkout(files: &[(&str, &str)]) -> TempDir {
        let dir = TempDir::new().unwrap();
        for (name, text) in files {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        dir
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
        let exists =
            ["docs/gone", "docs/page/now-a-folder", "cloud"].map(|name| mirror.source.join(name).exists());
        assert_eq!(exists, [false, true, false]);
        assert!(File::open(cache.path().join("lock")).unwrap().try_lock().is_err());
    }

    #[test]
    fn only_rewritten_files_are_copied_back() {
        let cache = TempDir::new().unwrap();
        let clone = checkout(&[("golden", "old"), ("edited", "old")]);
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
