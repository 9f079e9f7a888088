//! Blocks, spread over the disks of their groups.
//!
//! A write is answered when so many disks have their shards that another one may be lost; for the others it waits a moment, and
//! has them look later. A read takes what is near and answers, restores what is missing, and asks every disk before it gives up.
//!
//! A block may be kept in copies although its head names an erasure code: it was written while too few disks answered, or re-encoded since.

mod restore;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use crate::placement::{CodeError, ErasureCode, Slot};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use lightningstor_extents::{DataId, DiskId};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    cluster::View,
    disks::{DiskError, Disks},
    encryption::Unopened,
    shards::ShardId,
};

/// How long a write waits for the last disks once enough have answered.
const LAG: Duration = Duration::from_secs(1);
/// How long a read waits for one disk before it asks others as well.
const HEDGE: Duration = Duration::from_millis(500);

/// All blocks. Clones are of the same ones.
#[derive(Debug, Clone)]
pub(crate) struct Blocks {
    disks: Disks,
    wanted: ErasureCode,
    /// Groups in which disks have missed something.
    owed: Arc<Mutex<BTreeMap<DiskId, BTreeSet<usize>>>>,
}

/// A block of some data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) data: DataId,
    pub(crate) number: u32,
    pub(crate) code: ErasureCode,
    /// Its size.
    pub(crate) bytes: usize,
}

/// Why a block was not written or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    #[error("no disks are available")]
    NoDisks,
    #[error("too few disks have free space to store the data redundantly")]
    Full,
    #[error("the data was written to {there} disks, but {needed} are required")]
    TooFew {
        there: usize,
        needed: usize,
        #[source]
        last: DiskError,
    },
    #[error("block {number} of data {data} is not on any reachable disk")]
    Lost { data: DataId, number: u32 },
    #[error(transparent)]
    Code(#[from] CodeError),
    #[error(transparent)]
    Sealed(#[from] Unopened),
}

impl Block {
    pub(crate) fn shard(self, shard: u8) -> ShardId {
        ShardId { data: self.data, number: self.number, code: self.code, shard }
    }
}

/// How many of so many disks have to have a block before it is acknowledged: as many as make it, and half of those that may be lost.
fn needed(code: ErasureCode, disks: usize) -> Option<usize> {
    Some(code.parts() + disks.checked_sub(code.parts())? / 2)
}

impl Blocks {
    /// Blocks on these disks. New data is kept as `wanted`, where there are machines enough.
    pub(crate) fn new(disks: Disks, wanted: ErasureCode) -> Self {
        Self { disks, wanted, owed: Arc::default() }
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Whether all disks that have data answer.
    pub(crate) fn is_everybody_there(&self) -> bool {
        self.disks.cluster().view().with_data().all(|disk| !self.disks.is_silent(disk))
    }

    /// How new data is to be kept: as wanted, or in copies if too few machines are there or answer.
    pub(crate) fn code(&self) -> ErasureCode {
        if self.is_possible(self.wanted) {
            self.disks.cluster().view().code(self.wanted)
        } else {
            ErasureCode::Copies
        }
    }

    /// Whether enough nodes answer to acknowledge a block of this code.
    fn is_possible(&self, code: ErasureCode) -> bool {
        let answering = || self.disks.cluster().view().apart(|disk| self.disks.takes_data(disk));
        code == ErasureCode::Copies || needed(code, code.slots()).is_some_and(|needed| answering() >= needed)
    }

    /// Writes a new block. On return it is on disks. Where one of the group fails, another one keeps its shard meanwhile.
    pub(crate) async fn write(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let may_copy = || block.code != ErasureCode::Copies && self.disks.all_read_recoded();
        if self.is_possible(block.code) || !may_copy() {
            match self.write_shards(block, data).await {
                Err(BlockError::TooFew { .. } | BlockError::NoDisks) if may_copy() => {}
                outcome => return outcome,
            }
        }
        self.write_shards(Block { code: ErasureCode::Copies, ..block }, data).await
    }

    async fn write_shards(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let shards = block.code.cut(data)?;
        let view = self.disks.cluster().view();
        let group = block.shard(0).group();
        let slots = view.map.groups()[group].iter().enumerate();
        let own: Vec<_> = slots
            .filter_map(|(place, slot)| Some((slot.as_ref()?.disk, block.code.shard_of(place)?)))
            .collect();
        let needed = needed(block.code, own.len()).ok_or(BlockError::NoDisks)?;
        let mut spare = self.spare(&view, group, &own);
        let write = async |disk, shard: u8| {
            let data = shards.get(usize::from(shard)).cloned().unwrap_or_default();
            (shard, self.disks.write(disk, block.shard(shard).on_disk(), data, false).await)
        };
        let mut instead = |disk| if self.disks.takes_data(disk) { disk } else { spare.pop().unwrap_or(disk) };
        let is_whole = own.iter().all(|(disk, _)| self.disks.takes_data(*disk));
        let mut running: FuturesUnordered<_> =
            own.iter().map(|(disk, shard)| write(instead(*disk), *shard)).collect();
        let (mut there, mut last, mut is_full) = (0, None, false);
        let patience = sleep(Duration::MAX);
        tokio::pin!(patience);
        loop {
            tokio::select! {
                            next = running.next() => match next {
                                Some((_, Ok(()))) => {
                                    there += 1;
                                    if there == needed {
                                        patience.as_mut().reset(Instant::now() + LAG);
                                    }
                                }
                                Some((shard, Err(error))) => {
            is_full |= error == DiskError::NoSpace;
                                    last = Some(error);
                                    running.extend(spare.pop().map(|disk| write(disk, shard)));
                                }
                                None => break,
                            },
                            () = &mut patience => break,
                        }
        }
        // A disk that is down will catch up. A full one will not, so the block would stay without redundancy.
        if is_full && there < own.len() && there <= block.code.parts() {
            return Err(BlockError::Full);
        }
        if there < needed {
            return Err(BlockError::TooFew { there, needed, last: last.unwrap_or(DiskError::Missing) });
        }
        if !is_whole || last.is_some() || !running.is_empty() {
            self.owe(own.into_iter().map(|(disk, _)| disk), group);
        }
        Ok(())
    }

    /// Disks that can keep a shard in place of a block's `own`, the best last. Another one comes first for each group.
    ///
    /// Those of the group count too if the block's code has nothing for them: of six machines, there are no others.
    fn spare(&self, view: &View, group: usize, own: &[(DiskId, u8)]) -> Vec<DiskId> {
        let is_free = |disk: DiskId| own.iter().all(|(taken, _)| *taken != disk);
        let mut spare: Vec<_> =
            view.used().filter(|disk| is_free(*disk) && self.disks.takes_data(*disk)).collect();
        let turn = group % spare.len().max(1);
        spare.rotate_left(turn);
        let node = |disk: &DiskId| view.disks.get(disk).map(|known| &known.address);
        spare.sort_by_cached_key(|disk| own.iter().all(|(taken, _)| node(taken) != node(disk)));
        spare
    }

    /// Notes that disks may have missed something.
    fn owe(&self, disks: impl Iterator<Item = DiskId>, group: usize) {
        let mut owed = self.owed.lock().unwrap_or_else(PoisonError::into_inner);
        disks.for_each(|disk| owed.entry(disk).or_default().extend([group]));
    }

    /// Has disks that have missed something look for it, once they answer again.
    pub(crate) async fn tell_owed(&self) {
        let owed = std::mem::take(&mut *self.owed.lock().unwrap_or_else(PoisonError::into_inner));
        for (disk, groups) in owed {
            let numbers: Vec<_> = groups.iter().copied().collect();
            if self.disks.is_silent(disk) || self.disks.check(disk, &numbers).await.is_err() {
                groups.into_iter().for_each(|group| self.owe([disk].into_iter(), group));
            }
        }
    }

    /// Reads a part of a block.
    pub(crate) async fn read(&self, block: Block, range: Range<usize>) -> Result<Bytes, BlockError> {
        let range = range.start.min(block.bytes)..range.end.min(block.bytes);
        let pieces = block.code.pieces(block.bytes, range);
        let mut read =
            try_join_all(pieces.map(async |(shard, part)| self.read_shard(block, shard, part).await)).await?;
        if read.len() == 1 {
            return Ok(read.remove(0));
        }
        let mut joined = BytesMut::with_capacity(read.iter().map(Bytes::len).sum());
        read.iter().for_each(|part| joined.extend_from_slice(part));
        Ok(joined.freeze())
    }

    /// Reads a part of a shard where it is to be, or else makes it of others.
    async fn read_shard(&self, block: Block, shard: u8, part: Range<usize>) -> Result<Bytes, BlockError> {
        let id = block.shard(shard);
        if let Some(read) = self.read_at_holders(id, &part).await {
            return Ok(read);
        }
        let start = usize::from(shard) * block.code.shard_bytes(block.bytes);
        let (is_coded, in_copy) = (block.code != ErasureCode::Copies, start + part.start..start + part.end);
        if is_coded && let Some(read) = self.read_at_holders(id.as_copy(), &in_copy).await {
            return Ok(read);
        }
        let columns = ErasureCode::columns(&part);
        match self.restore(id, columns.clone(), None).await {
            Err(BlockError::Lost { .. }) if is_coded => self.restore(id.as_copy(), in_copy, None).await,
            restored => Ok(restored?.slice(part.start - columns.start..part.end - columns.start)),
        }
    }

    async fn read_at_holders(&self, id: ShardId, part: &Range<usize>) -> Option<Bytes> {
        for disk in self.holders(id) {
            let read = self.disks.read_hurried(disk, id.on_disk(), part.clone());
            if let Ok(Ok(read)) = timeout(HEDGE, read).await
                && read.len() == part.len()
            {
                return Some(read);
            }
        }
        None
    }

    /// The disks that should have a shard, the nearest and surest first. Those that do not answer are left out.
    fn holders(&self, shard: ShardId) -> Vec<DiskId> {
        let view = self.disks.cluster().view();
        let slots = view.map.groups()[shard.group()].iter().enumerate();
        let slots = slots
            .filter_map(|(place, slot)| slot.filter(|_| shard.code.shard_of(place) == Some(shard.shard)));
        let mut holders: Vec<_> = slots
            .flat_map(|Slot { disk, is_filling, former }| {
                [Some((is_filling, disk)), former.map(|former| (false, former))].into_iter().flatten()
            })
            .filter(|(_, disk)| !self.disks.is_silent(*disk))
            .collect();
        holders.sort_by_key(|(is_filling, disk)| (*is_filling, !self.disks.is_own(*disk)));
        holders.into_iter().map(|(_, disk)| disk).collect()
    }
}
