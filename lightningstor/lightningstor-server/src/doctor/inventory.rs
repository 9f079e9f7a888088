//! The ordered inventory of each disk, and the blocks that no record references.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::AddAssign,
};

use lightningstor_extents::{BlockId, DataId, DiskId};
use tokio::task::yield_now;

use super::probe::in_time;
use crate::disks::Disks;

/// Shards of a disk that are read to know how long they are. With more, the size of all is an estimate.
const MEASURED_MAX: usize = 100;

/// The blocks of a disk.
#[derive(Debug)]
struct DiskBlocks {
    disk: DiskId,
    /// Those that it has told last.
    told: VecDeque<BlockId>,
    /// Where it goes on.
    behind: Option<BlockId>,
    has_ended: bool,
    /// Why it does not tell more.
    error: Option<String>,
}

/// The blocks of all disks.
#[derive(Debug)]
pub(super) struct Inventory {
    disks: Disks,
    listings: Vec<DiskBlocks>,
    /// The data that was told last. The rest of a long piece may follow.
    last: Option<DataId>,
}

/// Data that is on disks, in order, and whether a record names it.
#[derive(Debug)]
pub(super) struct Unnamed {
    data: Vec<DataId>,
    is_named: Vec<bool>,
}

/// Data that nothing needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LeftOver {
    /// Pieces.
    pub(super) data: u64,
    /// Bytes on the disks.
    pub(super) bytes: u64,
}

impl DiskBlocks {
    fn new(disk: DiskId) -> Self {
        Self { disk, told: VecDeque::new(), behind: None, has_ended: false, error: None }
    }

    /// The data that the next block is of.
    async fn next_data(&mut self, disks: &Disks) -> Option<DataId> {
        while self.told.is_empty() && !self.has_ended {
            match in_time(disks.list(self.disk, self.behind, &[])).await {
                Ok(listed) => {
                    (self.behind, self.has_ended) = (listed.next_behind, listed.next_behind.is_none());
                    self.told = listed.blocks.into();
                }
                Err(error) => {
                    (self.error, self.has_ended) = (Some(error.to_string()), true);
                }
            }
            // A disk of this process does not make anybody wait, and others want to get on as well.
            yield_now().await;
        }
        self.told.front().map(|block| block.data)
    }

    /// Passes over a piece of data, as far as it was told.
    fn pass(&mut self, data: DataId) {
        while self.told.front().is_some_and(|block| block.data <= data) {
            self.told.pop_front();
        }
    }

    /// The blocks of a piece of data, which comes after all that were asked for before.
    async fn blocks_of(&mut self, disks: &Disks, data: DataId) -> Vec<BlockId> {
        if !self.has_ended && self.told.back().is_none_or(|last| last.data < data) {
            self.told.clear();
            self.behind = last_before(data);
        }
        let mut blocks = Vec::new();
        while self.next_data(disks).await.is_some_and(|next| next <= data) {
            blocks.extend(self.told.pop_front().filter(|block| block.data == data));
        }
        blocks
    }
}

/// The last block that there could be before all of a piece of data.
fn last_before(data: DataId) -> Option<BlockId> {
    let before = u128::from_be_bytes(data.0).checked_sub(1)?;
    Some(BlockId { data: DataId(before.to_be_bytes()), index: u32::MAX })
}

impl Inventory {
    /// Those of all disks that have data.
    pub(super) fn new(disks: &Disks) -> Self {
        let listings = disks.cluster().view().with_data().map(DiskBlocks::new).collect();
        Self { disks: disks.clone(), listings, last: None }
    }

    /// The next pieces of data, so many at most; none: there are no more.
    pub(super) async fn next(&mut self, limit: usize) -> Unnamed {
        let mut data = Vec::new();
        while data.len() < limit {
            let mut next: Option<DataId> = None;
            for listing in &mut self.listings {
                if let Some(first) = listing.next_data(&self.disks).await {
                    next = Some(next.map_or(first, |next| next.min(first)));
                }
            }
            let Some(next) = next else { break };
            self.listings.iter_mut().for_each(|listing| listing.pass(next));
            if self.last.replace(next) != Some(next) {
                data.push(next);
            }
        }
        Unnamed { is_named: vec![false; data.len()], data }
    }

    /// Disks that did not tell everything, and why.
    pub(super) fn silent(&self) -> BTreeMap<DiskId, String> {
        self.listings.iter().filter_map(|listing| Some((listing.disk, listing.error.clone()?))).collect()
    }
}

impl Unnamed {
    pub(super) fn len(&self) -> usize {
        self.data.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.data.is_empty()
    }

    /// A record names this data.
    pub(super) fn name(&mut self, data: DataId) {
        if let Ok(at) = self.data.binary_search(&data) {
            self.is_named[at] = true;
        }
    }

    /// What no record has named.
    pub(super) fn left(&self) -> Vec<DataId> {
        let all = self.data.iter().zip(&self.is_named);
        all.filter(|(_, is_named)| !**is_named).map(|(data, _)| *data).collect()
    }
}

impl AddAssign for LeftOver {
    fn add_assign(&mut self, other: Self) {
        self.data += other.data;
        self.bytes += other.bytes;
    }
}

/// Which of these pieces of data, in order, are still on the disks, and their bytes. Deletions that were under way are over by now.
pub(super) async fn left_over(disks: &Disks, data: &[DataId]) -> (Vec<DataId>, u64) {
    let (mut is_there, mut bytes) = (vec![false; data.len()], 0);
    let with_data: Vec<_> = disks.cluster().view().with_data().collect();
    for disk in with_data {
        let (mut listing, mut shards, mut sizes) = (DiskBlocks::new(disk), 0_u64, Vec::new());
        for (at, data) in data.iter().enumerate() {
            for block in listing.blocks_of(disks, *data).await {
                (is_there[at], shards) = (true, shards + 1);
                if sizes.len() < MEASURED_MAX
                    && let Ok(read) = in_time(disks.read(disk, block, 0..usize::MAX)).await
                {
                    sizes.push(read.len() as u64);
                }
            }
        }
        bytes += shards * sizes.iter().sum::<u64>() / (sizes.len() as u64).max(1);
    }
    (data.iter().zip(is_there).filter_map(|(data, is_there)| is_there.then_some(*data)).collect(), bytes)
}
