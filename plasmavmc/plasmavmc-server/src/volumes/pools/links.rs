//! The symlinks that stand for pooled files in the volume directory. This module never accesses a pool.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::{
    images::files::create_private_dir,
    volumes::files::{has_entry, read_link_if_any, remove_if_exists, set_link},
};

/// Holds a symlink to each pool's directory, so that a pool's path can change.
const POOLS: &str = "pools";
const STAGING: &str = "staging";
const GARBAGE: &str = "garbage";

/// A volume's data file in a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PoolFile {
    pub(crate) pool: String,
    pub(super) volume: Uuid,
    /// `<volume>.<unique ID>.qcow2`
    pub(super) name: String,
}

impl PoolFile {
    pub(super) fn parse(pool: &str, name: &str) -> Option<Self> {
        let (volume, unique) = name.strip_suffix(".qcow2")?.split_once('.')?;
        unique.parse::<Uuid>().ok()?;
        Some(Self { pool: pool.to_owned(), volume: volume.parse().ok()?, name: name.to_owned() })
    }

    /// Returns the file that `link` stands for, or `None` if it is not a symlink into a pool.
    pub(crate) fn linked_at(link: &Path) -> io::Result<Option<Self>> {
        Ok(read_link_if_any(link)?.and_then(|target| {
            let (pool, name) = target.strip_prefix(POOLS).ok()?.to_str()?.split_once('/')?;
            Self::parse(pool, name)
        }))
    }

    fn link_target(&self) -> PathBuf {
        Path::new(POOLS).join(&self.pool).join(&self.name)
    }
}

/// The symlinks in one volume directory.
#[derive(Debug, Clone)]
pub(crate) struct Links {
    pub(crate) dir: PathBuf,
    pub(crate) rename_lock: Arc<Mutex<()>>,
}

impl Links {
    /// Returns a path that resolves to the node's directory in a pool.
    pub(crate) fn pool_dir(&self, pool: &str) -> PathBuf {
        self.dir.join(POOLS).join(pool)
    }

    /// Returns a path that resolves to a pooled file.
    pub(crate) fn data_path(&self, file: &PoolFile) -> PathBuf {
        self.dir.join(file.link_target())
    }

    /// Points a pool's name at `pool_dir`. Returns the random ID that identifies this installation to pools.
    pub(super) fn register(&self, pool: &str, pool_dir: &Path) -> io::Result<PathBuf> {
        for subdir in [POOLS, STAGING, GARBAGE] {
            create_private_dir(&self.dir.join(subdir))?;
        }
        let link = self.pool_dir(pool);
        if read_link_if_any(&link)?.as_deref() != Some(pool_dir) {
            set_link(&link, Some(pool_dir))?;
        }
        let owner = self.dir.join(POOLS).join(".owner");
        if !has_entry(&owner)? {
            symlink(Uuid::new_v4().to_string(), &owner)?;
        }
        self.sync(POOLS)?;
        fs::read_link(owner)
    }

    /// Names a new file, and records it so that a crash does not leak it.
    pub(crate) fn stage(&self, pool: &str, volume: Uuid) -> io::Result<PoolFile> {
        let name = format!("{volume}.{}.qcow2", Uuid::now_v7().simple());
        let file = PoolFile { pool: pool.to_owned(), volume, name };
        symlink(file.link_target(), self.staging_link(&file))?;
        self.sync(STAGING)?;
        Ok(file)
    }

    /// Makes a staged file the volume. The caller holds the rename lock, and has checked that there is none.
    pub(crate) fn publish(&self, file: &PoolFile) -> io::Result<()> {
        fs::rename(self.staging_link(file), self.volume_link(file))?;
        self.sync(STAGING)
    }

    /// Deletes a volume's file or, if `path` stands for a pooled file, marks that as garbage.
    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        let Some(file) = PoolFile::linked_at(path)? else {
            return remove_if_exists(path);
        };
        let _guard = self.rename_lock.lock();
        fs::rename(path, self.dir.join(GARBAGE).join(file.name))
    }

    /// Discards the files that an earlier process was writing. If it still runs, it can no longer publish them.
    pub(super) fn discard_staged(&self) -> io::Result<()> {
        for (link, _) in self.list(STAGING)? {
            match self.remove(&link) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Returns a pool's garbage, each file with its symlink.
    pub(crate) fn garbage(&self, pool: &str) -> io::Result<Vec<(PathBuf, PoolFile)>> {
        let mut garbage = self.list(GARBAGE)?;
        garbage.retain(|(_, file)| file.pool == pool);
        if !garbage.is_empty() {
            // A power failure must not bring back the symlink of a deleted file.
            self.sync(GARBAGE)?;
        }
        Ok(garbage)
    }

    /// Returns the files in a pool that have a symlink, in any state.
    pub(super) fn known_files(&self, pool: &str) -> io::Result<Vec<PoolFile>> {
        let _guard = self.rename_lock.lock();
        let mut files = Vec::new();
        for subdir in [STAGING, ".", "trash", GARBAGE] {
            files.extend(self.list(subdir)?.into_iter().map(|(_, file)| file));
        }
        files.retain(|file| file.pool == pool);
        Ok(files)
    }

    /// Returns the name of each volume's file in a pool.
    pub(super) fn volumes(&self, pool: &str) -> io::Result<BTreeMap<Uuid, String>> {
        let in_pool = self.list(".")?.into_iter().filter(|(_, file)| file.pool == pool);
        let with_id =
            |(link, file): (PathBuf, PoolFile)| Some((link.file_stem()?.to_str()?.parse().ok()?, file.name));
        Ok(in_pool.filter_map(with_id).collect())
    }

    /// Makes a file that was found in a pool the volume, unless the volume exists.
    pub(super) fn recover(&self, file: &PoolFile, base: Option<&Path>) -> io::Result<()> {
        let _guard = self.rename_lock.lock();
        let link = self.volume_link(file);
        if has_entry(&link)? {
            return Ok(());
        }
        set_link(&link.with_extension("base"), base)?;
        symlink(file.link_target(), link)?;
        File::open(&self.dir)?.sync_all()
    }

    pub(crate) fn staging_link(&self, file: &PoolFile) -> PathBuf {
        self.dir.join(STAGING).join(&file.name)
    }

    fn volume_link(&self, file: &PoolFile) -> PathBuf {
        self.dir.join(format!("{}.qcow2", file.volume))
    }

    fn list(&self, subdir: &str) -> io::Result<Vec<(PathBuf, PoolFile)>> {
        let entries = match fs::read_dir(self.dir.join(subdir)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut links = Vec::new();
        for entry in entries {
            let link = entry?.path();
            if let Some(file) = PoolFile::linked_at(&link)? {
                links.push((link, file));
            }
        }
        Ok(links)
    }

    /// Syncs the volume directory and one of its subdirectories.
    fn sync(&self, subdir: &str) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()?;
        File::open(self.dir.join(subdir))?.sync_all()
    }
}
