//! A node's directory in a pool, `<path>/<pool>@<node>`. These functions block, indefinitely if the pool hangs.
//!
//! The symlink `owner` names the installation that uses the directory. Equally named nodes of two clouds
//! therefore cannot share it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{Access, AtFlags, CWD, StatxFlags, access, statvfs, statx};
use uuid::Uuid;

use super::{Links, PoolFile, PoolProblem};
use crate::{
    config::PoolConfig,
    images::tools::grant_tool_access,
    volumes::{
        drives::write_probe,
        files::{has_entry, read_link_if_any, remove_if_exists},
    },
};

/// A pool with less free space gets no new volumes.
pub(super) const FREE_BYTES_MIN: u64 = 64 << 20;
/// The limit on the lost volumes that a node reports for a pool.
const LOST_VOLUMES_MAX: usize = 2_000;

/// The space in an available pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) free_bytes: u64,
    pub(super) size_bytes: u64,
    pub(super) lacks_inodes: bool,
    /// The space that each of this node's files uses, by name.
    pub(super) file_bytes: BTreeMap<String, u64>,
    /// The volumes whose symlinks lead to no file.
    pub(super) lost_volumes: BTreeSet<Uuid>,
}

impl Usage {
    pub(super) fn of_file_system(path: &Path) -> io::Result<Self> {
        let stats = statvfs(path)?;
        Ok(Self {
            free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
            size_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
            ..Self::default()
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.free_bytes < FREE_BYTES_MIN
    }
}

#[derive(Debug)]
pub(super) struct PoolDirectory {
    pub(super) pool: String,
    pub(super) config: PoolConfig,
    pub(super) path: PathBuf,
    owner: PathBuf,
    links: Links,
}

impl PoolDirectory {
    /// Does not access the pool.
    pub(super) fn new(links: &Links, node: &str, pool: &str, config: &PoolConfig) -> io::Result<Self> {
        let path = config.path.join(format!("{pool}@{node}"));
        let owner = links.register(pool, &path)?;
        Ok(Self { pool: pool.to_owned(), config: config.clone(), path, owner, links: links.clone() })
    }

    /// Checks that the pool is usable, claims the directory if it has no owner, and measures its space.
    pub(super) fn probe(&self) -> Result<Usage, PoolProblem> {
        if !self.is_mounted()? {
            return Err(PoolProblem::NotMounted);
        }
        if !has_entry(&self.path.join("owner"))? {
            self.claim()?;
        }
        if !self.is_owned()? {
            return Err(PoolProblem::Foreign);
        }
        access(&self.path, Access::WRITE_OK).map_err(not_writable)?;
        write_probe(&self.path)?;
        Ok(self.usage()?)
    }

    /// Deletes the files that are marked as garbage.
    pub(super) fn collect_garbage(&self) -> io::Result<()> {
        for (link, file) in self.links.garbage(&self.pool)? {
            if !self.is_owned()? {
                break;
            }
            let path = self.path.join(&file.name);
            for extension in ["unfinished", "qcow2", "base"] {
                remove_if_exists(&path.with_extension(extension))?;
            }
            // This also fails if the files were only missing because the pool has been unmounted.
            File::open(&self.path)?.sync_all()?;
            remove_if_exists(&link)?;
        }
        Ok(())
    }

    fn is_mounted(&self) -> io::Result<bool> {
        // The trailing component triggers an automount.
        let device = match fs::metadata(self.config.path.join(".")) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            metadata => metadata?.dev(),
        };
        let local_devices = [Path::new("/").metadata()?.dev(), self.links.dir.metadata()?.dev()];
        Ok(!self.config.require_mount || !local_devices.contains(&device))
    }

    fn is_owned(&self) -> io::Result<bool> {
        let owner = read_link_if_any(&self.path.join("owner"))?;
        Ok(owner.as_ref() == Some(&self.owner))
    }

    fn claim(&self) -> Result<(), PoolProblem> {
        if !self.path.try_exists()? {
            if !self.links.known_files(&self.pool)?.is_empty() {
                return Err(PoolProblem::MissingDirectory);
            }
            DirBuilder::new().mode(0o700).create(&self.path).map_err(not_writable)?;
            File::open(&self.config.path)?.sync_all()?;
        }
        // This fails on an NFS export with `root_squash`.
        let test_file = tempfile::tempfile_in(&self.path).map_err(not_writable)?;
        grant_tool_access(&test_file).map_err(not_writable)?;
        self.recover_volumes()?;
        symlink(&self.owner, self.path.join("owner")).map_err(not_writable)?;
        Ok(File::open(&self.path)?.sync_all()?)
    }

    /// Links the files that have no symlink, as after the loss of the data directory.
    fn recover_volumes(&self) -> io::Result<()> {
        let mut unknown = self.files()?;
        let known = self.links.known_files(&self.pool)?;
        unknown.retain(|file| !known.contains(file));
        unknown.sort_by_key(|file| file.volume);
        for files in unknown.chunk_by(|left, right| left.volume == right.volume) {
            let [file] = files else {
                tracing::warn!(?files, "a volume has several files in its pool, so none was recovered");
                continue;
            };
            let base = read_link_if_any(&self.path.join(&file.name).with_extension("base"))?;
            self.links.recover(file, base.as_deref())?;
        }
        Ok(())
    }

    fn files(&self) -> io::Result<Vec<PoolFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            files.extend(PoolFile::parse(&self.pool, &name.to_string_lossy()));
        }
        Ok(files)
    }

    fn usage(&self) -> io::Result<Usage> {
        let linked_before = self.links.volumes(&self.pool)?;
        let mut file_bytes = BTreeMap::new();
        for file in self.files()? {
            // A full `stat` would make NFS write back the file's dirty pages first.
            let result = statx(CWD, self.path.join(&file.name), AtFlags::empty(), StatxFlags::BLOCKS);
            // The file may have just been deleted.
            file_bytes.insert(file.name, result.map_or(0, |stats| stats.stx_blocks * 512));
        }
        let mut lost = linked_before;
        lost.retain(|_, name| !file_bytes.contains_key(name));
        if !lost.is_empty() {
            // A volume may have been deleted or replaced since the first listing.
            let linked = self.links.volumes(&self.pool)?;
            lost.retain(|id, name| linked.get(id) == Some(name));
        }
        let lost_volumes = lost.into_keys().take(LOST_VOLUMES_MAX).collect();
        let lacks_inodes = photon_runtime::config::lacks_inodes(&self.path);
        Ok(Usage { lacks_inodes, file_bytes, lost_volumes, ..Usage::of_file_system(&self.path)? })
    }
}

fn not_writable(error: impl ToString) -> PoolProblem {
    PoolProblem::NotWritable(error.to_string())
}
