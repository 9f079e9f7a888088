//! Gives back the room of extents of which much is dead.

use std::{
    collections::HashMap,
    io,
    sync::{MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::{Disk, bytes};
use crate::{
    BLOCK_BYTES_MAX, BlockId, ReadError, WriteError,
    extent::{self, Extent},
    index::{Filled, Index, Place},
    record::{Header, Kind},
    summary::{Entry, Summary},
    writer::Job,
};

/// Room is given back once more is dead than this part of what lives...
const DEAD_SHARE: u64 = 8;
/// ...and than this part of an extent.
const SMALL_SHARE: u32 = 32;

/// Holes are punched into an extent once so many more of its pages are dead.
const PUNCHED_PAGES_MIN: u32 = 16;
/// Before an extent with a damaged block is looked at again. Until then, there may be a better one elsewhere.
const STUCK: Duration = Duration::from_secs(3_600);

impl Disk {
    /// Gives back the room of one extent, if more than an eighth of what lives on the disk is dead; whether it was so. What lives
    /// in the extent is written again elsewhere first. A disk that is short of space frees dead blocks where they lie, which needs no room.
    ///
    /// # Errors
    /// When the disk is full or broken. An extent with a damaged block stays for now, and others are given back.
    pub async fn compact(&self) -> Result<bool, WriteError> {
        let (number, freed) = match (self.unpunched(), self.deadest()) {
            (Some(extent), _) => (extent.number, self.punch(extent).await),
            (None, Some(extent)) => (extent.number, self.give_back(extent).await),
            (None, None) => return Ok(false),
        };
        match freed {
            Ok(()) => Ok(true),
            Err(CompactError::Write(error)) => Err(error),
            Err(error) => {
                tracing::error!(%error, extent = number, "could not compact an extent; retrying");
                self.stuck().insert(number, Instant::now());
                Ok(true)
            }
        }
    }

    /// Writes the summary of one sealed extent that has none, so that the next start is quick; whether there was one. Blocks.
    pub fn summarize(&self) -> bool {
        let mut index = self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        let mut sealed = index.extents.values_mut().rev().skip(1);
        let Some(filled) = sealed.find(|filled| !filled.is_summarized) else { return false };
        filled.is_summarized = true;
        let extent = filled.extent.clone();
        drop(index);
        if let Err(error) = Summary::scan(&extent).and_then(|summary| summary.store(&self.0.folder, &extent))
        {
            tracing::warn!(%error, extent = extent.number, "an extent has no summary; the next start reads all of it");
        }
        true
    }

    /// Takes an extent with newly dead blocks, if the disk is short of space.
    fn unpunched(&self) -> Option<Extent> {
        self.usage().ok().filter(|usage| usage.is_short)?;
        let mut index = self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        let filled =
            index.extents.values_mut().find(|filled| filled.dead() >= filled.punched + PUNCHED_PAGES_MIN)?;
        filled.punched = filled.dead();
        Some(filled.extent.clone())
    }

    async fn punch(&self, extent: Extent) -> Result<(), CompactError> {
        // From here on, the index knows every block of the extent.
        self.ask(Job::Seal { extent: extent.number }).await?;
        let (disk, sealed) = (self.clone(), extent.clone());
        let punching = tokio::task::spawn_blocking(move || {
            let mut is_supported = true;
            sealed.visit(|at, header| {
                let place = Place { extent: sealed.number, at, bytes: bytes(header) };
                // Only what is known to be deleted or moved: the start may have missed a record that can be read now.
                let is_dead =
                    |index: &Index| index.is_buried(header.id) && index.place(header.id) != Some(place);
                if is_supported && header.kind == Kind::Block && is_dead(&disk.index()) {
                    is_supported = sealed.punch(at, header)?;
                }
                Ok(())
            })?;
            Ok::<_, io::Error>(is_supported)
        });
        match punching.await.map_err(|_died| WriteError::Closed)?? {
            true => Ok(()),
            false => self.give_back(extent).await,
        }
    }

    async fn give_back(&self, extent: Extent) -> Result<(), CompactError> {
        self.ask(Job::Seal { extent: extent.number }).await?;
        let (disk, kept) = (self.clone(), extent.clone());
        let taken = tokio::task::spawn_blocking(move || disk.take_stock(&extent));
        let stock = taken.await.map_err(|_died| WriteError::Closed)??;
        if kept.is_kept() {
            return Err(CompactError::Hidden);
        }
        let mut damaged = None;
        for (id, from) in stock.live {
            let disk = self.clone();
            let whole = 0..BLOCK_BYTES_MAX;
            let read = tokio::task::spawn_blocking(move || disk.read(id, whole));
            let data = match read.await.map_err(|_died| WriteError::Closed)? {
                // It was deleted since.
                Err(ReadError::Missing(_)) => continue,
                Err(error) => {
                    damaged = Some(error);
                    continue;
                }
                Ok(data) => data,
            };
            self.ask(Job::Move { header: Header::new(Kind::Block, id, &data), data, from }).await?;
        }
        if let Some(error) = damaged {
            return Err(error.into());
        }
        let ids: Vec<_> = {
            let index = self.index();
            stock.deleted.into_iter().filter(|id| index.is_buried(*id)).collect()
        };
        if !ids.is_empty() {
            self.ask(Job::StayDeleted { ids }).await?;
        }
        self.ask(Job::Remove { extent: stock.extent, dead: stock.records, is_damaged: stock.is_damaged })
            .await?;
        Ok(())
    }

    /// Extents that are left alone, because something in them cannot be read.
    fn stuck(&self) -> MutexGuard<'_, HashMap<u32, Instant>> {
        let mut stuck = self.0.stuck.lock().unwrap_or_else(PoisonError::into_inner);
        stuck.retain(|_, since| since.elapsed() < STUCK);
        stuck
    }

    /// The extent that gives back most for what has to be written again, once so much is dead that it is worth it.
    fn deadest(&self) -> Option<Extent> {
        let (stuck, index) = (self.stuck(), self.index());
        let small = u64::from(self.0.extent_room / SMALL_SHARE);
        let dead = |filled: &Filled| u64::from(filled.dead());
        let (all, live) = index
            .extents
            .values()
            .fold((0, 0), |(all, live), filled| (all + dead(filled), live + u64::from(filled.live)));
        if all <= live / DEAD_SHARE + small {
            return None;
        }
        let is_left = |filled: &Filled| stuck.contains_key(&filled.extent.number) || filled.extent.is_kept();
        let is_worth_it = |filled: &&Filled| dead(filled) > small / 2 && !is_left(filled);
        let worth = index.extents.values().filter(is_worth_it);
        let deadest = worth.max_by_key(|filled| dead(filled) * 1_000 / u64::from(filled.end.max(1)));
        deadest.map(|filled| filled.extent.clone())
    }

    /// What is in an extent.
    fn take_stock(&self, extent: &Extent) -> io::Result<Stock> {
        let Summary { entries, end, gaps } = Summary::scan(extent)?;
        let is_damaged =
            gaps > 0 || !extent::is_blank_from(&extent::path(&self.0.folder, extent.number), end)?;
        let mut stock = Stock { extent: extent.number, is_damaged, ..Stock::default() };
        for Entry { id, at, bytes } in entries {
            let place = Place { extent: extent.number, at, bytes };
            if self.index().place(id) == Some(place) {
                stock.live.push((id, place));
            }
            if bytes == 0 { &mut stock.deleted } else { &mut stock.records }.push(id);
        }
        Ok(stock)
    }
}

/// What is in an extent that is to go.
#[derive(Debug, Default)]
struct Stock {
    extent: u32,
    /// Some of its content is not recognized.
    is_damaged: bool,
    live: Vec<(BlockId, Place)>,
    /// Blocks of all its records, dead or alive.
    records: Vec<BlockId>,
    /// Blocks of which it says that they were deleted.
    deleted: Vec<BlockId>,
}

/// Why an extent was not given back.
#[derive(Debug, thiserror::Error)]
enum CompactError {
    /// A block in it cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// What lives in it cannot be written elsewhere.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// There may be blocks of which nobody knows.
    #[error("some records cannot be read")]
    Hidden,
    /// The extent cannot be read.
    #[error("the extent cannot be read")]
    Io(#[from] io::Error),
}
