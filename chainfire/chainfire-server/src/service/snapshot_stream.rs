//! Streams a snapshot without holding it in memory.

use std::io::{self, Write};

use bytes::{Bytes, BytesMut};
use chainfire_store::backend::{Bucket, Export, ExportError, Scratch};
use flaredb_engine::Snapshot;
use futures::{Stream, stream};
use sha2::{Digest as _, Sha256};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    task::JoinHandle,
};
use tonic::Status;

use crate::{
    snapshot_file::{self, HASH_BYTES},
    status,
};

const CHUNK_BYTES: usize = 1 << 20;
const QUEUED_CHUNKS_MAX: usize = 2;

/// A chunk of the snapshot file.
#[derive(Debug)]
pub(super) struct SnapshotChunk {
    pub(super) blob: Bytes,
    /// Bytes that follow this chunk.
    pub(super) remaining_bytes: u64,
}

struct StreamState {
    chunks: mpsc::Receiver<SnapshotChunk>,
    /// `None` once the task's result has been reported.
    writer: Option<JoinHandle<Result<(), ExportError>>>,
}

/// Streams the snapshot file in chunks. Dropping the stream cancels the export. `permit` is held until the
/// export stops.
pub(super) fn chunks(
    view: Snapshot,
    scratch: Scratch,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<SnapshotChunk, Status>> {
    let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let writer = tokio::task::spawn_blocking(move || {
        let result = save(view, scratch, sender);
        drop(permit);
        result
    });
    stream::unfold(StreamState { chunks, writer: Some(writer) }, async |mut state| {
        if let Some(chunk) = state.chunks.recv().await {
            return Some((Ok(chunk), state));
        }
        let failure = match state.writer.take()?.await {
            Ok(Ok(())) => return None,
            Ok(Err(error)) => status::storage(&error),
            Err(join_error) => Status::unavailable(join_error.to_string()),
        };
        Some((Err(failure), state))
    })
}

fn save(view: Snapshot, scratch: Scratch, client: mpsc::Sender<SnapshotChunk>) -> Result<(), ExportError> {
    let export = Export::new(view, scratch)?;
    let open = |bytes| ChunkWriter::new(client.clone(), bytes);
    let out = snapshot_file::write(open, |file| {
        Bucket::ALL.into_iter().try_for_each(|bucket| {
            file.bucket(bucket.name(), |add| {
                export.rows(bucket, |key, value| {
                    // The first pass sends nothing, so check explicitly for a disconnect.
                    if client.is_closed() { Err(disconnected_error().into()) } else { Ok(add(key, value)?) }
                })
            })
        })
    })?;
    Ok(out.finish()?)
}

fn disconnected_error() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the client has disconnected")
}

/// Buffers writes into chunks, hashes them and sends them to the client.
struct ChunkWriter {
    sender: mpsc::Sender<SnapshotChunk>,
    buffer: BytesMut,
    /// Bytes that were not sent yet, the hash included.
    remaining_bytes: u64,
    hash: Sha256,
}

impl ChunkWriter {
    fn new(sender: mpsc::Sender<SnapshotChunk>, database_bytes: u64) -> Self {
        let remaining_bytes = database_bytes + HASH_BYTES;
        Self { sender, buffer: BytesMut::new(), remaining_bytes, hash: Sha256::new() }
    }

    fn send(&mut self) -> io::Result<()> {
        let blob = self.buffer.split().freeze();
        self.remaining_bytes = self.remaining_bytes.saturating_sub(blob.len() as u64);
        let chunk = SnapshotChunk { blob, remaining_bytes: self.remaining_bytes };
        self.sender.blocking_send(chunk).map_err(|_closed| disconnected_error())
    }

    /// Appends the hash and sends the last chunk.
    fn finish(mut self) -> io::Result<()> {
        let hash = self.hash.finalize_reset();
        self.buffer.extend_from_slice(&hash);
        self.send()
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let accepted = &bytes[..bytes.len().min(CHUNK_BYTES - self.buffer.len())];
        self.hash.update(accepted);
        self.buffer.extend_from_slice(accepted);
        if self.buffer.len() == CHUNK_BYTES {
            self.send()?;
        }
        Ok(accepted.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
