//! Streams object data to and from disks. Uploads are in `ingest`.

mod ingest;
mod inline_limit;
mod intents;
mod manifest;
mod memory_budget;
mod raw;

use std::{collections::BTreeMap, iter, ops::Range};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use lightningstor_extents::DataId;
use metadata_store::Write;
use sync_wrapper::SyncStream;

pub(crate) use self::intents::INTENT_TTL_S;
pub(crate) use self::{inline_limit::InlineLimit, manifest::Manifest, raw::Reservation};
use self::{
    intents::{WriteIntent, WriteIntents},
    memory_budget::MemoryBudget,
};
use crate::{
    clock,
    commits::{Change, CommitError, Commits},
    metadata::{
        head::{Head, StoredCode, StoredData},
        keys,
        records::GarbageRecord,
    },
    storage::{
        blocks::{Block, BlockError, Blocks},
        digests::ComputedDigests,
        encryption::{self, ObjectKey, Sealer, first_piece_of_block},
        hashing::Hashing,
        placement::ErasureCode,
    },
};

/// Data up to this size is stored inline in the head, unless [`InlineLimit`] is lower.
pub(crate) const INLINE_BYTES_MAX: usize = 8 << 10;
/// The inline limit of the system project. It has no metadata budget, and tenants decide how small their
/// backup chunks are.
const SYSTEM_INLINE_BYTES_MAX: usize = 256;
/// Blocks are read in equal pieces of at most this size. Pieces end on the boundaries of the 64 KiB checksum
/// and encryption chunks.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// The memory of one download: the piece being sent and one piece of read-ahead.
const READ_BYTES: usize = 2 << 20;
/// How long deleted data is kept for in-flight reads.
pub(crate) const GRACE_S: u64 = 600;

/// Stores and reads object data.
#[derive(Debug, Clone)]
pub(crate) struct DataStore {
    blocks: Blocks,
    intents: WriteIntents,
    hashing: Hashing,
    inline_bytes_max: usize,
    inline_limit: InlineLimit,
    upload_memory: MemoryBudget,
    download_memory: MemoryBudget,
}

/// A completely received upload body.
#[derive(Debug)]
pub(crate) struct ReceivedData {
    pub(crate) bytes: u64,
    pub(crate) digests: ComputedDigests,
    pub(crate) inline: Bytes,
    pub(crate) stored: Option<UncommittedData>,
    /// Set if the data is encrypted.
    pub(crate) sealer: Option<Sealer>,
}

/// Data on disks that no object references yet.
#[derive(Debug)]
pub(crate) struct UncommittedData {
    pub(crate) stored: StoredData,
    intent: WriteIntent,
}

/// An error while receiving an upload body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError<E> {
    /// The client failed, or its data did not match what it declared.
    #[error("could not receive the data")]
    Sender(#[source] E),
    /// Writing a block failed.
    #[error(transparent)]
    Storage(#[from] BlockError),
    /// The write intent could not be committed.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

impl DataStore {
    pub(crate) fn new(blocks: Blocks, commits: Commits, hashing: Hashing, inline_limit: InlineLimit) -> Self {
        Self {
            blocks,
            intents: WriteIntents::new(commits),
            hashing,
            inline_bytes_max: INLINE_BYTES_MAX,
            inline_limit,
            upload_memory: MemoryBudget::default(),
            download_memory: MemoryBudget::default(),
        }
    }

    /// The same storage, for uploads of the system project.
    pub(crate) fn for_system(&self) -> Self {
        Self { inline_bytes_max: SYSTEM_INLINE_BYTES_MAX, ..self.clone() }
    }

    /// The time of the process whose clock is furthest behind.
    pub(crate) fn earliest_unix_ms(&self) -> u64 {
        self.blocks.disks().peers().earliest_unix_ms().min(clock::earliest_unix_ms())
    }

    pub(crate) fn disks(&self) -> &super::disks::Disks {
        self.blocks.disks()
    }

    /// Streams a range of an object's data.
    pub(crate) fn read(
        &self,
        head: &Head,
        range: Range<u64>,
        key: Option<ObjectKey>,
    ) -> impl Stream<Item = Result<Bytes, BlockError>> + Send + Sync + use<> {
        let blocks = self.blocks.clone();
        let is_small = range.end.saturating_sub(range.start) <= PIECE_BYTES_MAX;
        let min_bytes = READ_BYTES / 2;
        let reservation =
            self.download_memory.reserve(if is_small { min_bytes } else { READ_BYTES }, min_bytes);
        let concurrency = reservation.bytes / min_bytes;
        let copied = head.stored().filter(|(_, stored)| !stored.key_id.is_empty());
        let key_ids: BTreeMap<_, _> = copied.map(|(data, stored)| (data, stored.key_id.clone())).collect();
        let read = move |(block, part): (Block, _)| {
            let key_id = key_ids.get(&block.data).cloned();
            let _keep_reserved = &reservation;
            let blocks = blocks.clone();
            let key = key.clone();
            async move {
                match key {
                    Some(key) => read_sealed(&blocks, block, part, &key, key_id).await,
                    None => blocks.read(block, part).await,
                }
            }
        };
        SyncStream::new(stream::iter(pieces(head, range)).map(read).buffered(concurrency))
    }
}

/// Reads and decrypts a range of a block. `block.bytes` is the plaintext length.
async fn read_sealed(
    blocks: &Blocks,
    block: Block,
    part: Range<usize>,
    key: &ObjectKey,
    key_id: Option<Bytes>,
) -> Result<Bytes, BlockError> {
    let (first, stored) = encryption::ciphertext_range(&part, block.bytes);
    let sealed = Block { bytes: encryption::sealed_bytes(block.bytes), ..block };
    let ciphertext = blocks.read(sealed, stored).await?;
    let plaintext = key
        .derive_key(key_id.as_deref().unwrap_or(&block.data.0))?
        .open(first_piece_of_block(block.number) + first as u64, &ciphertext)?;
    let start = first * encryption::PIECE_BYTES;
    Ok(plaintext.slice(part.start - start..part.end - start))
}

impl ReceivedData {
    /// The hash from which the object's ETag is derived.
    pub(crate) fn hash(&self) -> Bytes {
        let md5 = &self.digests.md5;
        match self.sealer.as_ref().filter(|sealer| sealer.info.key.is_empty()) {
            Some(sealer) => sealer.key.blind(md5),
            None => Bytes::copy_from_slice(md5),
        }
    }
}

/// Splits an object range into block ranges, in order.
fn pieces(head: &Head, range: Range<u64>) -> impl Iterator<Item = (Block, Range<usize>)> + use<> {
    let mut end = 0;
    let parts = head.stored().filter_map(|(data, stored)| {
        let start = end;
        end += stored.bytes;
        let overlap = range.start.max(start)..range.end.min(end);
        (!overlap.is_empty()).then(|| (data, stored.clone(), overlap.start - start..overlap.end - start))
    });
    let parts: Vec<_> = parts.collect();
    parts.into_iter().flat_map(|(data, stored, overlap)| {
        let mut offset = overlap.start;
        iter::from_fn(move || {
            let piece = piece_at(data, &stored, offset..overlap.end)?;
            offset += piece.1.len() as u64;
            Some(piece)
        })
    })
}

/// Returns the first piece of `range`, or `None` if the range is empty.
fn piece_at(data: DataId, stored: &StoredData, range: Range<u64>) -> Option<(Block, Range<usize>)> {
    if range.is_empty() {
        return None;
    }
    let block_bytes = u64::from(stored.block_bytes.max(1));
    let number = range.start / block_bytes;
    let block_offset = range.start % block_bytes;
    let block_end = block_bytes.min(stored.bytes - (range.start - block_offset));
    // Piece boundaries do not depend on where the read starts.
    let piece_bytes = block_bytes.div_ceil(block_bytes.div_ceil(PIECE_BYTES_MAX));
    let piece_end = block_offset + piece_bytes - block_offset % piece_bytes;
    let range_end = block_offset + range.end - range.start;
    let end = piece_end.min(block_end).min(range_end);
    let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let number = u32::try_from(number).unwrap_or(u32::MAX);
    let block = Block { data, number, code: stored.code().into(), bytes: bytes(block_end) };
    Some((block, bytes(block_offset)..bytes(end)))
}

impl UncommittedData {
    /// Makes `change` remove the data's write intent. The commit fails if the data has already been
    /// garbage-collected.
    pub(crate) fn claim(&self, change: &mut Change) {
        self.intent.claim(change);
    }

    /// Schedules the data for deletion after the grace period. Writes to slow disks may still be in flight,
    /// and would leak if they arrived after the deletion.
    pub(crate) fn discard(&self, change: &mut Change) {
        self.claim(change);
        schedule_deletion(&GarbageRecord::new(&[self.intent.data], self.stored.bytes), change);
    }
}

/// Queues the data of a replaced or deleted object for garbage collection. Shared data only loses a
/// reference.
pub(crate) fn release_data(head: &Head, change: &mut Change) {
    let data: Vec<_> = head.stored().map(|(data, _)| data).collect();
    let garbage = GarbageRecord::new(&data, head.summary.bytes);
    match data.first() {
        Some(first) if head.details.is_shared => {
            change.writes.push(put_garbage(&keys::released(*first, rand::random()), &garbage));
        }
        _ => schedule_deletion(&garbage, change),
    }
}

/// Records data as garbage, to be deleted after the grace period.
pub(crate) fn schedule_deletion(garbage: &GarbageRecord, change: &mut Change) {
    if let Some(first) = garbage.data.first() {
        let key = keys::garbage(clock::unix_s() + GRACE_S, DataId(first.into_bytes()));
        change.writes.push(put_garbage(&key, garbage));
    }
}

fn put_garbage(key: &str, garbage: &GarbageRecord) -> Write {
    // Encoding cannot fail: the record holds only IDs and numbers.
    Write::Put { key: key.to_owned(), value: metadata_store::encode(garbage).unwrap_or_default() }
}

impl From<ErasureCode> for StoredCode {
    fn from(code: ErasureCode) -> Self {
        match code {
            ErasureCode::Copies => Self::Copies,
            ErasureCode::TwoAndOne | ErasureCode::PaddedTwoAndOne => Self::TwoAndOne,
            ErasureCode::FourAndTwo => Self::FourAndTwo,
        }
    }
}

impl From<StoredCode> for ErasureCode {
    fn from(stored_code: StoredCode) -> Self {
        match stored_code {
            StoredCode::Copies => Self::Copies,
            StoredCode::TwoAndOne => Self::TwoAndOne,
            StoredCode::FourAndTwo => Self::FourAndTwo,
        }
    }
}

#[cfg(test)]
mod tests;
