//! The file format of `snapshot save`: a header followed by checksummed chunks, the last of which has an end
//! mark.
//!
//! `verify` reads up to the end mark, so a truncated, modified or unfinished file is detected before any
//! record is restored. The file is streamed and never held in memory as a whole.

mod filter;
mod records;

use std::io::{self, Read, Write};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use flaredb_proto::v1::SnapshotChunk;

pub use self::{
    filter::copy_namespaces,
    records::{RecordPages, SavedNamespace},
};

const MAGIC: &[u8; 16] = b"flaredb-snap\0\0\0\x01";
/// Sequence (8), length (4), CRC-32 (4), last (1).
const CHUNK_HEADER_BYTES: usize = 17;
/// No server sends larger chunks.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// An error reading or writing a snapshot file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The file is not a snapshot, or has an unknown version.
    #[error("this is not a FlareDB snapshot of a known version")]
    UnknownFormat,
    /// The file ends before the end mark.
    #[error("the snapshot ends after chunk {chunks} without an end mark: it was cut short or never finished")]
    Truncated {
        /// The number of complete chunks.
        chunks: u64,
    },
    /// A chunk is corrupt.
    #[error("chunk {sequence} of the snapshot is damaged: {what}")]
    Damaged {
        /// The number of the chunk.
        sequence: u64,
        /// The check that failed.
        what: &'static str,
    },
    /// The file cannot be read or written.
    #[error("cannot read or write the snapshot file")]
    Io(#[from] io::Error),
}

/// Writes a snapshot, chunk by chunk.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    totals: Totals,
    seen_last_chunk: bool,
}

/// Reads a snapshot, chunk by chunk.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    next_sequence: u64,
    seen_last_chunk: bool,
}

/// The size of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Totals {
    /// The number of chunks.
    pub chunks: u64,
    /// Payload bytes, excluding headers.
    pub bytes: u64,
}

impl Totals {
    fn add(&mut self, chunk: &SnapshotChunk) {
        self.chunks += 1;
        self.bytes += payload_bytes(chunk);
    }
}

/// The size of a chunk without its header.
pub fn payload_bytes(chunk: &SnapshotChunk) -> u64 {
    u64::try_from(chunk.data.len()).unwrap_or(u64::MAX)
}

impl<W: Write> Writer<W> {
    /// Writes the file header.
    pub fn new(mut out: W) -> Result<Self, ArchiveError> {
        out.write_all(MAGIC)?;
        Ok(Self { out, totals: Totals::default(), seen_last_chunk: false })
    }

    /// Validates a chunk from the server and appends it unchanged.
    pub fn append(&mut self, chunk: &SnapshotChunk) -> Result<(), ArchiveError> {
        validate_chunk(chunk, self.totals.chunks)?;
        let mut header = BytesMut::with_capacity(CHUNK_HEADER_BYTES);
        header.put_u64(chunk.sequence);
        header.put_u32(u32::try_from(chunk.data.len()).unwrap_or(u32::MAX));
        header.put_u32(chunk.crc32);
        header.put_u8(u8::from(chunk.last));
        self.out.write_all(&header)?;
        self.out.write_all(&chunk.data)?;
        self.totals.add(chunk);
        self.seen_last_chunk = chunk.last;
        Ok(())
    }

    /// Flushes and returns the underlying writer. Fails if the last chunk has not been appended.
    pub fn finish(mut self) -> Result<(W, Totals), ArchiveError> {
        if !self.seen_last_chunk {
            return Err(ArchiveError::Truncated { chunks: self.totals.chunks });
        }
        self.out.flush()?;
        Ok((self.out, self.totals))
    }
}

impl<R: Read> Reader<R> {
    /// Reads and validates the file header.
    pub fn new(mut input: R) -> Result<Self, ArchiveError> {
        let mut magic = [0; MAGIC.len()];
        match input.read_exact(&mut magic) {
            Ok(()) if &magic == MAGIC => Ok(Self { input, next_sequence: 0, seen_last_chunk: false }),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
            _ => Err(ArchiveError::UnknownFormat),
        }
    }

    /// Returns the next validated chunk, or `None` after the last one.
    pub fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, ArchiveError> {
        if self.seen_last_chunk {
            return self.expect_eof();
        }
        let chunk = self.read_chunk()?;
        validate_chunk(&chunk, self.next_sequence)?;
        self.next_sequence += 1;
        self.seen_last_chunk = chunk.last;
        Ok(Some(chunk))
    }

    /// Validates all remaining chunks and returns their totals.
    pub fn verify(mut self) -> Result<Totals, ArchiveError> {
        let mut totals = Totals::default();
        while let Some(chunk) = self.next_chunk()? {
            totals.add(&chunk);
        }
        Ok(totals)
    }

    fn read_chunk(&mut self) -> Result<SnapshotChunk, ArchiveError> {
        let mut header = [0; CHUNK_HEADER_BYTES];
        self.fill(&mut header)?;
        let mut fields = &header[..];
        let sequence = fields.get_u64();
        let length = fields.get_u32();
        let crc32 = fields.get_u32();
        let last = match fields.get_u8() {
            mark @ 0..=1 => mark == 1,
            _ => {
                return Err(ArchiveError::Damaged {
                    sequence: self.next_sequence,
                    what: "its end mark is invalid",
                });
            }
        };
        let length = usize::try_from(length).ok().filter(|&length| length <= CHUNK_BYTES_MAX);
        let Some(length) = length else {
            return Err(ArchiveError::Damaged {
                sequence: self.next_sequence,
                what: "its length is impossible",
            });
        };
        let mut data = vec![0; length];
        self.fill(&mut data)?;
        Ok(SnapshotChunk { sequence, data: Bytes::from(data), crc32, last })
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        self.input.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ArchiveError::Truncated { chunks: self.next_sequence },
            _ => error.into(),
        })
    }

    fn expect_eof(&mut self) -> Result<Option<SnapshotChunk>, ArchiveError> {
        match self.input.read(&mut [0])? {
            0 => Ok(None),
            _ => Err(ArchiveError::Damaged {
                sequence: self.next_sequence,
                what: "something follows the end mark",
            }),
        }
    }
}

/// Checks a chunk's sequence number and checksum.
fn validate_chunk(chunk: &SnapshotChunk, expected: u64) -> Result<(), ArchiveError> {
    let damaged = |what| Err(ArchiveError::Damaged { sequence: expected, what });
    if chunk.sequence != expected {
        return damaged("it is out of order");
    }
    if crc32fast::hash(&chunk.data) != chunk.crc32 {
        return damaged("its checksum does not match");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(sequence: u64, data: &'static [u8], last: bool) -> SnapshotChunk {
        SnapshotChunk { sequence, data: Bytes::from_static(data), crc32: crc32fast::hash(data), last }
    }

    fn file() -> Vec<u8> {
        let mut writer = Writer::new(Vec::new()).unwrap();
        writer.append(&chunk(0, b"one", false)).unwrap();
        writer.append(&chunk(1, b"two", true)).unwrap();
        writer.finish().unwrap().0
    }

    fn verify(file: &[u8]) -> Result<Totals, ArchiveError> {
        Reader::new(file)?.verify()
    }

    #[test]
    fn finished_file_verifies_and_reads_back() {
        assert_eq!(verify(&file()).unwrap(), Totals { chunks: 2, bytes: 6 });
        let bytes = file();
        let mut reader = Reader::new(&bytes[..]).unwrap();
        assert_eq!(reader.next_chunk().unwrap(), Some(chunk(0, b"one", false)));
    }

    #[test]
    fn truncated_file_is_rejected() {
        let file = file();
        for length in 0..file.len() {
            assert!(verify(&file[..length]).is_err(), "cut to {length} bytes");
        }
    }

    #[test]
    fn modified_or_extended_file_is_rejected() {
        let file = file();
        for (offset, bit) in (0..file.len()).flat_map(|offset| [0x01, 0x40].map(|bit| (offset, bit))) {
            let mut corrupt_file = file.clone();
            corrupt_file[offset] ^= bit;
            assert!(verify(&corrupt_file).is_err(), "byte {offset}, bit {bit:#x}");
        }
        assert!(verify(&[&file[..], b"x"].concat()).is_err());
    }

    #[test]
    fn finish_fails_without_last_chunk() {
        let mut writer = Writer::new(Vec::new()).unwrap();
        writer.append(&chunk(0, b"one", false)).unwrap();
        assert!(matches!(writer.finish(), Err(ArchiveError::Truncated { chunks: 1 })));
    }
}
