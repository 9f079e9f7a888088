//! Repairs a disk: it gets all shards that are assigned to it, and in the end has no others.
//!
//! A disk asks the others of its groups what they have, and takes or makes what it lacks. So it makes no difference why something
//! is missing: a new disk, a dead one, a write that it was too slow for, a damaged block.

mod recoding;
mod scrub;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use crate::placement::{ErasureCode, GROUPS};
use futures::{TryStreamExt as _, stream};
use lightningstor_extents::{BlockId, DiskId};
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{recoding::Recoding, scrub::scrub};
use crate::{
    blocks::{BlockError, Blocks},
    cluster::View,
    disks::{DiskError, Due, LocalDisk},
    metadata::records::DiskState,
    shards::ShardId,
    throttle::Throttle,
};

/// How often a disk compares all that it has with the others, lest something was missed.
const EVERY: Duration = Duration::from_secs(3_600);
/// How often a disk looks for blocks that it could not hand over before.
const TRIM_EVERY: Duration = Duration::from_secs(15);
/// Pause before a failed pass is tried again.
const PAUSE: Duration = Duration::from_secs(5);
/// First pause between two passes while anything is left to re-encode.
const RECODING_PAUSE: Duration = Duration::from_secs(1);
/// Blocks that are made at once.
const AT_ONCE: usize = 4;
/// Blocks of which others are asked together.
const ASKED_MAX: usize = 5_000;
/// Blocks and silent disks that a pass may skip. If it has to skip more, too much is away for it to get anywhere.
const SKIPPED_MAX: usize = 10_000;

/// Keeps one disk complete.
#[derive(Debug)]
pub(crate) struct Repair {
    pub(crate) disk: LocalDisk,
    pub(crate) blocks: Blocks,
    pub(crate) pace: Arc<Throttle>,
}

/// Why a disk is not complete yet.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("could not list the blocks of disk {disk}")]
    Silent {
        disk: DiskId,
        #[source]
        source: DiskError,
    },
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error("could not store a block")]
    Write(#[source] DiskError),
    #[error("the placement cannot be changed")]
    Store(#[from] StoreError),
}

/// What a pass has skipped: how much, and why the first was not done.
#[derive(Debug, Default)]
struct Skipped(Mutex<(usize, Option<RepairError>)>);

impl Skipped {
    /// Goes on where the fault is that of one block, or of one other disk.
    fn pass_over(&self, done: Result<(), RepairError>) -> Result<(), RepairError> {
        let error = match done {
            Err(error @ (RepairError::Block(_) | RepairError::Silent { .. })) => error,
            done => return done,
        };
        let mut skipped = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        skipped.0 += 1;
        if skipped.0 > SKIPPED_MAX {
            return Err(error);
        }
        skipped.1.get_or_insert(error);
        Ok(())
    }

    /// Whether everything was done.
    fn end(self) -> Result<(), RepairError> {
        let (_, first) = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        first.map_or(Ok(()), Err)
    }
}

/// Slots that a disk has, by their groups.
type Places = BTreeMap<usize, usize>;

impl Repair {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut views = self.blocks.disks().cluster().views();
        let all = || Due { groups: (0..GROUPS).collect(), ..Due::default() };
        let (mut due, mut backoff, mut compared) = (all(), RECODING_PAUSE, Instant::now());
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            let work = async {
                let completed = self.complete(&view, &due).await;
                // A full disk gets room by that, and so can be completed.
                let trimmed = self.trim(&view).await;
                completed.and(trimmed)
            };
            match stop.run_until_cancelled(work).await {
                None => return,
                Some(Ok(())) => due = Due::default(),
                Some(Err(error)) => {
                    tracing::info!(disk = %self.disk.id(), error = %chain(&error), "disk repair is incomplete");
                    tokio::select! {
                        () = stop.cancelled() => return,
                        () = sleep(PAUSE) => {}
                    }
                    due.add(self.disk.checks().take());
                    continue;
                }
            }
            // Views are also published when nothing in them has changed.
            let differs = |now: &Arc<View>| !Arc::ptr_eq(&now.map, &view.map) || now.disks != view.disks;
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.until_recoding(compared + backoff) => {
                    (due, backoff, compared) = (all(), (backoff * 2).min(EVERY), Instant::now());
                }
                more = self.disk.checks().next() => due = more,
                changed = views.wait_for(differs) => if changed.is_err() { return } else { backoff = RECODING_PAUSE },
                () = sleep_until(compared + EVERY) => (due, compared) = (all(), Instant::now()),
                () = sleep(TRIM_EVERY) => {}
            }
        }
    }

    /// Returns when any disk has shards that should become copies, but not before `earliest`.
    async fn until_recoding(&self, earliest: Instant) {
        let disks = self.blocks.disks();
        sleep_until(earliest).await;
        loop {
            let recoding = Recoding::of(disks);
            if disks
                .cluster()
                .view()
                .with_data()
                .filter_map(|disk| disks.usage(disk))
                .any(|usage| recoding.bytes_on(&usage) > 0)
            {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    fn places(&self, view: &View) -> Places {
        let own = |group: &[Option<crate::placement::Slot<DiskId>>]| {
            group.iter().position(|slot| slot.is_some_and(|slot| slot.disk == self.disk.id()))
        };
        view.map.groups().iter().enumerate().filter_map(|(group, slots)| Some((group, own(slots)?))).collect()
    }

    /// Takes or makes what is missing of the groups that are due, and of those that the disk is new to. One that has failed stays as it
    /// is.
    async fn complete(&self, view: &View, due: &Due) -> Result<(), RepairError> {
        if self.disk.failure().is_some() {
            return Ok(());
        }
        let skipped = Skipped::default();
        for block in due.damaged.iter().filter_map(|block| ShardId::of(*block)) {
            skipped.pass_over(self.make(block, block.code).await)?;
        }
        let places = self.places(view);
        let is_new =
            |group: usize, place: usize| view.map.groups()[group][place].is_some_and(|slot| slot.is_filling);
        let new: Vec<_> = places
            .iter()
            .filter(|(group, place)| is_new(**group, **place))
            .map(|(group, _)| *group)
            .collect();
        let groups: Vec<_> = places
            .keys()
            .copied()
            .filter(|group| due.groups.contains(group) || new.contains(group))
            .collect();
        let slots = groups.iter().flat_map(|group| view.map.groups()[*group].iter().flatten());
        let with_data: BTreeSet<_> = view.with_data().collect();
        let sources: BTreeSet<_> = slots
            .flat_map(|slot| [Some(slot.disk), slot.former])
            .flatten()
            // A disk that leaves without a successor has no slots any more.
            .chain(
                view.disks
                    .iter()
                    .filter(|(_, known)| known.record.reduces_redundancy && !groups.is_empty())
                    .map(|(disk, _)| *disk),
            )
            .filter(|disk| *disk != self.disk.id() && with_data.contains(disk))
            .collect();
        // One that answers again before the others are done has not been asked all the same.
        let (silent, answering): (Vec<_>, Vec<_>) =
            sources.into_iter().partition(|source| self.blocks.disks().is_silent(*source));
        for source in answering {
            skipped.pass_over(self.take_from(source, &groups, &places, &skipped).await)?;
        }
        skipped.end()?;
        if let Some(disk) = silent.first().filter(|_| !new.is_empty()) {
            let source = DiskError::Away("its process is not responding".to_owned());
            return Err(RepairError::Silent { disk: *disk, source });
        }
        if !new.is_empty() {
            self.blocks.disks().cluster().finish(self.disk.id(), &new).await?;
        }
        Ok(())
    }

    /// Makes the shards of blocks that another disk knows and this one lacks.
    async fn take_from(
        &self,
        source: DiskId,
        groups: &[usize],
        places: &Places,
        skipped: &Skipped,
    ) -> Result<(), RepairError> {
        let mut behind = None;
        loop {
            let listed = self.blocks.disks().list(source, behind, groups).await;
            let listed = listed.map_err(|error| RepairError::Silent { disk: source, source: error })?;
            let recoding = Recoding::of(self.blocks.disks());
            let own = |block: &BlockId| {
                let shard = ShardId::of(*block)?;
                let code = if recoding.applies_to(shard.code) { ErasureCode::Copies } else { shard.code };
                let own = code.shard_of(*places.get(&shard.group())?)?;
                Some((ShardId { shard: own, code, ..shard }, shard.code))
            };
            let missing = listed.blocks.iter().filter_map(own);
            let missing =
                missing.filter(|(own, _)| !self.disk.has(own.on_disk()) && !self.disk.was_deleted(own.data));
            let missing: BTreeMap<_, _> = missing.collect();
            // If it fails, they are missing until the next attempt counts anew.
            self.disk.counts().missing.set(i64::try_from(missing.len()).unwrap_or(i64::MAX));
            stream::iter(missing.into_iter().map(Ok))
                .try_for_each_concurrent(AT_ONCE, |(own, from)| self.make_missing(own, from, skipped))
                .await?;
            behind = listed.next_behind;
            if behind.is_none() {
                return Ok(());
            }
        }
    }

    async fn make_missing(
        &self,
        shard: ShardId,
        from: ErasureCode,
        skipped: &Skipped,
    ) -> Result<(), RepairError> {
        skipped.pass_over(self.make(shard, from).await)?;
        self.disk.counts().missing.dec();
        Ok(())
    }

    /// Writes a shard to the disk: copied from another disk, or restored from shards of the code `from`.
    async fn make(&self, shard: ShardId, from: ErasureCode) -> Result<(), RepairError> {
        let made = match from == shard.code {
            true => self.blocks.whole_shard(shard, Some(self.disk.id())).await,
            false => self.blocks.whole_block(ShardId { code: from, ..shard }).await,
        };
        let data = match made {
            Ok(data) => data,
            // An upload that broke off has left less than a block. Where nobody is missing, waiting does not help.
            Err(error @ BlockError::Lost { .. }) if self.blocks.is_everybody_there() => {
                self.disk.counts().unrepairable.inc();
                tracing::warn!(error = %chain(&error), "a block cannot be restored");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let bytes = data.len() as u64;
        self.pace.take(data.len()).await;
        match self.blocks.disks().write(self.disk.id(), shard.on_disk(), data, true).await {
            Ok(()) => {
                self.disk.counts().repaired.inc();
                self.disk.counts().repaired_bytes.inc_by(bytes);
                Ok(())
            }
            Err(DiskError::Deleted) => Ok(()),
            Err(error) => Err(RepairError::Write(error)),
        }
    }

    /// Deletes what other disks are to have in place of this one. Those that lack something get it first: whoever wrote it may have
    /// known an older map, and then nobody else has it. A disk that was away may have what was deleted since, and gives nothing until
    /// that is found out. What cannot be given away, because a disk is full or does not answer, stays here for now.
    async fn trim(&self, view: &View) -> Result<(), RepairError> {
        if view.disks.get(&self.disk.id()).is_some_and(|known| known.record.state == DiskState::Away) {
            return Ok(());
        }
        let (mut behind, skipped) = (None, Skipped::default());
        loop {
            let blocks = self.disk.disk().blocks(behind, ASKED_MAX);
            let Some(last) = blocks.last() else { return skipped.end() };
            behind = Some(*last);
            let mut asked: BTreeMap<DiskId, Vec<BlockId>> = BTreeMap::new();
            let mut foreign = Vec::new();
            for block in self.drop_recoded(view, blocks).await? {
                let holders = self.others_to_have(view, block);
                if !holders.is_empty() {
                    foreign.push(block);
                }
                holders.into_iter().for_each(|holder| asked.entry(holder).or_default().push(block));
            }
            for (holder, blocks) in asked {
                let lacking = match self.hand_over(holder, &blocks).await {
                    Ok(lacking) => lacking,
                    Err(source) => {
                        skipped.pass_over(Err(RepairError::Silent { disk: holder, source }))?;
                        blocks.into_iter().collect()
                    }
                };
                foreign.retain(|block| !lacking.contains(block));
            }
            self.disk.remove(foreign).await.map_err(RepairError::Write)?;
        }
    }

    /// Copies to another disk what it lacks of these blocks; returns what it still lacks.
    async fn hand_over(&self, holder: DiskId, blocks: &[BlockId]) -> Result<BTreeSet<BlockId>, DiskError> {
        let disks = self.blocks.disks();
        let found = disks.find(holder, blocks).await?;
        let missing = blocks.iter().zip(found).filter(|(_, is_there)| !is_there);
        let mut lacking: BTreeSet<_> = missing.map(|(block, _)| *block).collect();
        for block in lacking.clone() {
            // What is damaged here is made of what others have.
            let Ok(data) = disks.read(self.disk.id(), block, 0..usize::MAX).await else { continue };
            self.pace.take(data.len()).await;
            match disks.write(holder, block, data, true).await {
                Ok(()) | Err(DiskError::Deleted) => {
                    lacking.remove(&block);
                }
                Err(error @ (DiskError::NoSpace | DiskError::Failed(_))) => {
                    tracing::info!(disk = %holder, %error, "could not move blocks to their new disk; retrying");
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(lacking)
    }

    /// The disks that are to have a shard which this one has, if it is not to have it. None as long as anybody is filling or
    /// silent.
    fn others_to_have(&self, view: &View, block: BlockId) -> Vec<DiskId> {
        let Some(shard) = ShardId::of(block) else { return Vec::new() };
        let group = &view.map.groups()[shard.group()];
        let slots = group.iter().enumerate().filter_map(|(place, slot)| Some((place, slot.as_ref()?)));
        let holders = slots.filter(|(place, _)| shard.code.shard_of(*place) == Some(shard.shard));
        let holders: Vec<_> = holders.map(|(_, slot)| slot.disk).collect();
        let is_own = holders.contains(&self.disk.id());
        let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
        let is_told = holders.iter().all(|disk| !self.blocks.disks().is_silent(*disk));
        if is_settled && is_told && !is_own { holders } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests;
