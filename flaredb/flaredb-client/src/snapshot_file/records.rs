//! Reads a Strong namespace's current records from a snapshot file, without a database.
//!
//! Chunks hold the engine's rows, sorted by column family and key. A row is `family u8 | key length u32 | key |
//! value length u32 | value`. Saved snapshots fix that layout, and the two kinds of keys that are decoded here.

use std::{
    fs::File,
    io::{Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use bytes::{Buf as _, Bytes};
use flaredb_proto::v1::{Namespace, Record, SnapshotChunk};
use prost::Message as _;

use super::{ArchiveError, Reader};

/// Its keys are `region u64 | kind u8 | …`.
const META_FAMILY: u8 = 0;
const NAMESPACE_KIND: u8 = b'n';
/// Its keys are `namespace u32 | escaped key | 00 01 | inverted version u64 | is put u8`.
const VERSIONS_FAMILY: u8 = 1;

/// One namespace of a snapshot file. It keeps one key per chunk in memory.
#[derive(Debug)]
#[non_exhaustive]
pub struct SavedNamespace {
    path: PathBuf,
    id: u32,
    /// The chunks with records of the namespace.
    chunks: Vec<ChunkStart>,
}

#[derive(Debug)]
struct ChunkStart {
    offset: u64,
    sequence: u64,
    first_key: Bytes,
}

/// The records under a prefix, in key order.
#[derive(Debug)]
#[non_exhaustive]
pub struct RecordPages<'a> {
    namespace: &'a SavedNamespace,
    prefix: Vec<u8>,
    chunks_left: &'a [ChunkStart],
    /// The newest version of a record comes first, and older ones may follow in the next chunk.
    previous_key: Option<Bytes>,
}

impl SavedNamespace {
    /// Reads the file once, up to its history. A namespace that is absent has no records.
    /// Blocks.
    pub fn open(path: &Path, name: &str) -> Result<Self, ArchiveError> {
        let mut reader = Reader::new(File::open(path)?)?;
        // No stored namespace has the id 0.
        let mut namespace = Self { path: path.to_owned(), id: 0, chunks: Vec::new() };
        loop {
            let offset = reader.input.stream_position()?;
            let Some(SnapshotChunk { sequence, mut data, .. }) = reader.next_chunk()? else {
                return Ok(namespace);
            };
            while !data.is_empty() {
                let row = Row::take(&mut data).ok_or_else(|| malformed(sequence))?;
                if row.family > VERSIONS_FAMILY {
                    return Ok(namespace);
                }
                if let Some(saved) = row.to_namespace(sequence)? {
                    if saved.name == name {
                        namespace.id = saved.id;
                    }
                } else if row.is_version_in(namespace.id) {
                    let record = row.to_record().ok_or_else(|| malformed(sequence))?;
                    namespace.chunks.push(ChunkStart { offset, sequence, first_key: record.key });
                    break;
                }
            }
        }
    }

    /// Starts a scan, which reads only the chunks that can hold keys with the prefix.
    pub fn scan(&self, prefix: &[u8]) -> RecordPages<'_> {
        let before = self.chunks.partition_point(|chunk| chunk.first_key[..] < *prefix);
        let inside = self.chunks[before..].partition_point(|chunk| chunk.first_key.starts_with(prefix));
        let chunks_left = &self.chunks[before.saturating_sub(1)..before + inside];
        RecordPages { namespace: self, prefix: prefix.to_vec(), chunks_left, previous_key: None }
    }

    fn read(&self, chunk: &ChunkStart) -> Result<Bytes, ArchiveError> {
        let mut input = File::open(&self.path)?;
        input.seek(SeekFrom::Start(chunk.offset))?;
        let mut reader = Reader { input, next_sequence: chunk.sequence, seen_last_chunk: false };
        Ok(reader.next_chunk()?.ok_or(ArchiveError::Truncated { chunks: chunk.sequence })?.data)
    }
}

impl RecordPages<'_> {
    /// Returns the next records, at least one, or `None` at the end. Blocks.
    pub fn next_page(&mut self) -> Result<Option<Vec<Record>>, ArchiveError> {
        let mut records = Vec::new();
        while records.is_empty() {
            let Some(chunk) = self.chunks_left.split_off_first() else { return Ok(None) };
            let mut data = self.namespace.read(chunk)?;
            while !data.is_empty() {
                let row = Row::take(&mut data).ok_or_else(|| malformed(chunk.sequence))?;
                if !row.is_version_in(self.namespace.id) {
                    continue;
                }
                let record = row.to_record().ok_or_else(|| malformed(chunk.sequence))?;
                if !record.key.starts_with(&self.prefix) || self.previous_key.as_ref() == Some(&record.key) {
                    continue;
                }
                self.previous_key = Some(record.key.clone());
                if row.is_put() {
                    records.push(record);
                }
            }
        }
        Ok(Some(records))
    }
}

pub(super) struct Row {
    family: u8,
    key: Bytes,
    value: Bytes,
}

impl Row {
    pub(super) fn take(data: &mut Bytes) -> Option<Self> {
        Some(Self { family: data.try_get_u8().ok()?, key: take_field(data)?, value: take_field(data)? })
    }

    /// The namespace that this row defines, if it is such a row.
    pub(super) fn to_namespace(&self, sequence: u64) -> Result<Option<Namespace>, ArchiveError> {
        let is_namespace = self.family == META_FAMILY && self.key.get(8) == Some(&NAMESPACE_KIND);
        let namespace = is_namespace.then(|| Namespace::decode(&self.value[..]));
        namespace.transpose().map_err(|_invalid| malformed(sequence))
    }

    /// The namespace whose data this row is. The keys of all families but the first start with its id.
    pub(super) fn namespace_id(&self) -> Option<u32> {
        let id = self.key.first_chunk().filter(|_| self.family != META_FAMILY)?;
        Some(u32::from_be_bytes(*id))
    }

    fn is_version_in(&self, namespace_id: u32) -> bool {
        self.family == VERSIONS_FAMILY && self.namespace_id() == Some(namespace_id)
    }

    fn is_put(&self) -> bool {
        self.key.last() == Some(&1)
    }

    fn to_record(&self) -> Option<Record> {
        let (_is_put, rest) = self.key.get(4..)?.split_last()?;
        let (escaped, inverted_version) = rest.split_last_chunk()?;
        // A zero byte is escaped as `00 ff`.
        let mut pieces = escaped.strip_suffix(&[0, 1])?.split(|byte| *byte == 0);
        let mut key = pieces.next()?.to_vec();
        for piece in pieces {
            key.push(0);
            key.extend_from_slice(piece.strip_prefix(&[0xff])?);
        }
        let version = !u64::from_be_bytes(*inverted_version);
        Some(Record { key: key.into(), value: self.value.clone(), version })
    }
}

fn take_field(data: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(data.try_get_u32().ok()?).ok()?;
    (length <= data.len()).then(|| data.split_to(length))
}

pub(super) fn malformed(sequence: u64) -> ArchiveError {
    ArchiveError::Damaged { sequence, what: "a row is malformed" }
}
