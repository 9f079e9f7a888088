//! Streams data into a sparse file on a blocking thread and computes its digest.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
};

use super::files::{available_bytes, read_range, run_blocking};

/// Maximum number of pieces queued for the writer thread.
const QUEUE_CAPACITY: usize = 8;
/// All-zero blocks of this size are left as holes.
const BLOCK_BYTES: usize = 64 << 10;
/// Bytes written between two checks of free disk space.
const SPACE_CHECK_INTERVAL_BYTES: u64 = 64 << 20;
const READ_BYTES: usize = 1 << 20;

/// A fully written file, with its size and digest.
#[derive(Debug)]
pub(super) struct WrittenFile {
    pub(super) file: File,
    pub(super) bytes: u64,
    /// Hex-encoded.
    pub(super) sha256: String,
}

/// A file that is being written.
#[derive(Debug)]
pub(super) struct Writer {
    pieces: mpsc::Sender<Bytes>,
    task: JoinHandle<io::Result<WrittenFile>>,
}

impl Writer {
    /// Starts writing to the empty `file`. Fails if the disk is low on space.
    pub(super) fn start(file: File) -> io::Result<Self> {
        available_bytes(&file)?;
        let (pieces, receiver) = mpsc::channel(QUEUE_CAPACITY);
        Ok(Self { pieces, task: spawn_blocking(move || write_sparse(file, receiver)) })
    }

    /// Queues `piece` to be appended. Returns the I/O error of an earlier write, if one failed.
    pub(super) async fn write(&mut self, piece: Bytes) -> io::Result<()> {
        if self.pieces.send(piece).await.is_ok() {
            return Ok(());
        }
        match (&mut self.task).await? {
            Ok(_early) => Err(ErrorKind::BrokenPipe.into()),
            Err(error) => Err(error),
        }
    }

    /// Waits until all queued pieces are written.
    pub(super) async fn finish(self) -> io::Result<WrittenFile> {
        drop(self.pieces);
        self.task.await?
    }
}

impl WrittenFile {
    /// Computes the size and digest of a file that an external tool wrote.
    pub(super) async fn from_file(file: File) -> io::Result<Self> {
        run_blocking(move || {
            let (bytes, sha256) = digest(&file)?;
            Ok(Self { file, bytes, sha256 })
        })
        .await
    }
}

/// Returns the file's length and its hex-encoded SHA-256 digest.
pub(super) fn digest(file: &File) -> io::Result<(u64, String)> {
    let mut digest = Sha256::new();
    let mut offset = 0;
    loop {
        let data = read_range(file, offset, READ_BYTES)?;
        if data.is_empty() {
            return Ok((offset, finalize_hex(digest)));
        }
        digest.update(&data);
        offset += data.len() as u64;
    }
}

fn write_sparse(file: File, mut pieces: mpsc::Receiver<Bytes>) -> io::Result<WrittenFile> {
    let mut digest = Sha256::new();
    let mut bytes = 0;
    let mut last_check_offset = 0;
    while let Some(piece) = pieces.blocking_recv() {
        if bytes - last_check_offset >= SPACE_CHECK_INTERVAL_BYTES {
            available_bytes(&file)?;
            last_check_offset = bytes;
        }
        digest.update(&piece);
        for block in piece.chunks(BLOCK_BYTES) {
            if block.iter().any(|byte| *byte != 0) {
                file.write_all_at(block, bytes)?;
            }
            bytes += block.len() as u64;
        }
    }
    file.set_len(bytes)?;
    Ok(WrittenFile { file, bytes, sha256: finalize_hex(digest) })
}

fn finalize_hex(digest: Sha256) -> String {
    HEXLOWER.encode(&digest.finalize())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[tokio::test]
    async fn writes_all_data_and_leaves_zeros_as_holes() {
        let mut writer = Writer::start(tempfile::tempfile().unwrap()).unwrap();
        let zeros = Bytes::from(vec![0; 8 << 20]);
        for piece in [Bytes::from_static(b"begin"), zeros, Bytes::from_static(b"end")] {
            writer.write(piece).await.unwrap();
        }
        let written = writer.finish().await.unwrap();
        assert_eq!(written.bytes, (8 << 20) + 8);
        assert_eq!(read_range(&written.file, written.bytes - 4, 9).unwrap(), b"\0end");
        assert!(written.file.metadata().unwrap().blocks() * 512 < 1 << 20);
        assert_eq!(digest(&written.file).unwrap(), (written.bytes, written.sha256));
    }

    /// The test vector is from FIPS 180-2.
    #[tokio::test]
    async fn digest_matches_sha256_test_vector() {
        let mut writer = Writer::start(tempfile::tempfile().unwrap()).unwrap();
        writer.write(Bytes::from_static(b"abc")).await.unwrap();
        let sha256 = writer.finish().await.unwrap().sha256;
        assert_eq!(sha256, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[tokio::test]
    async fn write_returns_the_underlying_io_error() {
        let temp_file = tempfile::NamedTempFile::new().unwrap();
        // Writes fail because the file is opened read-only.
        let mut writer = Writer::start(File::open(temp_file.path()).unwrap()).unwrap();
        let error = loop {
            if let Err(error) = writer.write(Bytes::from_static(b"1")).await {
                break error;
            }
        };
        assert_ne!(error.kind(), ErrorKind::BrokenPipe, "{error}");
    }
}
