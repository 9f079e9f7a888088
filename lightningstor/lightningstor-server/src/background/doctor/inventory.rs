//! The ordered inventory of each disk, and the blocks that no record references.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::AddAssign,
};

use lightningstor_extents::{BlockId, DataId, DiskId};
use tokio::task::yield_now;

use super::probe::with_timeout;
use crate::storage::disks::Disks;

/// The number of shards per disk that are read to measure their size. Beyond that, the total is extrapolated.
const MEASURED_MAX: usize = 100;

/// A cursor over one disk's blocks.
#[derive(Debug)]
struct DiskBlocks {
    disk: DiskId,
    /// The unconsumed blocks of the last page.
    buffer: VecDeque<BlockId>,
    /// The cursor for the next page.
    after: Option<BlockId>,
    has_ended: bool,
    /// The error that ended the listing early.
    error: Option<String>,
}

/// Merges the block listings of all disks.
#[derive(Debug)]
pub(super) struct Inventory {
    disks: Disks,
    listings: Vec<DiskBlocks>,
    /// The last data ID returned. More of its blocks may follow on the next page.
    last: Option<DataId>,
}

/// A sorted batch of data IDs found on disks, each marked once a record references it.
#[derive(Debug)]
pub(super) struct DataBatch {
    data: Vec<DataId>,
    is_referenced: Vec<bool>,
}

/// Totals of unreferenced data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct OrphanTotals {
    /// The number of data IDs.
    pub(super) data: u64,
    /// Bytes on the disks.
    pub(super) bytes: u64,
}

impl DiskBlocks {
    fn new(disk: DiskId) -> Self {
        Self { disk, buffer: VecDeque::new(), after: None, has_ended: false, error: None }
    }

    /// Peeks at the data ID of the next block.
    async fn peek_data(&mut self, disks: &Disks) -> Option<DataId> {
        while self.buffer.is_empty() && !self.has_ended {
            match with_timeout(disks.list(self.disk, self.after, &[])).await {
                Ok(page) => {
                    self.after = page.next_after;
                    self.has_ended = page.next_after.is_none();
                    self.buffer = page.blocks.into();
                }
                Err(error) => {
                    self.error = Some(error.to_string());
                    self.has_ended = true;
                }
            }
            // Listing a local disk never yields, so let other tasks run.
            yield_now().await;
        }
        self.buffer.front().map(|block| block.data)
    }

    /// Skips the buffered blocks up to and including those of `data`.
    fn skip_through(&mut self, data: DataId) {
        while self.buffer.front().is_some_and(|block| block.data <= data) {
            self.buffer.pop_front();
        }
    }

    /// Returns the blocks of `data`. Calls must be in ascending ID order.
    async fn blocks_of(&mut self, disks: &Disks, data: DataId) -> Vec<BlockId> {
        if !self.has_ended && self.buffer.back().is_none_or(|last| last.data < data) {
            self.buffer.clear();
            self.after = last_before(data);
        }
        let mut blocks = Vec::new();
        while self.peek_data(disks).await.is_some_and(|next| next <= data) {
            blocks.extend(self.buffer.pop_front().filter(|block| block.data == data));
        }
        blocks
    }
}

/// The greatest possible block ID before the blocks of `data`.
fn last_before(data: DataId) -> Option<BlockId> {
    let before = u128::from_be_bytes(data.0).checked_sub(1)?;
    Some(BlockId { data: DataId(before.to_be_bytes()), index: u32::MAX })
}

impl Inventory {
    /// Starts listing every readable disk.
    pub(super) fn new(disks: &Disks) -> Self {
        let listings = disks.cluster().view().readable_disks().map(DiskBlocks::new).collect();
        Self { disks: disks.clone(), listings, last: None }
    }

    /// Returns up to `limit` more data IDs. An empty batch marks the end.
    pub(super) async fn next(&mut self, limit: usize) -> DataBatch {
        let mut data = Vec::new();
        while data.len() < limit {
            let mut next: Option<DataId> = None;
            for listing in &mut self.listings {
                if let Some(first) = listing.peek_data(&self.disks).await {
                    next = Some(next.map_or(first, |next| next.min(first)));
                }
            }
            let Some(next) = next else { break };
            self.listings.iter_mut().for_each(|listing| listing.skip_through(next));
            if self.last.replace(next) != Some(next) {
                data.push(next);
            }
        }
        DataBatch { is_referenced: vec![false; data.len()], data }
    }

    /// The disks whose listings failed, with the errors.
    pub(super) fn errors(&self) -> BTreeMap<DiskId, String> {
        self.listings.iter().filter_map(|listing| Some((listing.disk, listing.error.clone()?))).collect()
    }
}

impl DataBatch {
    pub(super) fn len(&self) -> usize {
        self.data.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.data.is_empty()
    }

    pub(super) fn mark_referenced(&mut self, data: DataId) {
        if let Ok(index) = self.data.binary_search(&data) {
            self.is_referenced[index] = true;
        }
    }

    pub(super) fn unreferenced(&self) -> Vec<DataId> {
        let all = self.data.iter().zip(&self.is_referenced);
        all.filter(|(_, is_referenced)| !**is_referenced).map(|(data, _)| *data).collect()
    }
}

impl AddAssign for OrphanTotals {
    fn add_assign(&mut self, other: Self) {
        self.data += other.data;
        self.bytes += other.bytes;
    }
}

/// Returns those of the sorted data IDs that are still on disks, and their total size. Deletions that were in
/// flight have finished by now.
pub(super) async fn confirm_orphans(disks: &Disks, data: &[DataId]) -> (Vec<DataId>, u64) {
    let mut is_present = vec![false; data.len()];
    let mut bytes = 0;
    let readable_disks: Vec<_> = disks.cluster().view().readable_disks().collect();
    for disk in readable_disks {
        let mut listing = DiskBlocks::new(disk);
        let mut shards = 0_u64;
        let mut sizes = Vec::new();
        for (index, data) in data.iter().enumerate() {
            for block in listing.blocks_of(disks, *data).await {
                is_present[index] = true;
                shards += 1;
                if sizes.len() < MEASURED_MAX
                    && let Ok(shard) = with_timeout(disks.read(disk, block, 0..usize::MAX)).await
                {
                    sizes.push(shard.len() as u64);
                }
            }
        }
        bytes += shards * sizes.iter().sum::<u64>() / (sizes.len() as u64).max(1);
    }
    let orphans = data.iter().zip(is_present).filter_map(|(data, is_present)| is_present.then_some(*data));
    (orphans.collect(), bytes)
}
