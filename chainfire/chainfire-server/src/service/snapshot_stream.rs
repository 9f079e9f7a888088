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

/// Bytes that are sent at once.
const PIECE_BYTES: usize = 1 << 20;
/// Pieces that wait for the client.
const PIECES_MAX: usize = 2;

/// A part of the file.
#[derive(Debug)]
pub(super) struct SnapshotChunk {
    pub(super) blob: Bytes,
    /// Bytes of the file behind it.
    pub(super) remaining_bytes: u64,
}

struct Saving {
    pieces: mpsc::Receiver<SnapshotChunk>,
    /// `None`: its end has been told.
    writer: Option<JoinHandle<Result<(), ExportError>>>,
}

/// The pieces of the file, in order. Whoever lets go of them ends the work. `place` is held while there is some.
pub(super) fn pieces(
    view: Snapshot,
    scratch: Scratch,
    place: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<SnapshotChunk, Status>> {
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let writer = tokio::task::spawn_blocking(move || {
        let saved = save(view, scratch, sender);
        drop(place);
        saved
    });
    stream::unfold(Saving { pieces, writer: Some(writer) }, async |mut saving| {
        if let Some(piece) = saving.pieces.recv().await {
            return Some((Ok(piece), saving));
        }
        let failed = match saving.writer.take()?.await {
            Ok(Ok(())) => return None,
            Ok(Err(error)) => status::storage(&error),
            Err(stopped) => Status::unavailable(stopped.to_string()),
        };
        Some((Err(failed), saving))
    })
}

fn save(view: Snapshot, scratch: Scratch, client: mpsc::Sender<SnapshotChunk>) -> Result<(), ExportError> {
    let export = Export::of(view, scratch)?;
    let open = |bytes| Outgoing::new(client.clone(), bytes);
    let out = snapshot_file::write(open, |file| {
        Bucket::ALL.into_iter().try_for_each(|bucket| {
            file.bucket(bucket.name(), |add| {
                export.rows(bucket, |key, value| {
                    // The first time, nothing is sent that would tell.
                    if client.is_closed() { Err(gone().into()) } else { Ok(add(key, value)?) }
                })
            })
        })
    })?;
    Ok(out.finish()?)
}

fn gone() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the client has disconnected")
}

/// Gathers pieces and sends them.
struct Outgoing {
    sender: mpsc::Sender<SnapshotChunk>,
    piece: BytesMut,
    /// Bytes that were not sent yet, the hash included.
    remaining_bytes: u64,
    hash: Sha256,
}

impl Outgoing {
    /// For a database of so many bytes.
    fn new(sender: mpsc::Sender<SnapshotChunk>, database_bytes: u64) -> Self {
        let remaining_bytes = database_bytes + HASH_BYTES;
        Self { sender, piece: BytesMut::new(), remaining_bytes, hash: Sha256::new() }
    }

    fn send(&mut self) -> io::Result<()> {
        let blob = self.piece.split().freeze();
        self.remaining_bytes = self.remaining_bytes.saturating_sub(blob.len() as u64);
        let piece = SnapshotChunk { blob, remaining_bytes: self.remaining_bytes };
        self.sender.blocking_send(piece).map_err(|_closed| gone())
    }

    /// Puts the hash behind everything.
    fn finish(mut self) -> io::Result<()> {
        let hash = self.hash.finalize_reset();
        self.piece.extend_from_slice(&hash);
        self.send()
    }
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let now = &bytes[..bytes.len().min(PIECE_BYTES - self.piece.len())];
        self.hash.update(now);
        self.piece.extend_from_slice(now);
        if self.piece.len() == PIECE_BYTES {
            self.send()?;
        }
        Ok(now.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
