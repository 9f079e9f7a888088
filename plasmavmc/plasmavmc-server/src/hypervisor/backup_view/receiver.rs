//! A write-only NBD server, which assembles a backup job's requests into chunks.
//!
//! QEMU waits for outstanding requests whenever it pauses or resets the guest. A request therefore never
//! waits long for a slow backup target: it fails with `ENOSPC`, which pauses the job, and QEMU repeats it
//! when the job is resumed.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter},
    net::UnixStream,
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use crate::{backups::Chunk, volumes::CHUNK_BYTES};

/// How long a complete chunk may wait for the uploader before requests are refused.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Each of a job's concurrent requests can leave two chunks incomplete.
const PARTIAL_CHUNKS_MAX: usize = 40;
/// A sorted read refuses requests that are this far beyond its first incomplete chunk.
const SORT_WINDOW_BYTES: u64 = 32 << 20;

const OLDSTYLE_GREETING: &[u8] = b"NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53";
/// `NBD_FLAG_HAS_FLAGS` and `NBD_FLAG_SEND_WRITE_ZEROES`.
const EXPORT_FLAGS: u32 = 1 | 1 << 6;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const WRITE: u16 = 1;
const DISCONNECT: u16 = 2;
const WRITE_ZEROES: u16 = 6;
const ENOSPC: u32 = 28;

type Socket = BufReader<BufWriter<UnixStream>>;

struct Request {
    cookie: u64,
    offset: u64,
    length: usize,
    /// Empty if the request writes zeros.
    data: Vec<u8>,
}

#[derive(Default)]
struct PartialChunk {
    /// `None` while only zeros have arrived.
    data: Option<Vec<u8>>,
    received_bytes: usize,
}

#[derive(Default)]
struct Assembler {
    size_bytes: u64,
    received_bytes: u64,
    partial: BTreeMap<u64, PartialChunk>,
    complete: VecDeque<Chunk>,
    /// In a sorted read, the offset of the first incomplete chunk.
    next_offset: Option<u64>,
    /// The complete chunks after `next_offset`.
    early: BTreeMap<u64, Chunk>,
}

/// Serves a disk of `size_bytes` until the client disconnects. Returns the number of bytes written.
/// `is_sorted` requires that the client writes the whole disk.
pub(super) async fn receive(
    socket: UnixStream,
    size_bytes: u64,
    is_sorted: bool,
    chunks: mpsc::Sender<Chunk>,
) -> io::Result<u64> {
    let mut socket = BufReader::new(BufWriter::new(socket));
    socket.write_all(OLDSTYLE_GREETING).await?;
    socket.write_u64(size_bytes).await?;
    socket.write_u32(EXPORT_FLAGS).await?;
    socket.write_all(&[0; 124]).await?;
    let mut assembler = Assembler { size_bytes, next_offset: is_sorted.then_some(0), ..Assembler::default() };
    let mut deadline = Instant::now();
    while let Some(request) = timeout(REQUEST_TIMEOUT, read_request(&mut socket)).await?? {
        let error = match timeout_at(deadline, assembler.deliver(&chunks)).await {
            Ok(Ok(()))
                if assembler.next_offset.is_some_and(|next| request.offset >= next + SORT_WINDOW_BYTES) =>
            {
                ENOSPC
            }
            Ok(delivered) => {
                delivered?;
                assembler.write(&request)?;
                deadline = Instant::now() + BACKLOG_TIMEOUT;
                0
            }
            Err(_elapsed) => ENOSPC,
        };
        socket.write_u32(REPLY_MAGIC).await?;
        socket.write_u32(error).await?;
        socket.write_u64(request.cookie).await?;
    }
    if !assembler.partial.is_empty() || !assembler.early.is_empty() {
        return Err(io::Error::other("QEMU left a chunk incomplete"));
    }
    assembler.deliver(&chunks).await?;
    Ok(assembler.received_bytes)
}

/// Returns the next request, or `None` after an orderly disconnect.
async fn read_request(socket: &mut Socket) -> io::Result<Option<Request>> {
    // Replies to requests that arrived together are sent together.
    if socket.buffer().is_empty() {
        socket.flush().await?;
    }
    let magic = socket.read_u32().await?;
    let _flags = socket.read_u16().await?;
    let command = socket.read_u16().await?;
    let cookie = socket.read_u64().await?;
    let offset = socket.read_u64().await?;
    let length = socket.read_u32().await? as usize;
    let is_valid = magic == REQUEST_MAGIC && (1..=CHUNK_BYTES).contains(&length);
    let mut data = match command {
        DISCONNECT => return Ok(None),
        WRITE if is_valid => vec![0; length],
        WRITE_ZEROES if is_valid => Vec::new(),
        _ => return Err(invalid_request()),
    };
    socket.read_exact(&mut data).await?;
    Ok(Some(Request { cookie, offset, length, data }))
}

impl Assembler {
    fn write(&mut self, request: &Request) -> io::Result<()> {
        self.received_bytes += request.length as u64;
        let end = request.offset.saturating_add(request.length as u64);
        if end.max(self.received_bytes) > self.size_bytes || self.partial.len() > PARTIAL_CHUNKS_MAX {
            return Err(invalid_request());
        }
        let mut position = 0;
        while position < request.length {
            let offset = request.offset + position as u64;
            let chunk_offset = offset - offset % CHUNK_BYTES as u64;
            let chunk_bytes = clamp_to_chunk(self.size_bytes - chunk_offset);
            let start = clamp_to_chunk(offset - chunk_offset);
            let length = (chunk_bytes - start).min(request.length - position);
            let mut chunk = self.partial.remove(&chunk_offset).unwrap_or_default();
            if let Some(piece) = request.data.get(position..position + length) {
                let data = chunk.data.get_or_insert_with(|| vec![0; chunk_bytes]);
                data[start..start + length].copy_from_slice(piece);
            }
            chunk.received_bytes += length;
            if chunk.received_bytes == chunk_bytes {
                self.finish(Chunk { offset: chunk_offset, data: chunk.data });
            } else {
                self.partial.insert(chunk_offset, chunk);
            }
            position += length;
        }
        Ok(())
    }

    fn finish(&mut self, chunk: Chunk) {
        let Some(next_offset) = &mut self.next_offset else { return self.complete.push_back(chunk) };
        self.early.insert(chunk.offset, chunk);
        while let Some(chunk) = self.early.remove(next_offset) {
            self.complete.push_back(chunk);
            *next_offset += CHUNK_BYTES as u64;
        }
    }

    /// Passes on the complete chunks. Cancellation loses none.
    async fn deliver(&mut self, chunks: &mpsc::Sender<Chunk>) -> io::Result<()> {
        while !self.complete.is_empty() {
            let permit = chunks.reserve().await.map_err(io::Error::other)?;
            if let Some(chunk) = self.complete.pop_front() {
                permit.send(chunk);
            }
        }
        Ok(())
    }
}

fn clamp_to_chunk(bytes: u64) -> usize {
    usize::try_from(bytes).map_or(CHUNK_BYTES, |bytes| bytes.min(CHUNK_BYTES))
}

fn invalid_request() -> io::Error {
    io::Error::other("QEMU sent an invalid NBD request")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn zeros(offset: u64, length: usize) -> Request {
        Request { cookie: 0, offset, length, data: Vec::new() }
    }

    #[test]
    fn sorted_read_holds_early_chunks_back() {
        let mut assembler = Assembler { size_bytes: 4 * MIB, next_offset: Some(0), ..Assembler::default() };
        for chunk in [1, 3, 0] {
            assembler.write(&zeros(chunk * MIB, CHUNK_BYTES)).unwrap();
        }
        assert!(assembler.complete.iter().map(|chunk| chunk.offset).eq([0, MIB]));
    }

    #[test]
    fn assembles_unordered_requests_across_chunk_boundaries() {
        let mut assembler = Assembler { size_bytes: MIB + 3, ..Assembler::default() };
        assembler.write(&Request { data: vec![1, 2, 3], ..zeros(MIB - 1, 3) }).unwrap();
        assembler.write(&zeros(MIB + 2, 1)).unwrap();
        assembler.write(&zeros(0, CHUNK_BYTES - 1)).unwrap();

        assert!(assembler.partial.is_empty());
        assert_eq!(assembler.complete[0].offset, MIB);
        assert_eq!(assembler.complete[0].data, Some(vec![2, 3, 0]));
        assert_eq!(assembler.complete[1].data.as_ref().unwrap()[CHUNK_BYTES - 2..], [0, 1]);
    }

    #[test]
    fn rejects_requests_beyond_the_disk_or_the_memory_limit() {
        let mut assembler = Assembler { size_bytes: 100 * MIB, ..Assembler::default() };
        assembler.write(&zeros(100 * MIB, 1)).unwrap_err();
        assembler.write(&zeros(u64::MAX, 2)).unwrap_err();
        (0..100).try_for_each(|chunk| assembler.write(&zeros(chunk * MIB, 1))).unwrap_err();
    }
}
