//! The content of volumes: reading a volume or one of its snapshots, and writing a new one.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    sync::PoisonError,
};

use photon_runtime::WholeFile;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{NbdDisk, VolumeError, Volumes, files};
use crate::images::{
    files::apart,
    tools::{STDIN, STDOUT, stdin_as},
};

/// Disks are read in pieces of this size. Stored backups depend on it.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// A volume that is being written. It has no name, and leaves nothing behind, until it is [committed](Volumes::commit).
#[derive(Debug)]
pub(crate) struct StagedVolume {
    id: Uuid,
    whole: WholeFile,
    folder: PathBuf,
    disk: Option<NbdDisk>,
}

impl StagedVolume {
    pub(crate) async fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let disk = match self.disk.take() {
            Some(disk) => disk,
            None => {
                NbdDisk::open(
                    &self.folder,
                    &self.whole.file()?,
                    None,
                    &["--detect-zeroes=on", "--cache=writeback", &stdin_as("qcow2")],
                )
                .await?
            }
        };
        self.disk.insert(disk).write(offset, data).await
    }

    /// Keeps what was written so far as a snapshot.
    pub(crate) async fn snapshot(&mut self, name: Uuid) -> Result<(), VolumeError> {
        files::change(self.file().await?, &["snapshot", "-q", "-c", &name.to_string()], None).await
    }

    /// The qcow2 file, with all that was written.
    pub(crate) async fn file(&mut self) -> io::Result<File> {
        if let Some(disk) = self.disk.take() {
            disk.close().await?;
        }
        self.whole.file()
    }
}

impl Volumes {
    /// Opens a snapshot, also while a guest runs: its clusters never change. Without one, opens the volume itself and locks writers out.
    pub(crate) async fn read(&self, id: Uuid, snapshot: Option<Uuid>) -> Result<NbdDisk, VolumeError> {
        let (file, _header) = files::open(self.path(id)).await?;
        let mut image: Value = json!({ "driver": "qcow2", "force-share": snapshot.is_some(), "file": { "driver": "file", "filename": STDIN }, "backing": null });
        let mut base = None;
        if let Some((path, format)) = self.base(id)? {
            // The tool opens it once more, and does not get to its folder.
            base.insert(File::open(path)?).set_permissions(Permissions::from_mode(0o444))?;
            image["backing"] = json!({ "driver": format, "file": { "driver": "file", "filename": STDOUT }, "backing": null });
        }
        let (image, load) =
            (format!("json:{image}"), snapshot.map(|name| format!("--load-snapshot=snapshot.name={name}")));
        let arguments: Vec<&str> = ["--read-only", &image].into_iter().chain(load.as_deref()).collect();
        Ok(NbdDisk::open(&self.folder(), &file, base.as_ref(), &arguments).await?)
    }

    /// The snapshots in a volume's file, oldest first.
    pub(crate) async fn snapshots(&self, id: Uuid) -> Result<Vec<Uuid>, VolumeError> {
        let table = files::snapshots(&files::open(self.path(id)).await?.0).await?;
        Ok(table.split_whitespace().filter_map(|word| word.parse().ok()).collect())
    }

    /// Begins a volume of zeros.
    pub(crate) async fn stage(&self, id: Uuid, size_bytes: u64) -> Result<StagedVolume, VolumeError> {
        let whole = files::create(&self.path(id), size_bytes, None).await?;
        Ok(StagedVolume { id, whole, folder: self.folder(), disk: None })
    }

    /// Gives it its name, unless there is such a volume.
    pub(crate) async fn commit(&self, mut staged: StagedVolume) -> io::Result<()> {
        staged.file().await?;
        let volumes = self.clone();
        apart(move || {
            let _alone = volumes.naming.lock().unwrap_or_else(PoisonError::into_inner);
            files::name(staged.whole, &volumes.path(staged.id), &volumes.link(staged.id), None)
        })
        .await
    }

    /// The state of a TPM, which lies beside the volume of UEFI variables. Empty: there is none.
    pub(crate) fn tpm_state(&self, id: Uuid) -> io::Result<Vec<u8>> {
        match fs::read(self.tpm_path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            state => state,
        }
    }

    pub(crate) fn put_tpm_state(&self, id: Uuid, state: &[u8]) -> io::Result<()> {
        let whole = WholeFile::create(&self.tpm_path(id))?;
        whole.file()?.write_all(state)?;
        whole.finish()
    }

    /// Deletes it once its volume is not even in the trash.
    pub(super) fn remove_unused_tpm(&self, id: Uuid) -> io::Result<()> {
        let is_used = self.has(id)? || self.trash()?.iter().any(|(file, _)| file.id == id);
        if is_used { Ok(()) } else { files::remove(&self.tpm_path(id)) }
    }

    fn tpm_path(&self, id: Uuid) -> PathBuf {
        self.path(id).with_extension("tpm")
    }
}
