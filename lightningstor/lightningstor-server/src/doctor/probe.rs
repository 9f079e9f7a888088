//! Locates shards by querying their expected disks concurrently, in batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use lightningstor_extents::{BlockId, DiskId};
use tokio::time::timeout;

use crate::{
    cluster::View,
    disks::{DiskError, Disks},
    placement::{ErasureCode, Group},
    shards::ShardId,
    throttle::Throttle,
};

/// A disk answers within this time, or counts as silent.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Damaged blocks that are counted.
const DAMAGED_MAX: usize = 100_000;

/// Asks the disks, and notes what is wrong with them.
#[derive(Debug)]
pub(super) struct Probe {
    disks: Disks,
    /// How fast shards are read and checked; `None`: it is enough that they are there.
    pace: Option<Throttle>,
    /// Disks that did not answer, and why.
    pub(super) silent: BTreeMap<DiskId, String>,
    pub(super) damaged: BTreeSet<(DiskId, BlockId)>,
}

/// What was found of a block.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    /// Its shards are too few to read it.
    pub(super) is_lost: bool,
    /// Disks that do not have the shard that they should have.
    pub(super) lacking: Vec<Lack>,
    /// There is no disk for one of its shards, or none on a node of its own.
    pub(super) lacks_disks: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lack {
    pub(super) disk: DiskId,
    /// It is known that the disk does not have everything now. Otherwise the shard may just be arriving.
    pub(super) is_explained: bool,
}

/// What disks are asked for: shards, each with the number of its block among those that are looked for, and with the bit that is set
/// for the block if the shard is there.
type Asked = BTreeMap<DiskId, Vec<(usize, u8, BlockId)>>;

#[derive(Debug, Default)]
struct Answer {
    /// Blocks, and their bits.
    there: Vec<(usize, u8)>,
    damaged: Vec<BlockId>,
    error: Option<String>,
}

impl Probe {
    pub(super) fn new(disks: Disks, pace: Option<Throttle>) -> Self {
        Self { disks, pace, silent: BTreeMap::new(), damaged: BTreeSet::new() }
    }

    /// Notes which disks do not answer.
    pub(super) async fn call_all(&mut self) {
        let view = self.disks.cluster().view();
        self.ask(view.disks.keys().map(|disk| (*disk, Vec::new())).collect(), 0).await;
    }

    /// Looks for blocks, each of which is given as one of its shards.
    pub(super) async fn find(&mut self, blocks: &[ShardId]) -> Vec<Found> {
        let mut found = self.find_as_coded(blocks).await;
        // What is not whole as its head says may have been re-encoded.
        let is_doubtful =
            |at: &usize| blocks[*at].code != ErasureCode::Copies && found[*at] != Found::default();
        let doubtful: Vec<_> = (0..blocks.len()).filter(is_doubtful).collect();
        let copies: Vec<_> = doubtful.iter().map(|at| blocks[*at].as_copy()).collect();
        for (at, copy) in doubtful.into_iter().zip(self.find_as_coded(&copies).await) {
            if !copy.is_lost {
                found[at] = copy;
            }
        }
        found
    }

    async fn find_as_coded(&mut self, blocks: &[ShardId]) -> Vec<Found> {
        let view = self.disks.cluster().view();
        let mut asked = Asked::new();
        for (at, block) in blocks.iter().enumerate() {
            for (place, slot) in (0_u8..).zip(&view.map.groups()[block.group()]) {
                let Some((slot, shard)) = slot.zip(block.code.shard_of(place.into())) else { continue };
                let on_disk = ShardId { shard, ..*block }.on_disk();
                for disk in [Some(slot.disk), slot.former].into_iter().flatten() {
                    asked.entry(disk).or_default().push((at, place, on_disk));
                }
            }
        }
        let there = self.ask(asked, blocks.len()).await;
        let (mut found, nodes) = (Vec::with_capacity(blocks.len()), view.nodes());
        for (block, there) in blocks.iter().zip(there) {
            let mut judged = judge(&view.map.groups()[block.group()], block.code, there, &self.silent);
            judged.lacks_disks |= view.is_crowded(block.group(), block.code, nodes);
            found.push(judged);
        }
        self.look_everywhere(&view, blocks, &mut found).await;
        found
    }

    /// Asks all disks for the blocks that seem to be lost, as a read does.
    async fn look_everywhere(&mut self, view: &View, blocks: &[ShardId], found: &mut [Found]) {
        let mut asked = Asked::new();
        for (at, block) in blocks.iter().enumerate().filter(|(at, _)| found[*at].is_lost) {
            let shards = if block.code == ErasureCode::Copies { 1 } else { block.code.slots() };
            for shard in (0_u8..).take(shards) {
                let on_disk = ShardId { shard, ..*block }.on_disk();
                view.with_data().for_each(|disk| asked.entry(disk).or_default().push((at, shard, on_disk)));
            }
        }
        if asked.is_empty() {
            return;
        }
        let there = self.ask(asked, blocks.len()).await;
        for ((found, there), block) in found.iter_mut().zip(there).zip(blocks) {
            found.is_lost &= is_too_little(there, block.code);
        }
    }

    /// Asks disks; returns the bits of each block.
    async fn ask(&mut self, asked: Asked, blocks: usize) -> Vec<u8> {
        let mut bits = vec![0_u8; blocks];
        let (disks, pace) = (&self.disks, self.pace.as_ref());
        let mut answers: FuturesUnordered<_> =
            asked.into_iter().map(|(disk, shards)| answer(disks, pace, disk, shards)).collect();
        while let Some((disk, answer)) = answers.next().await {
            for (at, bit) in answer.there {
                bits[at] |= 1_u8 << bit;
            }
            let room = DAMAGED_MAX.saturating_sub(self.damaged.len());
            self.damaged.extend(answer.damaged.into_iter().take(room).map(|block| (disk, block)));
            self.silent.extend(answer.error.map(|error| (disk, error)));
        }
        bits
    }
}

/// Which of these shards a disk has. With a pace, they are read.
async fn answer(
    disks: &Disks,
    pace: Option<&Throttle>,
    disk: DiskId,
    shards: Vec<(usize, u8, BlockId)>,
) -> (DiskId, Answer) {
    let mut answer = Answer::default();
    if disks.is_silent(disk) {
        answer.error = Some("its process is not responding".to_owned());
        return (disk, answer);
    }
    let ids: Vec<_> = shards.iter().map(|(.., id)| *id).collect();
    let found = match in_time(disks.find(disk, &ids)).await {
        Ok(found) => found,
        Err(error) => {
            answer.error = Some(error.to_string());
            return (disk, answer);
        }
    };
    for ((at, bit, id), is_there) in shards.into_iter().zip(found) {
        let read = match pace {
            Some(pace) if is_there => read(disks, pace, disk, id).await,
            _ if is_there => Ok(()),
            _ => Err(DiskError::Missing),
        };
        match read {
            Ok(()) => answer.there.push((at, bit)),
            Err(DiskError::Missing) => {}
            Err(error @ (DiskError::Away(_) | DiskError::Unknown(_))) => {
                answer.error = Some(error.to_string());
                break;
            }
            Err(_) => answer.damaged.push(id),
        }
    }
    (disk, answer)
}

/// Reads a shard. Its disk checks all of it.
async fn read(disks: &Disks, pace: &Throttle, disk: DiskId, shard: BlockId) -> Result<(), DiskError> {
    let data = in_time(disks.read(disk, shard, 0..usize::MAX)).await?;
    pace.take(data.len()).await;
    Ok(())
}

/// What a disk answers, if it does not take too long.
pub(super) async fn in_time<T>(answer: impl Future<Output = Result<T, DiskError>>) -> Result<T, DiskError> {
    let late = |_elapsed| DiskError::Away("the request timed out".to_owned());
    timeout(TIMEOUT, answer).await.map_err(late)?
}

/// What it means for a block that these slots of its group, by their bits, have what they should.
fn judge(group: &Group<DiskId>, code: ErasureCode, there: u8, silent: &BTreeMap<DiskId, String>) -> Found {
    let mut found = Found { is_lost: is_too_little(there, code), ..Found::default() };
    for (place, slot) in group.iter().enumerate().take(code.slots()) {
        match slot {
            _ if there >> place & 1 == 1 => {}
            Some(slot) => found.lacking.push(Lack {
                disk: slot.disk,
                is_explained: slot.is_filling || silent.contains_key(&slot.disk),
            }),
            // Copies are as many as there are disks for them.
            None => found.lacks_disks |= code != ErasureCode::Copies,
        }
    }
    found
}

/// Whether so many different shards do not make a block.
fn is_too_little(there: u8, code: ErasureCode) -> bool {
    there.count_ones() < u32::try_from(code.parts()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Slot;

    fn disk(number: u8) -> DiskId {
        DiskId([number; 16])
    }

    #[test]
    fn block_is_lost_with_one_shard_more_than_its_code_bears() {
        let slot = |number| Some(Slot { disk: disk(number), is_filling: number == 4, former: None });
        let mut group = [0, 1, 2, 3, 4, 5].map(slot);
        let silent = BTreeMap::from([(disk(5), "away".to_owned())]);
        let lack = |number, is_explained| Lack { disk: disk(number), is_explained };
        for (code, there, is_lost, lacking) in [
            (ErasureCode::FourAndTwo, 0b11_1111, false, vec![]),
            (ErasureCode::FourAndTwo, 0b00_1111, false, vec![lack(4, true), lack(5, true)]),
            (ErasureCode::FourAndTwo, 0b00_0111, true, vec![lack(3, false), lack(4, true), lack(5, true)]),
            (ErasureCode::TwoAndOne, 0b110, false, vec![lack(0, false)]),
            (ErasureCode::TwoAndOne, 0b100, true, vec![lack(0, false), lack(1, false)]),
            (ErasureCode::Copies, 0b100, false, vec![lack(0, false), lack(1, false)]),
            (ErasureCode::Copies, 0, true, vec![lack(0, false), lack(1, false), lack(2, false)]),
        ] {
            let wanted = Found { is_lost, lacking, lacks_disks: false };
            assert_eq!(judge(&group, code, there, &silent), wanted, "{code:?} {there:b}");
        }
        group[2] = None;
        assert!(judge(&group, ErasureCode::TwoAndOne, 0b11, &silent).lacks_disks);
        assert_eq!(judge(&group, ErasureCode::Copies, 0b11, &silent), Found::default());
    }
}
