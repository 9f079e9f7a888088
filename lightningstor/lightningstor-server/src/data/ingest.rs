//! Data that arrives: small data becomes a part of the head, the rest goes to disks, block by block.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use lightningstor_extents::{BLOCK_BYTES_MAX, Buffer};

use super::{ArrivalError, Arrived, Data, Kept};
use crate::{
    blocks::{Block, BlockError},
    digests::Digests,
    encryption::{self, Sealer, first_of_block},
    metadata::head::{KeptAs, Stored},
};

/// Size of blocks where little data comes, or many uploads share the memory.
const SMALL_BLOCK_BYTES: usize = 1 << 20;

/// Data as it is sent.
struct Arriving<S> {
    sent: S,
    /// What has arrived of the next block.
    rest: Bytes,
    digests: Digests,
}

impl<S: Stream<Item = Result<Bytes, E>> + Unpin, E> Arriving<S> {
    /// Fills a buffer as far as data comes; returns how much that is.
    async fn fill(&mut self, into: &mut [u8]) -> Result<usize, ArrivalError<E>> {
        let mut filled = 0;
        while filled < into.len() {
            if self.rest.is_empty() {
                let Some(piece) = self.sent.next().await else { break };
                self.rest = piece.map_err(ArrivalError::Sender)?;
                self.digests.update(&self.rest);
            }
            let next = self.rest.split_to(self.rest.len().min(into.len() - filled));
            into[filled..filled + next.len()].copy_from_slice(&next);
            filled += next.len();
        }
        Ok(filled)
    }

    /// The next block, or all that still comes. `next` has its beginning; if it is too small, a whole block takes its place.
    async fn block(
        &mut self,
        mut next: Buffer,
        mut filled: usize,
        block_bytes: usize,
    ) -> Result<Bytes, ArrivalError<E>> {
        loop {
            filled += self.fill(&mut next.as_mut()[filled..]).await?;
            if filled < next.as_ref().len() || filled == block_bytes {
                next.truncate(filled);
                return Ok(next.freeze());
            }
            let mut whole = Buffer::new(block_bytes);
            whole.as_mut()[..filled].copy_from_slice(next.as_ref());
            next = whole;
        }
    }
}

impl Data {
    /// Receives data, of which so much is announced. On return it is on disks, unless it is small.
    pub(crate) async fn receive<E>(
        &self,
        sent: impl Stream<Item = Result<Bytes, E>> + Unpin,
        announced: Option<u64>,
        digests: Digests,
        sealer: Option<Sealer>,
    ) -> Result<Arrived, ArrivalError<E>> {
        let mut arriving = Arriving { sent, rest: Bytes::new(), digests };
        let mut first = Buffer::new(self.inline_bytes_max + 1);
        let filled = arriving.fill(first.as_mut()).await?;
        if filled <= self.inline_bytes_max {
            first.truncate(filled);
            return inline(&first.freeze(), arriving.digests, sealer);
        }
        let mut guard = self.notes.guard(self.notes.take().await?);
        let data = guard.intent.data;
        let key = sealer.as_ref().map(|sealer| sealer.key.of(&data.0)).transpose();
        let key = key.map_err(BlockError::from)?;
        let room_in = |block: usize| if key.is_some() { encryption::data_bytes(block) } else { block };
        let is_small = announced.is_some_and(|announced| announced <= room_in(SMALL_BLOCK_BYTES) as u64);
        let usual = if is_small { SMALL_BLOCK_BYTES } else { BLOCK_BYTES_MAX };
        let share = self.arriving.take(usual, SMALL_BLOCK_BYTES);
        let block_bytes = room_in(share.bytes);
        let (code, hashing) = (self.blocks.code(), self.hashing.stream());
        let (mut number, mut bytes) = (0, 0);
        // Many may send a little at the same time, so that a whole block for each would be much. The byte more shows where it ends.
        let expected = announced.and_then(|announced| usize::try_from(announced).ok()).unwrap_or(usize::MAX);
        let mut next = Buffer::new(expected.saturating_add(1).clamp(filled + 1, block_bytes));
        next.as_mut()[..filled].copy_from_slice(first.as_ref());
        let mut filled = filled;
        drop(first);
        loop {
            let sent = arriving.block(next, filled, block_bytes).await?;
            if sent.is_empty() {
                break;
            }
            let is_last = sent.len() < block_bytes;
            self.notes.renew(&mut guard.intent).await?;
            bytes += sent.len() as u64;
            let (md5, to_hash) = (std::mem::take(&mut arriving.digests.md5), sent.clone());
            let kept = match &key {
                Some(key) => key.seal(first_of_block(number), &sent).map_err(BlockError::from)?,
                None => sent,
            };
            let written = self.blocks.write(Block { data, number, code, bytes: kept.len() }, &kept);
            let (md5, written) = hashing.update(md5, to_hash, written).await;
            arriving.digests.md5 = md5;
            written?;
            number += 1;
            if is_last {
                break;
            }
            drop(kept);
            (next, filled) = (Buffer::new(block_bytes), 0);
        }
        let block_bytes = u32::try_from(block_bytes).unwrap_or(u32::MAX);
        let data_id = Bytes::copy_from_slice(&data.0);
        let stored = Stored { data_id, bytes, block_bytes, code: KeptAs::from(code).into() };
        let stored = Some(Kept { stored, note: guard.finish() });
        let computed = arriving.digests.finish();
        Ok(Arrived { bytes, computed, inline: Bytes::new(), stored, sealer })
    }
}

/// Small data, for the head.
fn inline<E>(data: &Bytes, mut digests: Digests, sealer: Option<Sealer>) -> Result<Arrived, ArrivalError<E>> {
    digests.hash(data);
    let sealed = sealer.as_ref().map(|sealer| sealer.inline(data)).transpose();
    let inline = sealed.map_err(BlockError::from)?.unwrap_or_else(|| data.clone());
    Ok(Arrived { bytes: data.len() as u64, computed: digests.finish(), inline, stored: None, sealer })
}
