//! Reads blocks in whichever code and on whichever disks they are.
//!
//! A read tries the disks that the map assigns, local ones first, and reconstructs missing shards. Before it
//! fails, it asks every disk for every shard of every code.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use lightningstor_extents::BLOCK_BYTES_MAX;
use tokio::time::timeout;

use super::{Block, BlockError, Blocks};
use crate::storage::{
    cluster::View,
    disks::DiskError,
    placement::{ErasureCode, Piece, Slot, State, is_readable_as},
    shards::ShardId,
};

/// How long a read waits for one disk before it tries others.
const SHARD_READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a read waits for the assigned disks of one code.
const ASSIGNED_TIMEOUT: Duration = Duration::from_secs(5);
/// How long each search waits for a disk. The second also finds a block that moved during the first.
const SEARCH_TIMEOUTS: [Duration; 2] = [SHARD_READ_TIMEOUT, Duration::from_secs(15)];

/// The part of a block to read.
#[derive(Debug, Clone)]
enum Selection {
    Range {
        block_bytes: usize,
        range: Range<usize>,
    },
    /// The whole block, with the zero padding of its last data shard.
    Whole,
}

/// The pieces that a read may use.
struct Sources<'a> {
    view: &'a View,
    id: ShardId,
    pieces: &'a [Piece],
    /// The pieces are known to exist. Otherwise the map assigns them.
    are_found: bool,
}

fn lost(id: ShardId) -> BlockError {
    BlockError::Lost { data: id.data, number: id.number }
}

impl Blocks {
    /// Reads a range of a block.
    pub(crate) async fn read(&self, block: Block, range: Range<usize>) -> Result<Bytes, BlockError> {
        let range = range.start.min(block.bytes)..range.end.min(block.bytes);
        let result =
            self.read_selection(block.shard(0), &Selection::Range { block_bytes: block.bytes, range }).await;
        result.inspect_err(|_error| self.record_failed_read())
    }

    /// Reads the whole block that a shard belongs to. Zeros may follow it.
    pub(crate) async fn read_whole_block(&self, id: ShardId) -> Result<Bytes, BlockError> {
        self.read_selection(id, &Selection::Whole).await
    }

    async fn read_selection(&self, id: ShardId, selection: &Selection) -> Result<Bytes, BlockError> {
        let view = self.disks.cluster().view();
        let converted = self.scheme(&view).conversion(id.code, &view.topology).filter(|_| !id.is_manifest());
        let fallback = Some(ErasureCode::Copies).filter(|code| *code != id.code && Some(*code) != converted);
        for code in converted.into_iter().chain([id.code]).chain(fallback) {
            let pieces = self.assigned_pieces(&view, id.group(), code);
            let sources = Sources { view: &view, id, pieces: &pieces, are_found: false };
            if let Ok(data) = self.read_as(&sources, code, selection).await {
                return Ok(data);
            }
        }
        for search_timeout in SEARCH_TIMEOUTS {
            let view = self.disks.cluster().view();
            let pieces = self.search(&view, id, search_timeout).await;
            let sources = Sources { view: &view, id, pieces: &pieces, are_found: true };
            if let Ok(data) = self.read_found(&sources, selection).await {
                return Ok(data);
            }
        }
        Err(lost(id))
    }

    /// The pieces that responsive disks should have. Backfilling disks come last; otherwise local disks come
    /// first.
    fn assigned_pieces(&self, view: &View, group: usize, code: ErasureCode) -> Vec<Piece> {
        let mut pieces = Vec::new();
        for (index, slot) in view.indexed_map.groups()[group].iter().enumerate() {
            if let Some((Slot { disk, is_filling, former }, shard)) = slot.zip(code.shard_of(index)) {
                pieces.push((is_filling, Piece { disk, code, shard }));
                pieces.extend(former.map(|disk| (false, Piece { disk, code, shard })));
            }
        }
        pieces.retain(|(_, piece)| !self.disks.is_unresponsive(view.ids[piece.disk]));
        pieces.sort_by_key(|(is_filling, piece)| (*is_filling, !self.disks.is_local(view.ids[piece.disk])));
        pieces.into_iter().map(|(_, piece)| piece).collect()
    }

    /// Asks the disks for their pieces of a block. A short search skips the unresponsive ones.
    pub(crate) async fn search(&self, view: &View, id: ShardId, search_timeout: Duration) -> Vec<Piece> {
        self.search_all(view, &[id], search_timeout).await.swap_remove(0)
    }

    /// Like [`Self::search`] for each of several blocks, with one request per disk.
    pub(crate) async fn search_all(
        &self,
        view: &View,
        ids: &[ShardId],
        search_timeout: Duration,
    ) -> Vec<Vec<Piece>> {
        let mut shards = Vec::new();
        for (index, id) in ids.iter().enumerate() {
            for code in ErasureCode::ALL {
                shards.extend(code.shards().map(|shard| (index, ShardId { code, shard, ..*id })));
            }
        }
        let blocks: Vec<_> = shards.iter().map(|(_, shard)| shard.on_disk()).collect();
        let find = async |disk: usize| {
            let is_skipped = view.topology.members()[disk].state == State::Offline
                || search_timeout <= SHARD_READ_TIMEOUT && self.disks.is_unresponsive(view.ids[disk]);
            if is_skipped {
                return None;
            }
            timeout(search_timeout, self.disks.find(view.ids[disk], &blocks)).await.ok()?.ok()
        };
        let mut pieces = vec![Vec::new(); ids.len()];
        for (disk, presence) in join_all((0..view.ids.len()).map(&find)).await.into_iter().enumerate() {
            let present =
                shards.iter().zip(presence.unwrap_or_default()).filter(|(_, is_present)| *is_present);
            for ((index, shard), _) in present {
                pieces[*index].push(shard.piece(disk));
            }
        }
        pieces
    }

    /// Returns the content of each of the `targets`, which have one code, from a block's existing `pieces`.
    pub(crate) async fn derive(
        &self,
        view: &View,
        id: ShardId,
        pieces: &[Piece],
        targets: &[Piece],
    ) -> Result<Vec<Bytes>, BlockError> {
        let Some(&Piece { code, shard, .. }) = targets.first() else { return Ok(Vec::new()) };
        let sources = Sources { view, id, pieces, are_found: true };
        let whole = 0..BLOCK_BYTES_MAX;
        let result = if code == ErasureCode::Copies {
            self.read_shard(&sources, code, shard, whole).await.map(|data| vec![data; targets.len()])
        } else {
            try_join_all(
                targets.iter().map(|target| self.read_shard(&sources, code, target.shard, whole.clone())),
            )
            .await
        };
        // Without the block's exact length, only the codes of conversions can be derived from another.
        if result.is_ok() || code != code.for_conversion() {
            return result;
        }
        let shards = code.encode(&self.read_found(&sources, &Selection::Whole).await?)?;
        Ok(targets.iter().map(|target| shards[usize::from(target.shard)].clone()).collect())
    }

    async fn read_found(&self, sources: &Sources<'_>, selection: &Selection) -> Result<Bytes, BlockError> {
        for code in ErasureCode::ALL {
            if let Ok(data) = self.read_as(sources, code, selection).await {
                return Ok(data);
            }
        }
        Err(lost(sources.id))
    }

    async fn read_as(
        &self,
        sources: &Sources<'_>,
        code: ErasureCode,
        selection: &Selection,
    ) -> Result<Bytes, BlockError> {
        let ranges: Vec<_> = match selection {
            Selection::Range { block_bytes, range } => {
                code.shard_ranges(*block_bytes, range.clone()).collect()
            }
            Selection::Whole => {
                code.shards().take(code.data_shards()).map(|shard| (shard, 0..BLOCK_BYTES_MAX)).collect()
            }
        };
        let reads = ranges.into_iter().map(|(shard, part)| self.read_shard(sources, code, shard, part));
        let mut parts = try_join_all(reads).await?;
        let data = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
        match selection {
            Selection::Range { range, .. } if data.len() != range.len() => Err(lost(sources.id)),
            _ => Ok(data),
        }
    }

    /// Reads a range of a shard, clamped to its length, or reconstructs it from other shards.
    async fn read_shard(
        &self,
        sources: &Sources<'_>,
        code: ErasureCode,
        shard: u8,
        part: Range<usize>,
    ) -> Result<Bytes, BlockError> {
        let Sources { view, id, pieces, are_found } = *sources;
        let mut remaining = Vec::new();
        let mut is_missing = false;
        for piece in pieces {
            if piece.code == code && piece.shard == shard {
                let read = self.disks.read_fail_fast(view.ids[piece.disk], id.of_piece(*piece), part.clone());
                match timeout(SHARD_READ_TIMEOUT, read).await {
                    Ok(Ok(data)) => return Ok(data),
                    Ok(Err(DiskError::Missing)) => is_missing = true,
                    Ok(Err(DiskError::Damaged)) => {}
                    _ => remaining.push(*piece),
                }
            } else if piece.code == code {
                remaining.push(*piece);
            }
        }
        // The block has probably not been converted yet.
        let is_wrong_code = is_missing && !are_found && code != id.code;
        let has_shard = remaining.iter().any(|piece| piece.shard == shard);
        if is_wrong_code || !has_shard && !is_readable_as(&remaining, code) {
            return Err(lost(id));
        }
        let columns = ErasureCode::columns(&part);
        let sources = Sources { pieces: &remaining, ..*sources };
        let gather = self.gather(&sources, shard, &columns);
        let limit = if are_found { Duration::MAX } else { ASSIGNED_TIMEOUT };
        let data = timeout(limit, gather).await.map_err(|_elapsed| lost(id))??;
        let offset = |position: usize| (position - columns.start).min(data.len());
        Ok(data.slice(offset(part.start)..offset(part.end)))
    }

    /// Reads pieces of one code concurrently, until the shard is among them or can be reconstructed.
    async fn gather(
        &self,
        sources: &Sources<'_>,
        shard: u8,
        columns: &Range<usize>,
    ) -> Result<Bytes, BlockError> {
        let read = async |piece: Piece| {
            let disk = sources.view.ids[piece.disk];
            (piece, self.disks.read(disk, sources.id.of_piece(piece), columns.clone()).await)
        };
        let mut reads: FuturesUnordered<_> = sources.pieces.iter().copied().map(&read).collect();
        let mut shards = BTreeMap::new();
        while let Some((piece, result)) = reads.next().await {
            let Ok(data) = result else { continue };
            shards.insert(piece.shard, data);
            if piece.shard == shard || shards.len() == piece.code.data_shards() {
                return Ok(piece.code.reconstruct(&shards, shard)?);
            }
        }
        Err(lost(sources.id))
    }
}
