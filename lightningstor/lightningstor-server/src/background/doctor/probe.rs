//! Locates shards by querying their expected disks concurrently, in batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use lightningstor_extents::{BlockId, DiskId};
use tokio::time::timeout;

use crate::{
    background::throttle::Throttle,
    storage::{
        cluster::View,
        disks::{DiskError, Disks, damaged_blocks},
        placement::{ErasureCode, Group},
        shards::ShardId,
    },
};

/// A disk that takes longer counts as unresponsive.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of damaged blocks tracked.
const DAMAGED_MAX: usize = 100_000;

/// Queries the disks and records their errors.
#[derive(Debug)]
pub(super) struct Probe {
    disks: Disks,
    /// The rate limit for reading and verifying shards. If `None`, only their presence is checked.
    throttle: Option<Throttle>,
    /// The disks that did not respond, with the errors.
    pub(super) disk_errors: BTreeMap<DiskId, String>,
    pub(super) damaged: BTreeSet<(DiskId, BlockId)>,
}

/// The result of probing one block.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BlockHealth {
    /// Too few shards exist to read the block.
    pub(super) is_lost: bool,
    pub(super) missing_shards: Vec<MissingShard>,
    /// A shard has no disk assigned, or shares its node with another shard.
    pub(super) lacks_disks: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MissingShard {
    pub(super) disk: DiskId,
    /// The disk is known to be backfilling or unresponsive. Otherwise the write may still be in flight.
    pub(super) is_explained: bool,
}

/// The shards to query on each disk: `(index of the block in the batch, presence bit to set, shard ID)`.
type Queries = BTreeMap<DiskId, Vec<(usize, u8, BlockId)>>;

#[derive(Debug, Default)]
struct DiskResponse {
    /// The block index and presence bit of each shard found.
    present: Vec<(usize, u8)>,
    damaged: Vec<BlockId>,
    error: Option<String>,
}

impl Probe {
    pub(super) fn new(disks: Disks, throttle: Option<Throttle>) -> Self {
        Self { disks, throttle, disk_errors: BTreeMap::new(), damaged: BTreeSet::new() }
    }

    /// Records which disks do not respond.
    pub(super) async fn ping_disks(&mut self) {
        let view = self.disks.cluster().view();
        self.run_queries(view.disks.keys().map(|disk| (*disk, Vec::new())).collect(), 0).await;
    }

    /// Fetches the damage that reads have found, so that a check of presence does not count those shards.
    pub(super) async fn load_known_damage(&mut self) {
        if self.throttle.is_some() {
            return;
        }
        self.damaged.clear();
        let view = self.disks.cluster().view();
        let responsive: Vec<_> =
            view.readable_disks().filter(|disk| !self.disks.is_unresponsive(*disk)).collect();
        let requests = responsive.iter().map(|disk| with_timeout(self.disks.inventory(*disk)));
        let inventories = join_all(requests).await;
        for (disk, inventory) in responsive.into_iter().zip(inventories) {
            if let Ok(Some(inventory)) = inventory {
                self.damaged.extend(damaged_blocks(&inventory).into_iter().map(|block| (disk, block)));
            }
        }
    }

    /// Probes blocks, each identified by one of its shards.
    pub(super) async fn find(&mut self, blocks: &[ShardId]) -> Vec<BlockHealth> {
        let mut results = self.find_as_coded(blocks).await;
        // A block that is incomplete under its head's code may have been converted.
        for code in [ErasureCode::FourAndTwo, ErasureCode::Copies, ErasureCode::PaddedTwoAndOne] {
            let is_suspect =
                |index: &usize| blocks[*index].code != code && results[*index] != BlockHealth::default();
            let suspects: Vec<_> = (0..blocks.len()).filter(is_suspect).collect();
            let converted: Vec<_> = suspects.iter().map(|index| ShardId { code, ..blocks[*index] }).collect();
            for (index, health) in suspects.into_iter().zip(self.find_as_coded(&converted).await) {
                if !health.is_lost && (results[index].is_lost || health == BlockHealth::default()) {
                    results[index] = health;
                }
            }
        }
        results
    }

    async fn find_as_coded(&mut self, blocks: &[ShardId]) -> Vec<BlockHealth> {
        let view = self.disks.cluster().view();
        let mut queries = Queries::new();
        for (index, block) in blocks.iter().enumerate() {
            for (slot_index, slot) in (0_u8..).zip(&view.map.groups()[block.group()]) {
                let Some((slot, shard)) = slot.zip(block.code.shard_of(slot_index.into())) else { continue };
                let on_disk = ShardId { shard, ..*block }.on_disk();
                for disk in [Some(slot.disk), slot.former].into_iter().flatten() {
                    queries.entry(disk).or_default().push((index, slot_index, on_disk));
                }
            }
        }
        let bitmaps = self.run_queries(queries, blocks.len()).await;
        let mut results = Vec::with_capacity(blocks.len());
        let nodes = view.nodes();
        for (block, bitmap) in blocks.iter().zip(bitmaps) {
            let mut health =
                evaluate_block(&view.map.groups()[block.group()], block.code, bitmap, &self.disk_errors);
            health.lacks_disks |= view.spans_too_few_nodes(block.group(), block.code, nodes);
            results.push(health);
        }
        self.search_all_disks(&view, blocks, &mut results).await;
        results
    }

    /// Searches every disk for the blocks that appear lost, as a read would.
    async fn search_all_disks(&mut self, view: &View, blocks: &[ShardId], results: &mut [BlockHealth]) {
        let mut queries = Queries::new();
        for (index, block) in blocks.iter().enumerate().filter(|(index, _)| results[*index].is_lost) {
            for shard in block.code.shards() {
                let on_disk = ShardId { shard, ..*block }.on_disk();
                view.readable_disks()
                    .for_each(|disk| queries.entry(disk).or_default().push((index, shard, on_disk)));
            }
        }
        if queries.is_empty() {
            return;
        }
        let bitmaps = self.run_queries(queries, blocks.len()).await;
        for ((health, bitmap), block) in results.iter_mut().zip(bitmaps).zip(blocks) {
            health.is_lost &= has_too_few_shards(bitmap, block.code);
        }
    }

    /// Runs the queries concurrently, and returns each block's presence bitmap.
    async fn run_queries(&mut self, mut queries: Queries, blocks: usize) -> Vec<u8> {
        if self.throttle.is_none() {
            for (disk, shards) in &mut queries {
                shards.retain(|(.., id)| !self.damaged.contains(&(*disk, *id)));
            }
        }
        let mut bits = vec![0_u8; blocks];
        let disks = &self.disks;
        let throttle = self.throttle.as_ref();
        let mut responses: FuturesUnordered<_> =
            queries.into_iter().map(|(disk, shards)| query_disk(disks, throttle, disk, shards)).collect();
        while let Some((disk, response)) = responses.next().await {
            for (index, bit) in response.present {
                bits[index] |= 1_u8 << bit;
            }
            let capacity = DAMAGED_MAX.saturating_sub(self.damaged.len());
            self.damaged.extend(response.damaged.into_iter().take(capacity).map(|block| (disk, block)));
            self.disk_errors.extend(response.error.map(|error| (disk, error)));
        }
        bits
    }
}

/// Checks which of these shards a disk has. With a `throttle`, also reads them.
async fn query_disk(
    disks: &Disks,
    throttle: Option<&Throttle>,
    disk: DiskId,
    shards: Vec<(usize, u8, BlockId)>,
) -> (DiskId, DiskResponse) {
    let mut response = DiskResponse::default();
    if disks.is_unresponsive(disk) {
        response.error = Some("its process is not responding".to_owned());
        return (disk, response);
    }
    let ids: Vec<_> = shards.iter().map(|(.., id)| *id).collect();
    let presence = match with_timeout(disks.find(disk, &ids)).await {
        Ok(presence) => presence,
        Err(DiskError::Missing) => {
            response.error = Some("its process runs without it".to_owned());
            return (disk, response);
        }
        Err(error) => {
            response.error = Some(error.to_string());
            return (disk, response);
        }
    };
    for ((index, bit, id), is_present) in shards.into_iter().zip(presence) {
        let result = match throttle {
            Some(throttle) if is_present => verify_shard(disks, throttle, disk, id).await,
            _ if is_present => Ok(()),
            _ => Err(DiskError::Missing),
        };
        match result {
            Ok(()) => response.present.push((index, bit)),
            Err(DiskError::Missing) => {}
            Err(error @ (DiskError::Unreachable(_) | DiskError::Unknown(_))) => {
                response.error = Some(error.to_string());
                break;
            }
            Err(_) => response.damaged.push(id),
        }
    }
    (disk, response)
}

/// Reads a whole shard, which makes its disk verify the checksums.
async fn verify_shard(
    disks: &Disks,
    throttle: &Throttle,
    disk: DiskId,
    shard: BlockId,
) -> Result<(), DiskError> {
    let data = with_timeout(disks.read(disk, shard, 0..usize::MAX)).await?;
    throttle.take(data.len()).await;
    Ok(())
}

pub(super) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, DiskError>>,
) -> Result<T, DiskError> {
    let timeout_error = |_elapsed| DiskError::Unreachable("the request timed out".to_owned());
    timeout(TIMEOUT, request).await.map_err(timeout_error)?
}

/// Evaluates a block from the bitmap of the slots that have their shard.
fn evaluate_block(
    group: &Group<DiskId>,
    code: ErasureCode,
    bitmap: u8,
    disk_errors: &BTreeMap<DiskId, String>,
) -> BlockHealth {
    let mut health = BlockHealth { is_lost: has_too_few_shards(bitmap, code), ..BlockHealth::default() };
    for (slot_index, slot) in group.iter().enumerate().take(code.slots()) {
        match slot {
            _ if bitmap >> slot_index & 1 == 1 => {}
            Some(slot) => health.missing_shards.push(MissingShard {
                disk: slot.disk,
                is_explained: slot.is_filling || disk_errors.contains_key(&slot.disk),
            }),
            // A small cluster may have fewer replicas than slots.
            None => health.lacks_disks |= code != ErasureCode::Copies,
        }
    }
    health
}

fn has_too_few_shards(bitmap: u8, code: ErasureCode) -> bool {
    bitmap.count_ones() < u32::try_from(code.data_shards()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::placement::Slot;

    fn disk(number: u8) -> DiskId {
        DiskId([number; 16])
    }

    #[test]
    fn block_is_lost_when_losses_exceed_redundancy() {
        let slot = |number| Some(Slot { disk: disk(number), is_filling: number == 4, former: None });
        let mut group = [0, 1, 2, 3, 4, 5].map(slot);
        let disk_errors = BTreeMap::from([(disk(5), "away".to_owned())]);
        let missing = |number, is_explained| MissingShard { disk: disk(number), is_explained };
        for (code, bitmap, is_lost, missing_shards) in [
            (ErasureCode::FourAndTwo, 0b11_1111, false, vec![]),
            (ErasureCode::FourAndTwo, 0b00_1111, false, vec![missing(4, true), missing(5, true)]),
            (
                ErasureCode::FourAndTwo,
                0b00_0111,
                true,
                vec![missing(3, false), missing(4, true), missing(5, true)],
            ),
            (ErasureCode::TwoAndOne, 0b110, false, vec![missing(0, false)]),
            (ErasureCode::TwoAndOne, 0b100, true, vec![missing(0, false), missing(1, false)]),
            (ErasureCode::Copies, 0b100, false, vec![missing(0, false), missing(1, false)]),
            (ErasureCode::Copies, 0, true, vec![missing(0, false), missing(1, false), missing(2, false)]),
        ] {
            let expected = BlockHealth { is_lost, missing_shards, lacks_disks: false };
            assert_eq!(evaluate_block(&group, code, bitmap, &disk_errors), expected, "{code:?} {bitmap:b}");
        }
        group[2] = None;
        assert!(evaluate_block(&group, ErasureCode::TwoAndOne, 0b11, &disk_errors).lacks_disks);
        assert_eq!(evaluate_block(&group, ErasureCode::Copies, 0b11, &disk_errors), BlockHealth::default());
    }
}
