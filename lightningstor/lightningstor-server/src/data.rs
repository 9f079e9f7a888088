//! Data of objects on its way to and from disks. `arriving` is the way there.

mod ingest;
mod intents;
mod manifest;
mod memory_budget;

use std::{iter, ops::Range};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use lightningstor_extents::DataId;
use metadata_store::Write;
use sync_wrapper::SyncStream;

pub(crate) use self::manifest::Manifest;
use self::{
    intents::{WriteIntent, WriteIntents},
    memory_budget::MemoryBudget,
};
use crate::{
    blocks::{Block, BlockError, Blocks},
    clock,
    commits::{Change, Commits, Refused},
    digests::Computed,
    encryption::{self, ObjectKey, Sealer, first_of_block},
    hashing::Hashing,
    metadata::{
        head::{Head, KeptAs, Stored},
        keys,
        records::DeadRecord,
    },
    placement::ErasureCode,
};

/// Data of so many bytes is a part of the head.
pub(crate) const INLINE_BYTES_MAX: usize = 8 << 10;
/// The same for the system project. It has no metadata budget, and tenants decide how small their backup chunks are.
const SYSTEM_INLINE_BYTES_MAX: usize = 256;
/// Blocks are read in equal pieces of at most so much. Their data is hashed and encrypted 64 KiB at a time, and no piece ends in the
/// middle of those.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// What a download has in memory: a piece that is being sent, and one that is read ahead.
const READ_BYTES: usize = 2 << 20;
/// Data that is not needed any more stays for those who are still reading it.
pub(crate) const GRACE_S: u64 = 600;

/// Where data is.
#[derive(Debug, Clone)]
pub(crate) struct Data {
    blocks: Blocks,
    notes: WriteIntents,
    hashing: Hashing,
    inline_bytes_max: usize,
    /// Memory of uploads, and of downloads.
    arriving: MemoryBudget,
    leaving: MemoryBudget,
}

/// Data that has arrived.
#[derive(Debug)]
pub(crate) struct Arrived {
    pub(crate) bytes: u64,
    pub(crate) computed: Computed,
    pub(crate) inline: Bytes,
    pub(crate) stored: Option<Kept>,
    /// What has encrypted it.
    pub(crate) sealer: Option<Sealer>,
}

/// Data on disks that no object has yet.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) stored: Stored,
    note: WriteIntent,
}

/// Why data did not arrive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArrivalError<E> {
    /// The sender failed, or sent something else than announced.
    #[error("the data did not arrive")]
    Sender(#[source] E),
    /// It cannot be kept.
    #[error(transparent)]
    Kept(#[from] BlockError),
    /// It could not be announced.
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl Data {
    pub(crate) fn new(blocks: Blocks, commits: Commits, hashing: Hashing) -> Self {
        Self {
            blocks,
            notes: WriteIntents::new(commits),
            hashing,
            inline_bytes_max: INLINE_BYTES_MAX,
            arriving: MemoryBudget::default(),
            leaving: MemoryBudget::default(),
        }
    }

    /// The same storage, for uploads of the system project.
    pub(crate) fn for_system(&self) -> Self {
        Self { inline_bytes_max: SYSTEM_INLINE_BYTES_MAX, ..self.clone() }
    }

    /// The time of the process whose clock is furthest behind.
    pub(crate) fn earliest_unix_ms(&self) -> u64 {
        self.blocks.disks().peers().earliest_unix_ms()
    }

    /// Reads a part of an object's data, as a stream of pieces.
    pub(crate) fn read(
        &self,
        head: &Head,
        range: Range<u64>,
        key: Option<ObjectKey>,
    ) -> impl Stream<Item = Result<Bytes, BlockError>> + Send + Sync + use<> {
        let blocks = self.blocks.clone();
        let is_small = range.end.saturating_sub(range.start) <= PIECE_BYTES_MAX;
        let least = READ_BYTES / 2;
        let share = self.leaving.take(if is_small { least } else { READ_BYTES }, least);
        let at_once = share.bytes / least;
        let read = move |(block, part)| {
            let _until_the_end = &share;
            let (blocks, key) = (blocks.clone(), key.clone());
            async move {
                match key {
                    Some(key) => read_sealed(&blocks, block, part, &key).await,
                    None => blocks.read(block, part).await,
                }
            }
        };
        SyncStream::new(stream::iter(pieces(head, range)).map(read).buffered(at_once))
    }
}

/// Reads a part of a block whose data is encrypted. `block` is as long as its data.
async fn read_sealed(
    blocks: &Blocks,
    block: Block,
    part: Range<usize>,
    key: &ObjectKey,
) -> Result<Bytes, BlockError> {
    let (first, stored) = encryption::pieces(&part, block.bytes);
    let sealed = Block { bytes: encryption::sealed_bytes(block.bytes), ..block };
    let read = blocks.read(sealed, stored).await?;
    let opened = key.of(&block.data.0)?.open(first_of_block(block.number) + first as u64, &read)?;
    let start = first * encryption::PIECE_BYTES;
    Ok(opened.slice(part.start - start..part.end - start))
}

impl Arrived {
    /// The hash that the object's ETag is made of.
    pub(crate) fn hash(&self) -> Bytes {
        let md5 = &self.computed.md5;
        match self.sealer.as_ref().filter(|sealer| sealer.sealed.key.is_empty()) {
            Some(sealer) => sealer.key.blind(md5),
            None => Bytes::copy_from_slice(md5),
        }
    }
}

/// Which parts of which blocks a part of an object is, in order.
fn pieces(head: &Head, range: Range<u64>) -> impl Iterator<Item = (Block, Range<usize>)> + use<> {
    let mut end = 0;
    let parts = head.stored().filter_map(|(data, stored)| {
        let start = end;
        end += stored.bytes;
        let own = range.start.max(start)..range.end.min(end);
        (!own.is_empty()).then(|| (data, stored.clone(), own.start - start..own.end - start))
    });
    let parts: Vec<_> = parts.collect();
    parts.into_iter().flat_map(|(data, stored, own)| {
        let mut at = own.start;
        iter::from_fn(move || {
            let piece = piece_at(data, &stored, at..own.end)?;
            at += piece.1.len() as u64;
            Some(piece)
        })
    })
}

/// The first piece of a part of some data; `None`: nothing is left.
fn piece_at(data: DataId, stored: &Stored, range: Range<u64>) -> Option<(Block, Range<usize>)> {
    if range.is_empty() {
        return None;
    }
    let block_bytes = u64::from(stored.block_bytes.max(1));
    let (number, within) = (range.start / block_bytes, range.start % block_bytes);
    let block_end = block_bytes.min(stored.bytes - (range.start - within));
    // Pieces end at the same places wherever reading begins.
    let piece_bytes = block_bytes.div_ceil(block_bytes.div_ceil(PIECE_BYTES_MAX));
    let end =
        (within + piece_bytes - within % piece_bytes).min(block_end).min(within + range.end - range.start);
    let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let number = u32::try_from(number).unwrap_or(u32::MAX);
    let block = Block { data, number, code: stored.code().into(), bytes: bytes(block_end) };
    Some((block, bytes(within)..bytes(end)))
}

impl Kept {
    /// Adds to a change what claims the data from the dead. The change is refused if the data was deleted meanwhile.
    pub(crate) fn claim(&self, change: &mut Change) {
        self.note.claim(change);
    }

    /// Nobody wants the data. It stays for a while: its last blocks may still be on their way to disks that are slow, and would stay
    /// there for ever if they came after it was deleted.
    pub(crate) fn give_up(&self, change: &mut Change) {
        self.claim(change);
        bury_data(&DeadRecord::of(&[self.note.data], self.stored.bytes), change);
    }
}

/// The change that replaces or deletes an object leaves its data to the dead, unless others may have it as well.
pub(crate) fn bury(head: &Head, change: &mut Change) {
    let data: Vec<_> = head.stored().map(|(data, _)| data).collect();
    let dead = DeadRecord::of(&data, head.listed.bytes);
    match data.first() {
        Some(first) if head.details.is_shared => {
            change.writes.push(put_dead(&keys::released(*first, rand::random()), &dead));
        }
        _ => bury_data(&dead, change),
    }
}

/// Leaves data to the dead.
pub(crate) fn bury_data(dead: &DeadRecord, change: &mut Change) {
    if let Some(first) = dead.data.first() {
        change
            .writes
            .push(put_dead(&keys::dead(clock::unix_s() + GRACE_S, DataId(first.into_bytes())), dead));
    }
}

fn put_dead(key: &str, dead: &DeadRecord) -> Write {
    // Ids and numbers: there is nothing that JSON could not say.
    Write::Put { key: key.to_owned(), value: metadata_store::encode(dead).unwrap_or_default() }
}

impl From<ErasureCode> for KeptAs {
    fn from(code: ErasureCode) -> Self {
        match code {
            ErasureCode::Copies => Self::Copies,
            ErasureCode::TwoAndOne => Self::TwoAndOne,
            ErasureCode::FourAndTwo => Self::FourAndTwo,
        }
    }
}

impl From<KeptAs> for ErasureCode {
    fn from(kept: KeptAs) -> Self {
        match kept {
            KeptAs::Copies => Self::Copies,
            KeptAs::TwoAndOne => Self::TwoAndOne,
            KeptAs::FourAndTwo => Self::FourAndTwo,
        }
    }
}

#[cfg(test)]
mod tests;
