//! Volumes: disks of instances, each a file on this machine's disk.
//!
//! A volume goes on from the copy of an image that is beside it, and has what was written since. Which copy that is says a link beside the
//! file, because the file itself may be written by the process of a guest. Names are relative, so that the data folder can be moved.
//!
//! # Invariants
//! - A volume is there as a whole or not at all, and nobody replaces one that is there.
//! - What is acknowledged outlives a power cut.
//! - Whoever changes a file here has looked at its header before. A guest that runs has its disks to itself: QEMU's locks say so.

mod content;
mod files;
mod markers;
mod nbd;
mod trash;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use photon_runtime::WholeFile;
use uuid::Uuid;

use self::files::{change, create, is_qcow2, is_unknown, name, open, remove};
pub(crate) use self::{
    content::{CHUNK_BYTES, StagedVolume},
    nbd::NbdDisk,
    trash::Trashed,
};
use crate::{
    hypervisor::{Disk, Format},
    images::{
        Cached, Refusal,
        files::{apart, private_folder},
        tools::ToolError,
    },
};

/// The volumes of this machine. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Volumes {
    data_dir: PathBuf,
    /// Who holds it gives a new file its name.
    naming: Arc<Mutex<()>>,
}

/// Why a volume is not as it is wanted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("the volume's file cannot be used")]
    Disk(#[from] io::Error),
    /// Somebody has changed it who should not.
    #[error("the volume's header was modified unexpectedly")]
    Header(#[from] Refusal),
    #[error("the volume cannot be changed")]
    Tool(#[from] ToolError),
    #[error("the volume has no snapshot {0}")]
    NoSnapshot(Uuid),
    /// It is gone, and the volume has nothing to go on from.
    #[error("the image that the volume was made of is not on this node any more")]
    NoImage,
}

impl VolumeError {
    /// Whether it does not help to try again.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Disk(_) | Self::Tool(_) => false,
            Self::Header(_) | Self::NoSnapshot(_) | Self::NoImage => true,
        }
    }
}

impl Volumes {
    /// Gets ready.
    ///
    /// # Errors
    /// When there is no folder, and none can be made.
    pub(crate) fn new(data_dir: &Path) -> io::Result<Self> {
        private_folder(&data_dir.join("volumes"))?;
        Ok(Self { data_dir: data_dir.to_owned(), naming: Arc::default() })
    }

    /// A volume, which is made if it is not there, and grows if it is too small. One that is there goes on from what it was made of, named
    /// or not.
    ///
    /// # Errors
    /// When it is not as it is wanted.
    pub(crate) async fn ready(
        &self,
        id: Uuid,
        size_bytes: u64,
        base: Option<&Cached>,
    ) -> Result<Disk, VolumeError> {
        let path = self.path(id);
        if !path.try_exists()? {
            let copy = base.and_then(|base| base.disk.as_deref());
            self.make(id, size_bytes, copy.map(|copy| self.target(copy))).await?;
        }
        self.grow(id, size_bytes).await?;
        Ok(Disk { id, path, format: Format::Qcow2, base: self.base(id)?, is_read_only: false })
    }

    /// A new volume with all that is in a file, which goes on from the same copy of an image.
    ///
    /// # Errors
    /// There is none then.
    pub(crate) async fn fill(&self, id: Uuid, content: File, base: &Cached) -> Result<(), VolumeError> {
        let (path, link, naming) = (self.path(id), self.link(id), Arc::clone(&self.naming));
        let target = base.disk.as_deref().map(|copy| self.target(copy));
        let copied = apart(move || {
            let whole = WholeFile::create(&path)?;
            io::copy(&mut &content, &mut whole.file()?)?;
            let _alone = naming.lock().unwrap_or_else(PoisonError::into_inner);
            name(whole, &path, &link, target.as_deref())
        });
        Ok(copied.await?)
    }

    /// A disk that is no volume, but goes on from the copy of an image as they do.
    ///
    /// # Errors
    /// There is none then.
    pub(crate) async fn layer(
        &self,
        path: PathBuf,
        size_bytes: u64,
        base: &Cached,
    ) -> Result<Disk, VolumeError> {
        let copy = base.disk.as_deref().ok_or(VolumeError::NoImage)?;
        let (named, format) = if is_qcow2(copy)? { ("qcow2", Format::Qcow2) } else { ("raw", Format::Raw) };
        let whole = create(&path, size_bytes, Some((&*self.target(copy).to_string_lossy(), named))).await?;
        apart(move || whole.finish()).await?;
        let (id, base) = (Uuid::now_v7(), Some((copy.to_owned(), format)));
        Ok(Disk { id, path, format: Format::Qcow2, base, is_read_only: false })
    }

    /// Whether there is anything of a volume.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) fn has(&self, id: Uuid) -> io::Result<bool> {
        self.path(id).try_exists()
    }

    /// Gives a volume more room, if it has less.
    ///
    /// # Errors
    /// Then it is as large as it was.
    pub(crate) async fn grow(&self, id: Uuid, bytes: u64) -> Result<(), VolumeError> {
        let (file, header) = open(self.path(id)).await?;
        if header.disk_bytes >= bytes {
            return Ok(());
        }
        change(file, &["resize", "-q"], Some(&bytes.to_string())).await
    }

    /// Takes a volume back to what it was at a snapshot. It stays as large as it is.
    ///
    /// # Errors
    /// Then it is as it was.
    pub(crate) async fn restore(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let (file, header) = open(self.path(id)).await?;
        match change(file, &["snapshot", "-q", "-a", &snapshot.to_string()], None).await {
            Err(error) if is_unknown(&error) => Err(VolumeError::NoSnapshot(snapshot)),
            Err(error) => Err(error),
            Ok(()) => self.grow(id, header.disk_bytes).await,
        }
    }

    /// How large a volume is for its guest.
    pub(crate) async fn size_bytes(&self, id: Uuid) -> Result<u64, VolumeError> {
        Ok(open(self.path(id)).await?.1.disk_bytes)
    }

    /// Whether a volume has a snapshot. A guest may be using it.
    pub(crate) async fn has_snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<bool, VolumeError> {
        if !self.has(id)? {
            return Ok(false);
        }
        Ok(files::snapshots(&open(self.path(id)).await?.0).await?.contains(&snapshot.to_string()))
    }

    /// Keeps how a volume is now, under the snapshot's id.
    ///
    /// # Errors
    /// There is no such snapshot then.
    pub(crate) async fn snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let (file, _header) = open(self.path(id)).await?;
        change(file, &["snapshot", "-q", "-c", &snapshot.to_string()], None).await
    }

    /// Forgets a snapshot, if there is one, or a volume at all.
    ///
    /// # Errors
    /// It may be there still.
    pub(crate) async fn delete_snapshot(&self, id: Uuid, snapshot: Uuid) -> Result<(), VolumeError> {
        let path = self.path(id);
        if !path.try_exists()? {
            return Ok(());
        }
        let (file, _) = open(path).await?;
        match change(file, &["snapshot", "-q", "-d", &snapshot.to_string()], None).await {
            Err(error) if is_unknown(&error) => Ok(()),
            done => done,
        }
    }

    /// Deletes a volume, if there is one.
    ///
    /// # Errors
    /// It may be there still.
    pub(crate) async fn delete(&self, id: Uuid) -> Result<(), VolumeError> {
        let (path, link, note, folder) = (self.path(id), self.link(id), self.note(id), self.folder());
        let copied = self.copy_note(id);
        let deleted = apart(move || {
            remove(&path)?;
            remove(&link)?;
            remove(&note)?;
            remove(&copied)?;
            File::open(folder)?.sync_all()
        });
        deleted.await?;
        Ok(self.remove_unused_tpm(id)?)
    }

    /// All that there are.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) async fn present(&self) -> io::Result<BTreeSet<Uuid>> {
        let folder = self.folder();
        apart(move || {
            let mut present = BTreeSet::new();
            for entry in fs::read_dir(folder)? {
                let name = entry?.file_name();
                let id = name.to_str().and_then(|name| name.strip_suffix(".qcow2")?.parse::<Uuid>().ok());
                present.extend(id);
            }
            Ok(present)
        })
        .await
    }

    /// Makes a volume that goes on from what a link to `target` leads to.
    async fn make(&self, id: Uuid, size_bytes: u64, target: Option<PathBuf>) -> Result<(), VolumeError> {
        let path = self.path(id);
        let whole = match &target {
            Some(target) => {
                let format = if is_qcow2(&self.copy(target))? { "qcow2" } else { "raw" };
                let name = target.to_string_lossy();
                create(&path, size_bytes, Some((&*name, format))).await?
            }
            None => create(&path, size_bytes, None).await?,
        };
        let (link, naming) = (self.link(id), Arc::clone(&self.naming));
        let named = apart(move || {
            let _alone = naming.lock().unwrap_or_else(PoisonError::into_inner);
            name(whole, &path, &link, target.as_deref())
        });
        Ok(named.await?)
    }

    /// What a volume goes on from.
    fn base(&self, id: Uuid) -> Result<Option<(PathBuf, Format)>, VolumeError> {
        let copy = match fs::read_link(self.link(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            target => self.copy(&target?),
        };
        match is_qcow2(&copy) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(VolumeError::NoImage),
            is_qcow2 => Ok(Some((copy, if is_qcow2? { Format::Qcow2 } else { Format::Raw }))),
        }
    }

    /// How a volume calls a copy: both are below the data folder.
    fn target(&self, copy: &Path) -> PathBuf {
        let inside = copy.strip_prefix(&self.data_dir);
        inside.map_or_else(|_outside| copy.to_owned(), |inside| Path::new("..").join(inside))
    }

    /// The copy that a volume calls so.
    fn copy(&self, target: &Path) -> PathBuf {
        self.data_dir.join(target.strip_prefix("..").unwrap_or(target))
    }

    fn folder(&self) -> PathBuf {
        self.data_dir.join("volumes")
    }

    fn path(&self, id: Uuid) -> PathBuf {
        self.folder().join(format!("{id}.qcow2"))
    }

    fn link(&self, id: Uuid) -> PathBuf {
        self.folder().join(format!("{id}.base"))
    }
}

/// The copies of images that the volumes of a machine go on from.
///
/// # Errors
/// What the disk says.
pub(crate) fn bases(data_dir: &Path) -> io::Result<BTreeSet<Uuid>> {
    let under = |folder| match files::bases(&data_dir.join(folder)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        bases => bases,
    };
    Ok(&under("volumes")? | &under("volumes/trash")?)
}

#[cfg(test)]
mod tests;
