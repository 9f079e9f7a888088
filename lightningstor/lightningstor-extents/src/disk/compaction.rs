//! Reclaims the space of deleted blocks by rewriting extents or punching holes.

use std::{
    collections::HashMap,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::MutexGuard;

use super::{Disk, body_bytes};
use crate::{
    BLOCK_BYTES_MAX, BlockId, ReadError, WriteError,
    error::is_out_of_descriptors,
    extent::{self, Extent, ExtentHandle},
    index::{BlockLocation, ExtentState, Index},
    record::{Header, Kind},
    summary::{Entry, Summary},
    writer::Job,
};

/// Blocks that start in the same span of this many pages are moved together, and share their syncs.
const MOVE_BATCH_PAGES: u32 = 128;
/// The delay before retrying an extent with a damaged block, which may be repaired in the meantime.
const RETRY_DELAY: Duration = Duration::from_secs(3_600);

impl Disk {
    /// Compacts one extent if garbage exceeds an eighth of the live data. Returns whether there was work to
    /// do.
    ///
    /// Live blocks are rewritten before the extent is removed. A disk that is low on space punches holes
    /// first, which needs no free space, and then rewrites the extents in which that leaves much garbage.
    /// An extent with a damaged block is retried later.
    ///
    /// # Errors
    /// If the disk is full or has failed, or the process has too many open files.
    pub async fn compact(&self) -> Result<bool, WriteError> {
        let is_short = self.is_short();
        let unpunched = self.index().extents.next_unpunched().filter(|_| is_short).cloned();
        let (number, result) = match (unpunched, self.compaction_candidate(is_short)) {
            (Some(extent), _) => (extent.number, self.punch(extent).await),
            (None, Some(extent)) => (extent.number, self.rewrite_extent(extent).await),
            (None, None) => return Ok(false),
        };
        match result {
            Ok(()) => Ok(true),
            Err(CompactError::Write(error)) => Err(error),
            Err(CompactError::Io(error) | CompactError::Read(ReadError::Io { source: error, .. }))
                if is_out_of_descriptors(&error) =>
            {
                Err(WriteError::Failed(Arc::new(error)))
            }
            Err(error) => {
                tracing::error!(%error, extent = number, "could not compact an extent; retrying");
                self.failed_compactions().insert(number, Instant::now());
                Ok(true)
            }
        }
    }

    /// Writes the summary of one sealed extent that lacks it, to speed up the next start. Returns false if no
    /// extent does, or the process has too many open files. Performs blocking I/O.
    pub fn summarize(&self) -> bool {
        let mut index = self.0.index.write();
        let Some(extent) = index.extents.next_unsummarized().cloned() else { return false };
        index.extents.update(extent.number, |state| state.needs_summary = false);
        drop(index);
        let number = extent.number;
        match extent.open().and_then(|extent| Summary::scan(&extent)?.store(&self.0.dir, &extent)) {
            Ok(()) => {}
            Err(error) if is_out_of_descriptors(&error) => {
                self.update_extent(number, |state| state.needs_summary = true);
                return false;
            }
            Err(error) => {
                tracing::warn!(%error, extent = number, "an extent has no summary; the next start reads all of it");
            }
        }
        true
    }

    fn update_extent(&self, number: u32, change: impl FnOnce(&mut ExtentState)) {
        self.0.index.write().extents.update(number, change);
    }

    async fn punch(&self, handle: ExtentHandle) -> Result<(), CompactError> {
        let number = handle.number;
        let extent = run_blocking(|| handle.open()).await?;
        if !extent.as_ref().is_err_and(is_out_of_descriptors) {
            self.update_extent(number, |state| state.punched = state.punchable);
        }
        let extent = extent?;
        // Once the extent is sealed, all of its blocks are in the index.
        self.submit(Job::Seal { extent: extent.number }).await?;
        let disk = self.clone();
        let sealed = extent.clone();
        let task = run_blocking(move || {
            let mut is_supported = true;
            sealed.visit(|page, header| {
                let location = BlockLocation { extent: sealed.number, page, bytes: body_bytes(header) };
                // Punch only blocks known to be deleted or moved: the startup scan may have missed a record
                // that is readable now.
                let is_dead = |index: &Index| {
                    index.has_dead_records(header.id) && index.location(header.id) != Some(location)
                };
                if is_supported && header.kind == Kind::Block && is_dead(&disk.index()) {
                    is_supported = sealed.punch(page, location.pages())?;
                }
                Ok(())
            })?;
            Ok::<_, io::Error>(is_supported)
        });
        match task.await?? {
            true => {
                self.update_extent(extent.number, |state| state.holes = state.punched);
                Ok(())
            }
            false => self.rewrite_extent(extent.handle()).await,
        }
    }

    async fn rewrite_extent(&self, handle: ExtentHandle) -> Result<(), CompactError> {
        let extent = run_blocking(|| handle.open()).await??;
        self.submit(Job::Seal { extent: extent.number }).await?;
        let disk = self.clone();
        let source = extent.clone();
        let contents = run_blocking(move || disk.scan_contents(&extent)).await??;
        if source.handle().is_retained() {
            return Err(CompactError::UnreadableRecords);
        }
        self.move_blocks(&source, &contents.live).await?;
        let ids: Vec<_> = {
            let index = self.index();
            contents.deleted.into_iter().filter(|id| index.has_dead_records(*id)).collect()
        };
        if !ids.is_empty() {
            self.submit(Job::MoveTombstones { ids }).await?;
        }
        self.submit(Job::Remove {
            extent: contents.extent,
            dead: contents.records,
            is_damaged: contents.is_damaged,
        })
        .await?;
        Ok(())
    }

    /// Moves blocks to the active extent. An unreadable block is reported after all others have moved.
    async fn move_blocks(
        &self,
        source: &Extent,
        blocks: &[(BlockId, BlockLocation)],
    ) -> Result<(), CompactError> {
        let batches: Vec<_> = blocks
            .chunk_by(|(_, from), (_, next)| from.page / MOVE_BATCH_PAGES == next.page / MOVE_BATCH_PAGES)
            .collect();
        let mut read_error = None;
        let mut moved = Vec::new();
        for batch in batches {
            let mut outcomes = Vec::new();
            for &(id, from) in batch {
                let disk = self.clone();
                match run_blocking(move || disk.read(id, 0..BLOCK_BYTES_MAX)).await? {
                    // The block was deleted after the scan.
                    Err(ReadError::Missing(_)) => {}
                    Err(error) => read_error = Some(error),
                    Ok(data) => {
                        let header = Header::new(Kind::Block, id, &data);
                        outcomes.push((from, self.enqueue(Job::Move { header, data, from }).await?));
                    }
                }
            }
            for (from, outcome) in outcomes {
                outcome.await?;
                moved.push(from);
            }
            // Otherwise the copies would take the last space from new blocks until the extent is removed.
            if self.is_short() {
                let disk = self.clone();
                let source = source.clone();
                let records = std::mem::take(&mut moved);
                run_blocking(move || disk.punch_records(&source, &records)).await??;
            }
        }
        read_error.map_or(Ok(()), |error| Err(error.into()))
    }

    fn punch_records(&self, extent: &Extent, records: &[BlockLocation]) -> io::Result<()> {
        for record in records {
            if extent.punch(record.page, record.pages())? {
                self.update_extent(extent.number, |state| state.holes += record.pages() - 1);
            }
        }
        Ok(())
    }

    /// Returns the extents to skip because of a recent read error.
    fn failed_compactions(&self) -> MutexGuard<'_, HashMap<u32, Instant>> {
        let mut failures = self.0.failed_compactions.lock();
        failures.retain(|_, since| since.elapsed() < RETRY_DELAY);
        failures
    }

    /// Returns the next extent to rewrite.
    fn compaction_candidate(&self, is_short: bool) -> Option<ExtentHandle> {
        let failures = self.failed_compactions();
        let index = self.index();
        let with_residue = index.extents.with_residue().take_while(|_| is_short);
        let mut candidates = index.extents.with_garbage().chain(with_residue);
        candidates.find(|extent| !failures.contains_key(&extent.number) && !extent.is_retained()).cloned()
    }

    fn scan_contents(&self, extent: &Extent) -> io::Result<ExtentContents> {
        let Summary { entries, end, gaps } = Summary::scan(extent)?;
        let is_damaged = gaps > 0 || !extent::is_zeroed_from(&extent::path(&self.0.dir, extent.number), end)?;
        let mut contents = ExtentContents { extent: extent.number, is_damaged, ..ExtentContents::default() };
        for Entry { id, page, bytes } in entries {
            let location = BlockLocation { extent: extent.number, page, bytes };
            if self.index().location(id) == Some(location) {
                contents.live.push((id, location));
            }
            if bytes == 0 {
                contents.deleted.push(id);
            } else {
                contents.records.push(id);
            }
        }
        Ok(contents)
    }
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, WriteError> {
    tokio::task::spawn_blocking(work).await.map_err(|_join_error| WriteError::Closed)
}

/// The contents of an extent that is being compacted.
#[derive(Debug, Default)]
struct ExtentContents {
    extent: u32,
    /// Whether the extent has unrecognized content.
    is_damaged: bool,
    live: Vec<(BlockId, BlockLocation)>,
    /// The ID of every block record, live or dead.
    records: Vec<BlockId>,
    /// The blocks that the extent's tombstones delete.
    deleted: Vec<BlockId>,
}

/// An error while compacting an extent.
#[derive(Debug, thiserror::Error)]
enum CompactError {
    /// A block cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The live blocks cannot be rewritten.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The extent may hold blocks that are not in the index.
    #[error("some records cannot be read")]
    UnreadableRecords,
    /// The extent cannot be read.
    #[error("the extent cannot be read")]
    Io(#[from] io::Error),
}
