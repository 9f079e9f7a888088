//! The content of volumes: reading a volume or one of its snapshots, and writing a new one.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use photon_runtime::WholeFile;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{NbdDisk, VolumeError, Volumes, files, new_file::NewFile};
use crate::images::tools::{STDIN, STDOUT};

/// Disks are read in chunks of this size. The format of stored backups depends on it.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// Limits the memory of a staged volume's `qemu-nbd`. The default grows to 32 MiB with the disk's size.
const L2_CACHE_BYTES: u64 = 1 << 20;

/// A volume that is being written. It has no name, and leaves nothing behind, until it is
/// [committed](Volumes::commit).
#[derive(Debug)]
pub(crate) struct StagedVolume {
    id: Uuid,
    new_file: NewFile,
    dir: PathBuf,
    /// Local, because not every file system supports sockets.
    socket_dir: PathBuf,
    disk: Option<NbdDisk>,
}

impl StagedVolume {
    /// Returns a directory on the volume's file system. Accessing it can hang, so use a blocking thread.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) async fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let disk = match self.disk.take() {
            Some(disk) => disk,
            None => {
                let file = self.new_file.open().await?;
                let image = json!({
                    "driver": "qcow2",
                    "l2-cache-size": L2_CACHE_BYTES,
                    "file": { "driver": "file", "filename": STDIN },
                    "backing": null,
                });
                let image = format!("json:{image}");
                let arguments = ["--detect-zeroes=on", "--cache=writeback", image.as_str()];
                NbdDisk::open(&self.socket_dir, &file, None, &arguments).await?
            }
        };
        self.disk.insert(disk).write(offset, data).await
    }

    /// Creates a snapshot of the data written so far.
    pub(crate) async fn snapshot(&mut self, name: Uuid) -> Result<(), VolumeError> {
        files::modify(self.file().await?, &["snapshot", "-q", "-c", &name.to_string()], None).await
    }

    /// Flushes all writes and returns the qcow2 file.
    pub(crate) async fn file(&mut self) -> io::Result<File> {
        if let Some(disk) = self.disk.take() {
            disk.close().await?;
        }
        self.new_file.open().await
    }
}

impl Volumes {
    /// Opens a snapshot for reading. This is safe while a guest runs, because a snapshot's clusters never
    /// change. Without `snapshot`, opens the volume itself and locks out writers.
    pub(crate) async fn read(&self, id: Uuid, snapshot: Option<Uuid>) -> Result<NbdDisk, VolumeError> {
        let (file, _header) = self.open(id).await?;
        let mut image: Value = json!({ "driver": "qcow2", "force-share": snapshot.is_some(), "file": { "driver": "file", "filename": STDIN }, "backing": null });
        let mut base = None;
        if let Some((path, format)) = self.backing_image(id)? {
            // `qemu-nbd` has no access to the image's directory, so it reopens the file through its
            // descriptor, which needs read permission.
            base.insert(File::open(path)?).set_permissions(Permissions::from_mode(0o444))?;
            image["backing"] = json!({ "driver": format, "file": { "driver": "file", "filename": STDOUT }, "backing": null });
        }
        let image = format!("json:{image}");
        let load_snapshot_arg = snapshot.map(|name| format!("--load-snapshot=snapshot.name={name}"));
        let arguments: Vec<&str> =
            ["--read-only", &image].into_iter().chain(load_snapshot_arg.as_deref()).collect();
        Ok(NbdDisk::open(&self.dir(), &file, base.as_ref(), &arguments).await?)
    }

    /// The snapshots in a volume's file, oldest first.
    pub(crate) async fn snapshots(&self, id: Uuid) -> Result<Vec<Uuid>, VolumeError> {
        let (file, _header) = self.open(id).await?;
        let table = files::snapshot_table(&file).await?;
        Ok(table.split_whitespace().filter_map(|word| word.parse().ok()).collect())
    }

    /// Starts a new zero-filled volume.
    pub(crate) async fn stage(&self, id: Uuid, size_bytes: u64) -> Result<StagedVolume, VolumeError> {
        let new_file = self.new_file(id).await?;
        files::format(new_file.open().await?, size_bytes, None).await?;
        let dir = if self.pool.is_empty() { self.dir() } else { self.links().pool_dir(&self.pool) };
        Ok(StagedVolume { id, new_file, dir, socket_dir: self.dir(), disk: None })
    }

    /// Moves a staged volume to its final path, unless the volume already exists.
    pub(crate) async fn commit(&self, mut staged: StagedVolume) -> io::Result<()> {
        staged.file().await?;
        self.publish(staged.id, staged.new_file, None).await
    }

    /// Reads the TPM state stored next to the UEFI variable volume `id`. Empty if no state exists.
    pub(crate) fn tpm_state(&self, id: Uuid) -> io::Result<Vec<u8>> {
        match fs::read(self.tpm_path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            state => state,
        }
    }

    pub(crate) fn put_tpm_state(&self, id: Uuid, state: &[u8]) -> io::Result<()> {
        let new_file = WholeFile::create(&self.tpm_path(id))?;
        new_file.file()?.write_all(state)?;
        new_file.finish()
    }

    /// Deletes a volume's TPM state, unless the volume still exists or is in the trash.
    pub(super) fn remove_unused_tpm(&self, id: Uuid) -> io::Result<()> {
        let is_used = self.exists(id)? || self.trash_entries()?.iter().any(|file| file.id == id);
        if is_used { Ok(()) } else { files::remove_if_exists(&self.tpm_path(id)) }
    }

    fn tpm_path(&self, id: Uuid) -> PathBuf {
        self.path(id).with_extension("tpm")
    }
}
