//! Reads and writes blocks across the disks of their placement groups.
//!
//! A write is acknowledged once a quorum of disks has its shards, enough to survive one more loss. It waits
//! briefly for the remaining disks, and later prompts them to repair. A read prefers local, responsive disks,
//! reconstructs missing shards, and tries every disk before it fails.
//!
//! A block may be replicated although its head names an erasure code: it was written while too few disks
//! responded, or re-encoded later.

mod restore;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::storage::placement::{CodeError, ErasureCode, Slot};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use lightningstor_extents::{DataId, DiskId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::storage::{
    cluster::View,
    disks::{DiskError, Disks},
    encryption::CryptoError,
    shards::ShardId,
};

/// How long a write waits for the remaining disks after reaching its quorum.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a read waits for one disk before it tries others.
const SHARD_READ_TIMEOUT: Duration = Duration::from_millis(500);

/// A cloneable handle to the cluster's block storage.
#[derive(Debug, Clone)]
pub(crate) struct Blocks {
    disks: Disks,
    preferred_code: ErasureCode,
    /// The placement groups in which each disk may have missed a write.
    repair_hints: Arc<Mutex<BTreeMap<DiskId, BTreeSet<usize>>>>,
    has_failed_read: Arc<AtomicBool>,
}

/// Describes one block of an object's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) data: DataId,
    pub(crate) number: u32,
    pub(crate) code: ErasureCode,
    pub(crate) bytes: usize,
}

/// An error while reading or writing a block.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    #[error("no disks are available")]
    NoDisks,
    #[error("too few disks have free space to store the data redundantly")]
    Full,
    #[error("the data was written to {written} disks, but {needed} are required")]
    NoQuorum {
        written: usize,
        needed: usize,
        #[source]
        last_error: DiskError,
    },
    #[error("block {number} of data {data} is not on any reachable disk")]
    Lost { data: DataId, number: u32 },
    #[error(transparent)]
    Code(#[from] CodeError),
    #[error(transparent)]
    Decryption(#[from] CryptoError),
}

impl Block {
    pub(crate) fn shard(self, shard: u8) -> ShardId {
        ShardId { data: self.data, number: self.number, code: self.code, shard }
    }
}

/// The number of disks that must store a block before it is acknowledged: its data shards plus half of the
/// redundant ones.
fn write_quorum(code: ErasureCode, disks: usize) -> Option<usize> {
    Some(code.data_shards() + disks.checked_sub(code.data_shards())? / 2)
}

impl Blocks {
    /// New data uses `preferred_code` if the cluster has enough nodes.
    pub(crate) fn new(disks: Disks, preferred_code: ErasureCode) -> Self {
        Self { disks, preferred_code, repair_hints: Arc::default(), has_failed_read: Arc::default() }
    }

    /// Whether a read has failed since the last call.
    pub(crate) fn take_failed_read(&self) -> bool {
        self.has_failed_read.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Whether every disk that holds data is responding.
    pub(crate) fn all_disks_respond(&self) -> bool {
        self.disks.cluster().view().readable_disks().all(|disk| !self.disks.is_unresponsive(disk))
    }

    /// The code for new data: the preferred one, or replication if too few nodes exist or respond.
    pub(crate) fn code(&self) -> ErasureCode {
        if self.can_reach_quorum(self.preferred_code) {
            self.disks.cluster().view().code(self.preferred_code)
        } else {
            ErasureCode::Copies
        }
    }

    /// Whether enough nodes respond to acknowledge a block of this code.
    fn can_reach_quorum(&self, code: ErasureCode) -> bool {
        let responsive_domains =
            || self.disks.cluster().view().count_active_domains(|disk| self.disks.is_writable(disk));
        code == ErasureCode::Copies
            || write_quorum(code, code.slots()).is_some_and(|quorum| responsive_domains() >= quorum)
    }

    /// Writes a new block durably. If a disk of the group fails, a spare disk holds its shard temporarily.
    pub(crate) async fn write(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let may_copy = || block.code != ErasureCode::Copies && self.disks.all_support_replica_fallback();
        if self.can_reach_quorum(block.code) || !may_copy() {
            match self.write_shards(block, data).await {
                Err(BlockError::NoQuorum { .. } | BlockError::NoDisks) if may_copy() => {}
                outcome => return outcome,
            }
        }
        self.write_shards(Block { code: ErasureCode::Copies, ..block }, data).await
    }

    async fn write_shards(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let shards = block.code.encode(data)?;
        let view = self.disks.cluster().view();
        let group = block.shard(0).group();
        let slots = view.map.groups()[group].iter().enumerate();
        let targets: Vec<_> = slots
            .filter_map(|(slot_index, slot)| Some((slot.as_ref()?.disk, block.code.shard_of(slot_index)?)))
            .collect();
        let quorum = write_quorum(block.code, targets.len()).ok_or(BlockError::NoDisks)?;
        let mut spares = self.spare_disks(&view, group, &targets);
        let write = async |disk, shard: u8| {
            let data = shards.get(usize::from(shard)).cloned().unwrap_or_default();
            (shard, self.disks.write(disk, block.shard(shard).on_disk(), data, false).await)
        };
        let mut target_or_spare =
            |disk| if self.disks.is_writable(disk) { disk } else { spares.pop().unwrap_or(disk) };
        let all_targets_writable = targets.iter().all(|(disk, _)| self.disks.is_writable(*disk));
        let mut writes: FuturesUnordered<_> =
            targets.iter().map(|(disk, shard)| write(target_or_spare(*disk), *shard)).collect();
        let mut acks = 0;
        let mut last_error = None;
        let mut is_full = false;
        let straggler_timer = sleep(Duration::MAX);
        tokio::pin!(straggler_timer);
        loop {
            tokio::select! {
                next = writes.next() => match next {
                    Some((_, Ok(()))) => {
                        acks += 1;
                        if acks == quorum {
                            straggler_timer.as_mut().reset(Instant::now() + STRAGGLER_TIMEOUT);
                        }
                    }
                    Some((shard, Err(error))) => {
                        is_full |= error == DiskError::NoSpace;
                        last_error = Some(error);
                        writes.extend(spares.pop().map(|disk| write(disk, shard)));
                    }
                    None => break,
                },
                () = &mut straggler_timer => break,
            }
        }
        // A disk that is down will catch up. A full one will not, so the block would stay without redundancy.
        if is_full && acks < targets.len() && acks <= block.code.data_shards() {
            return Err(BlockError::Full);
        }
        if acks < quorum {
            return Err(BlockError::NoQuorum {
                written: acks,
                needed: quorum,
                last_error: last_error.unwrap_or(DiskError::Missing),
            });
        }
        if !all_targets_writable || last_error.is_some() || !writes.is_empty() {
            self.add_repair_hints(targets.into_iter().map(|(disk, _)| disk), group);
        }
        Ok(())
    }

    /// Returns the disks that can substitute for a block's `targets`, best last. The order rotates by group.
    ///
    /// Disks of the group that the block's code does not use count too: a six-node cluster has no others.
    fn spare_disks(&self, view: &View, group: usize, targets: &[(DiskId, u8)]) -> Vec<DiskId> {
        let is_free = |disk: DiskId| targets.iter().all(|(target, _)| *target != disk);
        let mut spares: Vec<_> =
            view.active_disks().filter(|disk| is_free(*disk) && self.disks.is_writable(*disk)).collect();
        let rotation = group % spares.len().max(1);
        spares.rotate_left(rotation);
        let node = |disk: &DiskId| view.disks.get(disk).map(|info| &info.address);
        spares.sort_by_cached_key(|disk| targets.iter().all(|(target, _)| node(target) != node(disk)));
        spares
    }

    /// Records that disks may have missed a write in `group`.
    fn add_repair_hints(&self, disks: impl Iterator<Item = DiskId>, group: usize) {
        let mut hints = self.repair_hints.lock();
        disks.for_each(|disk| hints.entry(disk).or_default().extend([group]));
    }

    /// Prompts disks to repair the groups in which they missed writes. Hints for unresponsive disks are kept.
    pub(crate) async fn send_repair_hints(&self) {
        let hints = std::mem::take(&mut *self.repair_hints.lock());
        for (disk, groups) in hints {
            let numbers: Vec<_> = groups.iter().copied().collect();
            if self.disks.is_unresponsive(disk) || self.disks.request_repair(disk, &numbers).await.is_err() {
                groups.into_iter().for_each(|group| self.add_repair_hints([disk].into_iter(), group));
            }
        }
    }

    /// Reads a range of a block.
    pub(crate) async fn read(&self, block: Block, range: Range<usize>) -> Result<Bytes, BlockError> {
        let range = range.start.min(block.bytes)..range.end.min(block.bytes);
        let pieces = block.code.shard_ranges(block.bytes, range);
        let reads = pieces.map(async |(shard, part)| self.read_shard(block, shard, part).await);
        let parts = try_join_all(reads).await;
        let mut parts = parts.inspect_err(|_error| self.has_failed_read.store(true, Ordering::Relaxed))?;
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let mut joined = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
        parts.iter().for_each(|part| joined.extend_from_slice(part));
        Ok(joined.freeze())
    }

    /// Reads a range of a shard from its assigned disks, or reconstructs it from other shards.
    async fn read_shard(&self, block: Block, shard: u8, part: Range<usize>) -> Result<Bytes, BlockError> {
        let id = block.shard(shard);
        if let Some(data) = self.read_at_holders(id, &part).await {
            return Ok(data);
        }
        let start = usize::from(shard) * block.code.shard_bytes(block.bytes);
        let is_coded = block.code != ErasureCode::Copies;
        let replica_range = start + part.start..start + part.end;
        if is_coded && let Some(data) = self.read_at_holders(id.as_copy(), &replica_range).await {
            return Ok(data);
        }
        let columns = ErasureCode::columns(&part);
        match self.restore(id, columns.clone(), None).await {
            Err(BlockError::Lost { .. }) if is_coded => self.restore(id.as_copy(), replica_range, None).await,
            Ok(data) if data.len() < part.end - columns.start => {
                Err(BlockError::Lost { data: block.data, number: block.number })
            }
            result => Ok(result?.slice(part.start - columns.start..part.end - columns.start)),
        }
    }

    async fn read_at_holders(&self, id: ShardId, part: &Range<usize>) -> Option<Bytes> {
        for disk in self.holders(id) {
            let read = self.disks.read_fail_fast(disk, id.on_disk(), part.clone());
            if let Ok(Ok(data)) = timeout(SHARD_READ_TIMEOUT, read).await
                && data.len() == part.len()
            {
                return Some(data);
            }
        }
        None
    }

    /// The responsive disks that should have a shard. Backfilling disks come last; otherwise local disks come
    /// first.
    fn holders(&self, shard: ShardId) -> Vec<DiskId> {
        let view = self.disks.cluster().view();
        let slots = view.map.groups()[shard.group()].iter().enumerate();
        let slots = slots.filter_map(|(slot_index, slot)| {
            slot.filter(|_| shard.code.shard_of(slot_index) == Some(shard.shard))
        });
        let mut holders: Vec<_> = slots
            .flat_map(|Slot { disk, is_filling, former }| {
                [Some((is_filling, disk)), former.map(|former| (false, former))].into_iter().flatten()
            })
            .filter(|(_, disk)| !self.disks.is_unresponsive(*disk))
            .collect();
        holders.sort_by_key(|(is_filling, disk)| (*is_filling, !self.disks.is_local(*disk)));
        holders.into_iter().map(|(_, disk)| disk).collect()
    }
}
