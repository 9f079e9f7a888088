//! Volumes: the disks of instances, each stored as a qcow2 file on this node.
//!
//! A volume created from an image is an overlay on the locally cached image. A symlink next to the file names
//! that backing image, because the guest's QEMU process can write the file's own header. Paths are relative,
//! so that the data directory can be moved. For a volume in one of the named [`pools`], the file is a symlink.
//!
//! # Invariants
//! - A volume is created atomically, and an existing volume is never replaced.
//! - Acknowledged changes survive a power failure.
//! - A file's header is validated before the file is modified. A running guest has exclusive access to its
//!   disks, enforced by QEMU's locks.

mod bitmaps;
mod content;
mod drives;
mod files;
mod markers;
mod nbd;
mod new_file;
mod pools;
mod rescue;
mod trash;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use photon_runtime::WholeFile;
use uuid::Uuid;

pub(crate) use self::{
    content::{CHUNK_BYTES, StagedVolume},
    markers::ReplicaState,
    nbd::{NbdDisk, has_data},
    pools::Pools,
    trash::TrashEntry,
};
use self::{
    files::{has_entry, is_qcow2, is_snapshot_not_found, modify, remove_if_exists},
    pools::{Links, PoolFile},
};
use crate::{
    config::PoolConfig,
    hypervisor::{Disk, Format},
    images::{
        CachedImage, InvalidImage,
        files::{create_private_dir, run_blocking},
        headers::Qcow2,
        tools::{ToolError, grant_tool_access},
    },
};

/// This node's volumes. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Volumes {
    data_dir: PathBuf,
    /// Held while a file is moved to its final path.
    rename_lock: Arc<Mutex<()>>,
    pools: Pools,
    /// The pool that [`Self::in_pool`] selected. Empty for the data directory.
    pool: String,
}

/// An error from an operation on a volume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("the volume's file cannot be used")]
    Disk(#[from] io::Error),
    /// The qcow2 header was tampered with.
    #[error("the volume's header was modified unexpectedly")]
    Header(#[from] InvalidImage),
    #[error("the volume cannot be changed")]
    Tool(#[from] ToolError),
    #[error("the volume has no snapshot {0}")]
    NoSnapshot(Uuid),
    /// The volume's backing image is missing.
    #[error("the volume's backing image is no longer on this node")]
    NoImage,
    #[error("the volume's storage pool {0} is not in the node's configuration")]
    NoPool(String),
    #[error("the volume's file is missing from storage pool {0}")]
    NotInPool(String),
}

impl VolumeError {
    /// Returns whether retrying is pointless.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Disk(_) | Self::Tool(_) => false,
            Self::Header(_) | Self::NoSnapshot(_) | Self::NoImage | Self::NoPool(_) | Self::NotInPool(_) => {
                true
            }
        }
    }
}

impl Volumes {
    /// Creates the volume directory if it does not exist.
    pub(crate) fn new(data_dir: &Path) -> io::Result<Self> {
        create_private_dir(&data_dir.join("volumes"))?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            rename_lock: Arc::default(),
            pools: Pools::default(),
            pool: String::new(),
        })
    }

    /// Adds named pools. Operations in them wait for [`Pools::start_monitor`].
    pub(crate) fn with_pools(self, node: &str, configs: &BTreeMap<String, PoolConfig>) -> io::Result<Self> {
        let pools = Pools::new(&self.links(), node, configs)?;
        Ok(Self { pools, ..self })
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.pools
    }

    /// Selects the pool for new files, [`Self::trash`] and [`Self::space`]. Existing volumes are found in any pool.
    pub(crate) fn in_pool(&self, pool: &str) -> Self {
        Self { pool: pool.to_owned(), ..self.clone() }
    }

    /// Returns the named pool that holds a volume's file, if any.
    pub(crate) fn pool_of(&self, id: Uuid) -> io::Result<Option<String>> {
        Ok(PoolFile::linked_at(&self.path(id))?.map(|file| file.pool))
    }

    /// Creates the volume if it is missing, and grows it if it is too small. An existing volume keeps its
    /// backing image, whether or not `base` is given.
    pub(crate) async fn ensure(
        &self,
        id: Uuid,
        size_bytes: u64,
        base: Option<&CachedImage>,
    ) -> Result<Disk, VolumeError> {
        let path = self.path(id);
        if !self.exists(id)? {
            let image_path = base.and_then(|base| base.disk.as_deref());
            self.create_volume(id, size_bytes, image_path.map(|image_path| self.link_target(image_path)))
                .await?;
        }
        self.grow(id, size_bytes).await?;
        Ok(Disk { id, path, format: Format::Qcow2, base: self.backing_image(id)?, is_read_only: false })
    }

    /// Atomically creates a volume by copying `content`, a qcow2 file that is backed by `base`.
    pub(crate) async fn create_from_file(
        &self,
        id: Uuid,
        content: File,
        base: &CachedImage,
    ) -> Result<(), VolumeError> {
        let target = base.disk.as_deref().map(|image_path| self.link_target(image_path));
        let new_file = self.new_file(id).await?;
        let mut file = new_file.open().await?;
        run_blocking(move || io::copy(&mut &content, &mut file)).await?;
        Ok(self.publish(id, new_file, target).await?)
    }

    /// Atomically creates an overlay on `base` at `path`. The overlay is not tracked as a volume.
    pub(crate) async fn create_overlay(
        &self,
        path: PathBuf,
        size_bytes: u64,
        base: &CachedImage,
    ) -> Result<Disk, VolumeError> {
        let image_path = base.disk.as_deref().ok_or(VolumeError::NoImage)?;
        let (format_name, format) =
            if is_qcow2(image_path)? { ("qcow2", Format::Qcow2) } else { ("raw", Format::Raw) };
        let target = self.link_target(image_path);
        let backing_name = target.to_string_lossy();
        let new_file = WholeFile::create(&path)?;
        let file = new_file.file()?;
        grant_tool_access(&file)?;
        files::format(file, size_bytes, Some((&*backing_name, format_name))).await?;
        run_blocking(move || new_file.finish()).await?;
        let id = Uuid::now_v7();
        let base = Some((image_path.to_owned(), format));
        Ok(Disk { id, path, format: Format::Qcow2, base, is_read_only: false })
    }

    /// Returns whether the volume's file exists. A file in an unavailable pool does.
    pub(crate) fn exists(&self, id: Uuid) -> io::Result<bool> {
        has_entry(&self.path(id))
    }

    /// Grows a volume to `bytes` if it is smaller. On failure, its size is unchanged.
    pub(crate) async fn grow(&self, id: Uuid, bytes: u64) -> Result<(), VolumeError> {
        let (file, header) = self.open(id).await?;
        if header.disk_bytes >= bytes {
            return Ok(());
        }
        self.remove_bitmaps(id, true).await?;
        modify(file, &["resize", "-q"], Some(&bytes.to_string())).await
    }

    /// Reverts a volume's content to a snapshot, keeping its current size.
    pub(crate) async fn restore(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let (file, header) = self.open(id).await?;
        // Bitmaps would not record the change.
        self.remove_bitmaps(id, false).await?;
        match modify(file, &["snapshot", "-q", "-a", &snapshot.to_string()], None).await {
            Err(error) if is_snapshot_not_found(&error) => Err(VolumeError::NoSnapshot(snapshot)),
            Err(error) => Err(error),
            Ok(()) => self.grow(id, header.disk_bytes).await,
        }
    }

    /// Returns a volume's virtual size.
    pub(crate) async fn size_bytes(&self, id: Uuid) -> Result<u64, VolumeError> {
        let (_file, header) = self.open(id).await?;
        Ok(header.disk_bytes)
    }

    /// Returns a text that changes with the content of a volume that no guest has open.
    pub(crate) async fn fingerprint(&self, id: Uuid) -> Result<String, VolumeError> {
        let (file, header) = self.open(id).await?;
        let metadata = run_blocking(move || file.metadata()).await?;
        Ok(format!("{}:{}:{}.{}", metadata.ino(), header.disk_bytes, metadata.mtime(), metadata.mtime_nsec()))
    }

    /// Returns whether a prepared disk still has its file's backing image. A restored file has none.
    pub(crate) fn is_current(&self, disk: &Disk) -> Result<bool, VolumeError> {
        Ok(self.exists(disk.id)? && self.backing_image(disk.id)? == disk.base)
    }

    pub(crate) fn has_backing_image(&self, id: Uuid) -> io::Result<bool> {
        has_entry(&self.link_path(id))
    }

    /// Returns the space that a volume's file uses. For a named pool, that is as of its latest probe.
    pub(crate) fn allocated_bytes(&self, id: Uuid) -> io::Result<u64> {
        let path = self.path(id);
        match PoolFile::linked_at(&path)? {
            Some(file) => Ok(self.pools.allocated_bytes(&file).unwrap_or(0)),
            None => Ok(path.symlink_metadata()?.blocks() * 512),
        }
    }

    /// Returns whether a volume contains a snapshot. Works while a guest is using the volume.
    pub(crate) async fn has_snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<bool, VolumeError> {
        if !self.exists(id)? {
            return Ok(false);
        }
        let (file, _header) = self.open(id).await?;
        let table = files::snapshot_table(&file).await?;
        Ok(table.contains(&snapshot.to_string()))
    }

    /// Creates an internal snapshot named after the ID `snapshot`.
    pub(crate) async fn snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let (file, _header) = self.open(id).await?;
        files::modify_snapshots(file, "-c", snapshot).await
    }

    /// Deletes a snapshot. Succeeds if the snapshot or the volume does not exist.
    pub(crate) async fn delete_snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        if !self.exists(id)? {
            return Ok(());
        }
        let (file, _header) = match self.open(id).await {
            // A lost drive must not block the deletion of an instance.
            Err(VolumeError::NoPool(_) | VolumeError::NotInPool(_)) => return Ok(()),
            result => result?,
        };
        match files::modify_snapshots(file, "-d", snapshot).await {
            Err(error) if is_snapshot_not_found(&error) => Ok(()),
            result => result,
        }
    }

    /// Deletes a volume and its associated files. Succeeds if it does not exist.
    pub(crate) async fn delete(&self, id: Uuid) -> Result<(), VolumeError> {
        let path = self.path(id);
        let link = self.link_path(id);
        let creation_marker = self.creation_marker(id);
        let links = self.links();
        let dir = self.dir();
        let replica_marker = self.replica_marker(id);
        let task = run_blocking(move || {
            links.remove(&path)?;
            remove_if_exists(&link)?;
            remove_if_exists(&creation_marker)?;
            remove_if_exists(&replica_marker)?;
            File::open(dir)?.sync_all()
        });
        task.await?;
        Ok(self.remove_unused_tpm(id)?)
    }

    /// Returns the IDs of all volumes that have a file on this node.
    pub(crate) async fn list(&self) -> io::Result<BTreeSet<Uuid>> {
        let dir = self.dir();
        run_blocking(move || {
            let mut ids = BTreeSet::new();
            for entry in fs::read_dir(dir)? {
                let name = entry?.file_name();
                let id = name.to_str().and_then(|name| name.strip_suffix(".qcow2")?.parse::<Uuid>().ok());
                ids.extend(id);
            }
            Ok(ids)
        })
        .await
    }

    /// Creates a volume, backed by the image at the link target `target` if one is given.
    async fn create_volume(
        &self,
        id: Uuid,
        size_bytes: u64,
        target: Option<PathBuf>,
    ) -> Result<(), VolumeError> {
        let new_file = self.new_file(id).await?;
        let file = new_file.open().await?;
        match &target {
            Some(target) => {
                let format = if is_qcow2(&self.resolve_link_target(target))? { "qcow2" } else { "raw" };
                let name = target.to_string_lossy();
                files::format(file, size_bytes, Some((&*name, format))).await?;
            }
            None => files::format(file, size_bytes, None).await?,
        }
        Ok(self.publish(id, new_file, target).await?)
    }

    /// Opens a volume's file, and parses and validates its header.
    async fn open(&self, id: Uuid) -> Result<(File, Qcow2), VolumeError> {
        let path = self.path(id);
        let open = move || files::open(&path);
        let (file, header) = match self.pool_of(id)? {
            None => run_blocking(open).await?,
            Some(pool) if !self.pools.is_configured(&pool) => return Err(VolumeError::NoPool(pool)),
            Some(pool) => match self.pools.run(&pool, open).await {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    // The pool may have been unmounted since its latest probe.
                    self.pools.recheck(&pool).await?;
                    return Err(VolumeError::NotInPool(pool));
                }
                result => result?,
            },
        };
        Ok((file, header?))
    }

    /// Returns the path and format of a volume's backing image.
    fn backing_image(&self, id: Uuid) -> Result<Option<(PathBuf, Format)>, VolumeError> {
        let image_path = match fs::read_link(self.link_path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            target => self.resolve_link_target(&target?),
        };
        match is_qcow2(&image_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(VolumeError::NoImage),
            is_qcow2 => Ok(Some((image_path, if is_qcow2? { Format::Qcow2 } else { Format::Raw }))),
        }
    }

    /// Converts a cached image's path to a link target, which is relative if the image is inside the data
    /// directory.
    fn link_target(&self, image_path: &Path) -> PathBuf {
        let relative = image_path.strip_prefix(&self.data_dir);
        relative.map_or_else(|_outside| image_path.to_owned(), |relative| Path::new("..").join(relative))
    }

    /// Converts a link target back to the cached image's path.
    fn resolve_link_target(&self, target: &Path) -> PathBuf {
        self.data_dir.join(target.strip_prefix("..").unwrap_or(target))
    }

    fn links(&self) -> Links {
        Links { dir: self.dir(), rename_lock: Arc::clone(&self.rename_lock) }
    }

    fn dir(&self) -> PathBuf {
        self.data_dir.join("volumes")
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.qcow2"))
    }

    fn link_path(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.base"))
    }
}

/// Returns the IDs of the images that back this node's volumes, including those in the trash.
pub(crate) fn backing_image_ids(data_dir: &Path) -> io::Result<BTreeSet<Uuid>> {
    let ids_in = |dir| match files::backing_image_ids(&data_dir.join(dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        result => result,
    };
    Ok(&ids_in("volumes")? | &ids_in("volumes/trash")?)
}

#[cfg(test)]
mod tests;
