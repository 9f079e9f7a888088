//! Receives uploads. Small data is stored inline in the head; larger data is written to disks block by block.

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use lightningstor_extents::{BLOCK_BYTES_MAX, Buffer};

use super::{DataStore, ReceiveError, ReceivedData, UncommittedData};
use crate::{
    metadata::head::{StoredCode, StoredData},
    storage::{
        blocks::{Block, BlockError},
        digests::Digests,
        encryption::{self, Sealer, first_piece_of_block},
    },
};

/// The block size for small uploads, and when memory is scarce.
const SMALL_BLOCK_BYTES: usize = 1 << 20;

/// Splits an upload body into blocks while updating its checksums.
struct BodyReader<S> {
    body: S,
    /// Bytes received but not yet consumed.
    rest: Bytes,
    digests: Digests,
}

impl<S: Stream<Item = Result<Bytes, E>> + Unpin, E> BodyReader<S> {
    /// Returns up to `bytes_max` further bytes, or `None` at the end of the body.
    async fn next_piece(&mut self, bytes_max: usize) -> Result<Option<Bytes>, ReceiveError<E>> {
        if self.rest.is_empty() {
            let Some(chunk) = self.body.next().await else { return Ok(None) };
            self.rest = chunk.map_err(ReceiveError::Sender)?;
            self.digests.update(&self.rest);
        }
        Ok(Some(self.rest.split_to(self.rest.len().min(bytes_max))))
    }

    /// Reads `bytes_max` bytes, or the whole body if it is shorter.
    async fn read_prefix(&mut self, bytes_max: usize) -> Result<Bytes, ReceiveError<E>> {
        let mut prefix = BytesMut::new();
        while prefix.len() < bytes_max
            && let Some(piece) = self.next_piece(bytes_max - prefix.len()).await?
        {
            prefix.extend_from_slice(&piece);
        }
        Ok(prefix.freeze())
    }

    /// Reads until `buf` is full or the body ends. Returns the number of bytes read.
    async fn fill(&mut self, buf: &mut [u8]) -> Result<usize, ReceiveError<E>> {
        let mut filled = 0;
        while filled < buf.len()
            && let Some(bytes) = self.next_piece(buf.len() - filled).await?
        {
            buf[filled..filled + bytes.len()].copy_from_slice(&bytes);
            filled += bytes.len();
        }
        Ok(filled)
    }

    /// Reads the next block, which is short at the end of the body. `buffer` already holds `filled` bytes,
    /// and grows to a full block if necessary.
    async fn read_block(
        &mut self,
        mut buffer: Buffer,
        mut filled: usize,
        block_bytes: usize,
    ) -> Result<Bytes, ReceiveError<E>> {
        loop {
            filled += self.fill(&mut buffer.as_mut()[filled..]).await?;
            if filled < buffer.as_ref().len() || filled == block_bytes {
                buffer.truncate(filled);
                return Ok(buffer.freeze());
            }
            let mut full_block = Buffer::new(block_bytes);
            full_block.as_mut()[..filled].copy_from_slice(buffer.as_ref());
            buffer = full_block;
        }
    }
}

impl DataStore {
    /// Receives an upload body. On return the data is durable on disks, unless it is small enough to be
    /// inline.
    pub(crate) async fn receive<E>(
        &self,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
        declared_bytes: Option<u64>,
        digests: Digests,
        sealer: Option<Sealer>,
    ) -> Result<ReceivedData, ReceiveError<E>> {
        let mut reader = BodyReader { body, rest: Bytes::new(), digests };
        let inline_bytes_max = self.inline_limit.bytes_max(declared_bytes).await.min(self.inline_bytes_max);
        let first = reader.read_prefix(inline_bytes_max + 1).await?;
        let filled = first.len();
        if filled <= inline_bytes_max {
            return receive_inline(&first, reader.digests, sealer);
        }
        let mut guard = self.intents.guard(self.intents.take().await?);
        let data = guard.intent.data;
        let key = sealer.as_ref().map(|sealer| sealer.key.derive_key(&data.0)).transpose();
        let key = key.map_err(BlockError::from)?;
        let plaintext_capacity =
            |block: usize| if key.is_some() { encryption::data_bytes(block) } else { block };
        let is_small = declared_bytes
            .is_some_and(|declared_bytes| declared_bytes <= plaintext_capacity(SMALL_BLOCK_BYTES) as u64);
        let preferred_bytes = if is_small { SMALL_BLOCK_BYTES } else { BLOCK_BYTES_MAX };
        let reservation = self.upload_memory.reserve(preferred_bytes, SMALL_BLOCK_BYTES);
        let block_bytes = plaintext_capacity(reservation.bytes);
        let code = self.blocks.code();
        let hashing = self.hashing.stream();
        let mut number = 0;
        let mut bytes = 0;
        // Size the buffer by the declared length, since a full block per small upload would waste memory. The
        // extra byte detects the end of the body.
        let expected = declared_bytes
            .and_then(|declared_bytes| usize::try_from(declared_bytes).ok())
            .unwrap_or(usize::MAX);
        let mut buffer = Buffer::new(expected.saturating_add(1).clamp(filled + 1, block_bytes));
        buffer.as_mut()[..filled].copy_from_slice(&first);
        let mut filled = filled;
        drop(first);
        loop {
            let plaintext = reader.read_block(buffer, filled, block_bytes).await?;
            if plaintext.is_empty() {
                break;
            }
            let is_last = plaintext.len() < block_bytes;
            self.intents.renew(&mut guard.intent).await?;
            bytes += plaintext.len() as u64;
            let md5 = std::mem::take(&mut reader.digests.md5);
            let to_hash = plaintext.clone();
            let payload = match &key {
                Some(key) => key.seal(first_piece_of_block(number), &plaintext).map_err(BlockError::from)?,
                None => plaintext,
            };
            let write = self.blocks.write(Block { data, number, code, bytes: payload.len() }, &payload);
            let (md5, write_result) = hashing.update(md5, to_hash, write).await;
            reader.digests.md5 = md5;
            write_result?;
            number += 1;
            if is_last {
                break;
            }
            drop(payload);
            buffer = Buffer::new(block_bytes);
            filled = 0;
        }
        let block_bytes = u32::try_from(block_bytes).unwrap_or(u32::MAX);
        let data_id = Bytes::copy_from_slice(&data.0);
        let stored = StoredData {
            data_id,
            bytes,
            block_bytes,
            code: StoredCode::from(code).into(),
            key_id: Bytes::new(),
        };
        let stored = Some(UncommittedData { stored, intent: guard.finish() });
        let digests = reader.digests.finish();
        Ok(ReceivedData { bytes, digests, inline: Bytes::new(), stored, sealer })
    }
}

/// Prepares small data for inline storage.
fn receive_inline<E>(
    data: &Bytes,
    mut digests: Digests,
    sealer: Option<Sealer>,
) -> Result<ReceivedData, ReceiveError<E>> {
    digests.update_md5(data);
    let sealed = sealer.as_ref().map(|sealer| sealer.seal_inline(data)).transpose();
    let inline = sealed.map_err(BlockError::from)?.unwrap_or_else(|| data.clone());
    Ok(ReceivedData { bytes: data.len() as u64, digests: digests.finish(), inline, stored: None, sealer })
}
