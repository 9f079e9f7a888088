//! Writes new blocks to the disks that an [`Upload`] chooses.
//!
//! Once a block is durable, the write waits briefly for the remaining disks, and later prompts their repair.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, timeout};

use super::{Block, BlockError, Blocks};
use crate::storage::{
    cluster::View,
    disks::DiskError,
    placement::{Condition, ErasureCode, GROUPS, Piece, Rejection, State, Upload},
};

/// How long a write waits for a further disk once the block is durable.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// A disk that takes this much longer than another is replaced by a spare.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Blocks {
    /// Writes a new block durably, as copies if too few disks can take its shards.
    pub(crate) async fn write(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let may_copy = || block.code != ErasureCode::Copies && self.disks.all_support_replica_fallback();
        match self.write_pieces(block, data).await {
            Err(BlockError::NoQuorum { .. } | BlockError::Full) if may_copy() => {}
            outcome => return outcome,
        }
        self.write_pieces(Block { code: ErasureCode::Copies, ..block }, data).await
    }

    /// Starts to place a block of `block_bytes`, with what is known about each disk.
    pub(super) fn upload<'a>(
        &self,
        view: &'a View,
        group: usize,
        code: ErasureCode,
        block_bytes: usize,
    ) -> Upload<'a> {
        let conditions = self.conditions(view, code, block_bytes);
        Upload::new(&view.topology, &view.indexed_map, group, code, conditions)
    }

    /// Checks that every group would take a block, with each disk in the condition that `suppose` returns.
    pub(crate) fn check_uploads(
        &self,
        view: &View,
        block_bytes: usize,
        suppose: impl Fn(usize, Condition) -> Condition,
    ) -> Result<(), Rejection> {
        let codes = [self.scheme(view).target(&view.topology), ErasureCode::Copies];
        let [as_target, as_copies] = codes.map(|code| {
            let actual = self.conditions(view, code, block_bytes).into_iter().enumerate();
            let supposed: Vec<_> = actual.map(|(disk, condition)| suppose(disk, condition)).collect();
            move |group| {
                Upload::new(&view.topology, &view.indexed_map, group, code, supposed.clone()).next_writes()
            }
        });
        for group in 0..GROUPS {
            as_target(group).or_else(|_rejection| as_copies(group))?;
        }
        Ok(())
    }

    fn conditions(&self, view: &View, code: ErasureCode, block_bytes: usize) -> Vec<Condition> {
        let piece_bytes = code.shard_bytes(block_bytes) as u64;
        let conditions = view.ids.iter().zip(view.topology.members()).map(|(disk, member)| {
            if member.state == State::Offline || !self.disks.is_writable(*disk) {
                return Condition::Off;
            }
            let free_bytes = self.disks.upload_bytes(*disk, piece_bytes).unwrap_or(piece_bytes);
            if free_bytes < piece_bytes { Condition::Full } else { Condition::Ready { free_bytes } }
        });
        conditions.collect()
    }

    async fn write_pieces(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let view = self.disks.cluster().view();
        if view.disks.is_empty() {
            return Err(BlockError::NoDisks);
        }
        let shards = block.code.encode(data)?;
        let id = block.shard(0);
        let mut upload = self.upload(&view, id.group(), block.code, data.len());
        let write = async |piece: Piece| {
            let data = shards[usize::from(piece.shard)].clone();
            (piece.disk, self.disks.write(view.ids[piece.disk], id.of_piece(piece), data, false).await)
        };
        let mut writes = FuturesUnordered::new();
        let mut last_error = None;
        let mut progress_at = None;
        loop {
            match upload.next_writes() {
                Ok(pieces) => writes.extend(pieces.into_iter().map(&write)),
                Err(Rejection::Full) => return Err(BlockError::Full),
                Err(Rejection::Unavailable { available, needed }) => {
                    return Err(BlockError::NoQuorum { available, needed, last_error });
                }
            }
            if upload.pending().is_empty() {
                break;
            }
            match timeout(STRAGGLER_TIMEOUT, writes.next()).await {
                Ok(Some((disk, Ok(())))) => {
                    upload.succeed(disk);
                    progress_at = Some(Instant::now());
                }
                Ok(Some((disk, Err(error)))) => {
                    let is_last_peer = upload.open_domains() <= 2;
                    let condition = match error {
                        DiskError::NoSpace => Condition::Full,
                        // A write that times out does not prove that its node is off.
                        DiskError::Unreachable(_) if is_last_peer && self.answers_ping(&view, disk).await => {
                            Condition::Stalled
                        }
                        _ => Condition::Off,
                    };
                    upload.fail(disk, condition);
                    last_error = Some(error);
                }
                _ if upload.is_durable() => break,
                _ => {
                    let is_stalled =
                        progress_at.is_some_and(|progress_at| progress_at.elapsed() >= STALL_TIMEOUT);
                    for disk in upload.pending() {
                        if self.disks.is_unresponsive(view.ids[disk]) {
                            upload.fail(disk, Condition::Off);
                        } else if is_stalled {
                            upload.fail(disk, Condition::Stalled);
                            progress_at = Some(Instant::now());
                        }
                    }
                }
            }
        }
        if upload.needs_repair() {
            let slots = view.map.groups()[id.group()].iter().flatten();
            self.add_repair_hints(slots.map(|slot| slot.disk), id.group());
        }
        Ok(())
    }

    async fn answers_ping(&self, view: &View, disk: usize) -> bool {
        let address = &view.disks[&view.ids[disk]].address;
        Box::pin(self.disks.peers().ping(address, false, None)).await.is_some()
    }
}
