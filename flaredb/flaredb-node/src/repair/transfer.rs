//! Sends and receives the files of a database, as they are. The receiver verifies RocksDB's own checksums.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::Duration,
};

use tokio::{runtime::Handle, sync::mpsc, task::spawn_blocking, time::timeout};
use tonic::{Status, Streaming};

use super::files::{remove_tree, sync_dir};
use crate::proto::v1::StateChunk;

const CHUNK_BYTES: usize = 1 << 20;
/// The chunks between the disk and the network, on each side.
pub(super) const QUEUED_CHUNKS_MAX: usize = 4;
/// A transfer without progress ends, because the sender's links keep old tables on its disk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A directory that is deleted on drop, unless it has been renamed.
#[derive(Debug)]
pub(super) struct ScratchDir(pub(super) PathBuf);

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.0) {
            tracing::warn!(dir = %self.0.display(), %error, "cannot delete a temporary copy");
        }
    }
}

/// The size of the files in `dir`. Blocks.
pub(super) fn total_bytes(dir: &Path) -> io::Result<u64> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
}

/// Sends the files in `dir`, and deletes each afterwards. Ends early if `may_continue` fails. Blocks.
pub(super) fn send(
    dir: &Path,
    chunks: &mpsc::Sender<Result<StateChunk, Status>>,
    may_continue: impl Fn() -> bool,
) -> io::Result<()> {
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let file = File::open(entry.path())?;
        let mut file_name = entry.file_name().to_string_lossy().into_owned();
        loop {
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            let length = (&file).take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
            let chunk =
                StateChunk { total_bytes: 0, file_name: std::mem::take(&mut file_name), data: data.into() };
            if !may_continue()
                || Handle::current().block_on(chunks.send_timeout(Ok(chunk), STALL_TIMEOUT)).is_err()
            {
                return Ok(());
            }
            if length < CHUNK_BYTES {
                break;
            }
        }
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

/// Stores exactly `total_bytes` of files durably in the new directory `dir`.
pub(super) async fn receive(
    mut chunks: Streaming<StateChunk>,
    total_bytes: u64,
    dir: PathBuf,
) -> io::Result<ScratchDir> {
    let (queue, queued) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let writer = spawn_blocking(move || write_files(ScratchDir(dir), queued));
    let download = async move {
        let mut remaining = total_bytes;
        while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.message()).await?.map_err(to_io_error)? {
            let rest = remaining.checked_sub(chunk.data.len() as u64);
            remaining = rest.ok_or_else(|| io::Error::other("the files are larger than announced"))?;
            // The writer has failed, and returns the reason.
            if queue.send(chunk).await.is_err() {
                return Ok(());
            }
        }
        if remaining == 0 { Ok(()) } else { Err(io::Error::other("the leader ended the transfer")) }
    };
    let downloaded = download.await;
    let dir = writer.await??;
    downloaded.map(|()| dir)
}

fn to_io_error(status: Status) -> io::Error {
    io::Error::other(status.message().to_owned())
}

/// Syncs each file while the next is written.
fn write_files(dir: ScratchDir, mut chunks: mpsc::Receiver<StateChunk>) -> io::Result<ScratchDir> {
    remove_tree(&dir.0)?;
    fs::create_dir(&dir.0)?;
    thread::scope(|scope| {
        let (finished, unsynced) = sync_channel::<File>(1);
        let syncer = scope.spawn(move || unsynced.into_iter().try_for_each(|file| file.sync_all()));
        let written = write_chunks(&dir.0, &mut chunks, finished);
        syncer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(written)
    })?;
    sync_dir(&dir.0)?;
    Ok(dir)
}

fn write_chunks(
    dir: &Path,
    chunks: &mut mpsc::Receiver<StateChunk>,
    finished: SyncSender<File>,
) -> io::Result<()> {
    let finish =
        |file: Option<File>| file.map_or(Ok(()), |file| finished.send(file).map_err(io::Error::other));
    let mut current = None;
    while let Some(chunk) = chunks.blocking_recv() {
        if !chunk.file_name.is_empty() {
            let file = File::create_new(dir.join(checked_name(&chunk.file_name)?))?;
            finish(current.replace(file))?;
        }
        let file = current.as_mut().ok_or_else(|| io::Error::other("a chunk belongs to no file"))?;
        file.write_all(&chunk.data)?;
    }
    finish(current)
}

fn checked_name(name: &str) -> io::Result<&str> {
    if Path::new(name).file_name().is_some_and(|file_name| file_name == name) {
        return Ok(name);
    }
    Err(io::Error::other(format!("{name:?} is not the name of a database file")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_stay_inside_the_directory() {
        assert!(checked_name("000012.sst").is_ok());
        for name in ["..", ".", "../identity.json", "/etc/hosts", "a/b", "a/"] {
            assert!(checked_name(name).is_err(), "{name}");
        }
    }
}
