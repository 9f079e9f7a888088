//! The one thread that writes: it takes whatever waits, appends it, syncs once, and answers.

use std::{
    collections::HashSet,
    io,
    path::PathBuf,
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::{
    BlockId, DataId, WriteError,
    extent::{self, Extent},
    index::{Filled, Index, Place},
    output::Output,
    record::{ALIGN, Header, Kind, room},
    summary,
    write_batch::WriteBatch,
};

/// Bytes of one group, but for the block that goes beyond.
const GROUP_BYTES_MAX: usize = 16 << 20;
/// So much room is set aside at a time, in units of 4 KiB.
pub(crate) const RESERVE: u32 = 32 << 8;
/// What may not be synced yet is in the last so many units of 4 KiB.
pub(crate) const UNSYNCED_MAX: u32 = 64 << 8;
/// Ids of one deletion's record.
const DELETED_MAX: usize = 10_000;

/// What the thread is asked for.
#[derive(Debug)]
pub(crate) enum Job {
    /// Append a new block.
    Write { header: Header, data: Bytes },
    /// Append a block again, if it is still there.
    Move { header: Header, data: Bytes, from: Place },
    /// Note that blocks are deleted.
    Delete { ids: Vec<BlockId> },
    /// Note again, in another extent, that blocks were deleted.
    StayDeleted { ids: Vec<BlockId> },
    /// Write nothing more to this extent.
    Seal { extent: u32 },
    /// Remove an extent in which nothing lives. These are the blocks of its records. A damaged one is set aside.
    Remove { extent: u32, dead: Vec<BlockId>, is_damaged: bool },
}

/// A job on its way.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) job: Job,
    pub(crate) answer: oneshot::Sender<Result<(), WriteError>>,
    pub(crate) _room: OwnedSemaphorePermit,
}

pub(crate) struct Writer {
    pub(crate) folder: PathBuf,
    pub(crate) index: Arc<RwLock<Index>>,
    /// Size at which an extent is full, in units of 4 KiB.
    pub(crate) extent_room: u32,
    /// The disk keeps so many bytes free.
    pub(crate) free_bytes_min: u64,
    /// The extent that is written to.
    pub(crate) open: Option<Open>,
    /// Its last records, which are not written yet.
    pub(crate) gathered: WriteBatch,
    /// What the group that is being written deletes.
    pub(crate) deleted: HashSet<BlockId>,
    /// What it writes, but for blocks that only move.
    pub(crate) written: HashSet<BlockId>,
    /// Blocks that were being written when the process before this one ended.
    pub(crate) unfinished: Vec<BlockId>,
    /// Why nothing is written any more.
    pub(crate) failed: Arc<OnceLock<Arc<io::Error>>>,
}

/// An extent that is written to.
#[derive(Debug)]
pub(crate) struct Open {
    extent: Extent,
    output: Output,
    /// Where the next record goes, and up to where there is room, in units of 4 KiB.
    end: u32,
    reserved: u32,
    /// Whether the file system has really set that room aside.
    is_reserved: bool,
}

/// What becomes true once a group is synced.
enum Change {
    Put(BlockId, Place),
    Delete { ids: Vec<BlockId>, noted_in: u32 },
    StayDeleted { ids: usize, noted_in: u32 },
}

impl Job {
    fn bytes(&self) -> usize {
        match self {
            Self::Write { data, .. } | Self::Move { data, .. } => data.len(),
            _ => 0,
        }
    }
}

impl Writer {
    pub(crate) fn run(mut self, mut waiting: mpsc::Receiver<Pending>) {
        self.note_unfinished();
        while let Some(first) = waiting.blocking_recv() {
            let mut bytes = first.job.bytes();
            let mut group = vec![first];
            while bytes < GROUP_BYTES_MAX
                && let Ok(next) = waiting.try_recv()
            {
                bytes += next.job.bytes();
                group.push(next);
            }
            self.write(group);
        }
        if let Some(Open { extent, end, .. }) = self.open
            && let Err(error) = extent.cut(end)
        {
            tracing::debug!(%error, "could not release the preallocated space of the last extent");
        }
    }

    /// Says for good that some blocks were never written: nobody looks so closely at their extent again.
    fn note_unfinished(&mut self) {
        let ids = std::mem::take(&mut self.unfinished);
        if ids.is_empty() {
            return;
        }
        let noted = self.note_deleted(&ids).and_then(|noted_in| self.sync().map(|()| noted_in));
        match noted {
            Ok(noted_in) => {
                self.index.write().unwrap_or_else(PoisonError::into_inner).note(noted_in, ids.len());
            }
            Err(error) => tracing::warn!(%error, "could not record incomplete blocks"),
        }
    }

    fn write(&mut self, group: Vec<Pending>) {
        self.deleted.clear();
        self.written.clear();
        let mut changes = Vec::with_capacity(group.len());
        let mut waiting = Vec::with_capacity(group.len());
        for Pending { job, answer, _room } in group {
            let outcome = match self.failed.get() {
                Some(error) => Err(WriteError::Failed(Arc::clone(error))),
                None => self.carry_out(job),
            };
            match outcome {
                Ok(change) => {
                    changes.extend(change);
                    waiting.push((answer, _room));
                }
                Err(error) => drop(answer.send(Err(error))),
            }
        }
        let synced = self.sync();
        if synced.is_ok() {
            self.apply(changes);
        }
        // Only now that the index is free: a reader that cannot wait passes over an index that is held.
        for (answer, _room) in waiting {
            // Who does not wait any more does not know whether it happened.
            drop(answer.send(synced.clone()));
        }
    }

    /// Tells the index what is on the disk now.
    fn apply(&self, changes: Vec<Change>) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for change in changes {
            match change {
                Change::Put(id, place) => index.put(id, place),
                Change::Delete { ids, noted_in } => {
                    index.note(noted_in, ids.len());
                    ids.into_iter().for_each(|id| index.delete(id));
                }
                Change::StayDeleted { ids, noted_in } => index.note(noted_in, ids),
            }
        }
    }

    fn carry_out(&mut self, job: Job) -> Result<Option<Change>, WriteError> {
        match job {
            Job::Write { header, data } => {
                let place = self.append(&header, &data, false)?;
                self.written.insert(header.id);
                Ok(Some(Change::Put(header.id, place)))
            }
            Job::Move { header, data, from } => {
                // A deletion that was noted already must not be followed by the block that it deletes.
                let is_there = self.read_index(|index| index.place(header.id)) == Some(from);
                if !is_there || self.deleted.contains(&header.id) {
                    return Ok(None);
                }
                let place = self.append(&header, &data, true)?;
                Ok(Some(Change::Put(header.id, place)))
            }
            Job::Delete { ids } => {
                let noted_in = self.note_deleted(&ids)?;
                self.deleted.extend(&ids);
                Ok(Some(Change::Delete { ids, noted_in }))
            }
            Job::StayDeleted { mut ids } => {
                // Some may have been written again. Behind the new block, the note would delete it at the next start.
                let written = &self.written;
                self.read_index(|index| {
                    ids.retain(|id| index.place(*id).is_none() && !written.contains(id));
                });
                let noted_in = self.note_deleted(&ids)?;
                Ok(Some(Change::StayDeleted { ids: ids.len(), noted_in }))
            }
            Job::Seal { extent } => {
                if self.open.as_ref().is_some_and(|open| open.extent.number == extent) {
                    self.seal().map_err(|error| self.judge(error))?;
                }
                Ok(None)
            }
            Job::Remove { extent, dead, is_damaged } => self.remove(extent, &dead, is_damaged).map(|()| None),
        }
    }

    /// Notes that blocks are deleted; returns the extent that says so of the last ones.
    fn note_deleted(&mut self, ids: &[BlockId]) -> Result<u32, WriteError> {
        let mut noted_in = 0;
        for some in ids.chunks(DELETED_MAX) {
            let body: Bytes = some.iter().flat_map(|id| id.encode()).collect();
            let nobody = BlockId { data: DataId([0; 16]), index: 0 };
            noted_in = self.append(&Header::new(Kind::Deletion, nobody, &body), &body, true)?.extent;
        }
        Ok(noted_in)
    }

    fn read_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.index.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Appends a record. It is on the disk after the next sync. One that `gives_room` back in the end may take the room that is kept
    /// free: a full disk would stay full without it.
    fn append(&mut self, header: &Header, body: &Bytes, gives_room: bool) -> Result<Place, WriteError> {
        let room = room(header.bytes);
        let (extent, at) = self.room_for(room, gives_room).map_err(|error| self.judge(error))?;
        let head = extent.encode(at, header);
        if !self.gathered.has_room(head.len() + body.len()) {
            self.write_gathered().map_err(|error| self.fail(error))?;
        }
        self.gathered.add(at, &head, body);
        // Where no room is set aside, the disk may turn out to be full only now. That must not cost others what they have written.
        if self.open.as_ref().is_some_and(|open| !open.is_reserved) {
            self.write_gathered().map_err(|error| self.judge(error))?;
        }
        if let Some(open) = &mut self.open {
            open.end = at + room;
        }
        let bytes = u32::try_from(header.bytes).unwrap_or(u32::MAX);
        Ok(Place { extent: extent.number, at, bytes })
    }

    /// Writes the records that wait for it. If that fails, others than the last one may be lost.
    fn write_gathered(&mut self) -> io::Result<()> {
        match &mut self.open {
            Some(open) => self.gathered.write(&mut open.output),
            None => Ok(()),
        }
    }

    /// An extent with so much room, and where it begins.
    fn room_for(&mut self, room: u32, gives_room: bool) -> io::Result<(Extent, u32)> {
        let is_full = |open: &Open| open.end > 1 && open.end.saturating_add(room) > self.extent_room;
        if self.open.as_ref().is_some_and(is_full) {
            self.seal()?;
        }
        if self.open.is_none() {
            self.open = Some(self.begin()?);
        }
        let Some(open) = &mut self.open else { return Err(io::ErrorKind::NotFound.into()) };
        if open.end + room > open.reserved {
            let free = free_bytes(&self.folder)?;
            let more = match RESERVE.max(room) {
                more if has_room(free, self.free_bytes_min, more) => more,
                // No more than that, or others would use the rest.
                _ if gives_room && has_room(free, 0, room) => room,
                _ => return Err(io::ErrorKind::StorageFull.into()),
            };
            open.is_reserved = open.extent.reserve(open.reserved, open.reserved + more)?;
            open.reserved += more;
        }
        Ok((open.extent.clone(), open.end))
    }

    fn begin(&self) -> io::Result<Open> {
        let last = self.read_index(|index| index.extents.last_key_value().map(|(number, _)| *number));
        let mut number = last.map_or(1, |last| last + 1);
        // One that was not begun to its end has taken a number all the same.
        while extent::path(&self.folder, number).exists() {
            number += 1;
        }
        let extent = Extent::create(&self.folder, number)?;
        sync_folder(&self.folder)?;
        let filled = Filled::empty(extent.clone());
        self.index.write().unwrap_or_else(PoisonError::into_inner).extents.insert(number, filled);
        let output = extent.output(&self.folder);
        Ok(Open { extent, output, end: 1, reserved: 1, is_reserved: false })
    }

    /// Nothing is written to the extent from now on. A failure is never that of a full disk, whatever it says: what the group has
    /// written there before may be lost.
    fn seal(&mut self) -> io::Result<()> {
        let written = self.write_gathered();
        if let Some(Open { extent, end, .. }) = self.open.take() {
            written.and_then(|()| extent.cut(end)).and_then(|()| extent.sync()).map_err(io::Error::other)?;
            self.note_end(extent.number, end);
        }
        Ok(())
    }

    fn note_end(&self, extent: u32, end: u32) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(filled) = index.extents.get_mut(&extent) {
            filled.end = end;
        }
    }

    fn sync(&mut self) -> Result<(), WriteError> {
        if let Some(error) = self.failed.get() {
            return Err(WriteError::Failed(Arc::clone(error)));
        }
        let Some((extent, end)) = self.open.as_ref().map(|open| (open.extent.clone(), open.end)) else {
            return Ok(());
        };
        let written = self.write_gathered();
        written.and_then(|()| extent.sync()).map_err(|error| self.fail(error))?;
        self.note_end(extent.number, end);
        Ok(())
    }

    fn remove(&mut self, extent: u32, dead: &[BlockId], is_damaged: bool) -> Result<(), WriteError> {
        // What was moved out of it has to be on the disk first.
        self.sync()?;
        // There may be none, and one that stays is never used.
        drop(std::fs::remove_file(summary::path(&self.folder, extent)));
        let file = extent::path(&self.folder, extent);
        let aside = is_damaged.then(|| file.with_extension(format!("{:08x}.damaged", rand::random::<u32>())));
        let removed = match &aside {
            Some(aside) => std::fs::rename(file, aside),
            None => std::fs::remove_file(file),
        };
        removed.and_then(|()| sync_folder(&self.folder)).map_err(|error| self.fail(error))?;
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        index.remove(extent, dead);
        index.damaged_files.extend(aside);
        Ok(())
    }

    /// A full disk is told and may have room later; after any other failure nobody knows what is on the disk.
    fn judge(&mut self, error: io::Error) -> WriteError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => WriteError::NoSpace,
            _ => self.fail(error),
        }
    }

    fn fail(&mut self, error: io::Error) -> WriteError {
        tracing::error!(%error, folder = %self.folder.display(), "writes to the disk are disabled until a restart");
        WriteError::Failed(Arc::clone(self.failed.get_or_init(|| Arc::new(error))))
    }
}

/// Whether so much more, in units of 4 KiB, leaves free what is to stay free.
pub(crate) fn has_room(free_bytes: u64, free_bytes_min: u64, more: u32) -> bool {
    free_bytes >= free_bytes_min.saturating_add(u64::from(more) * ALIGN)
}

/// Bytes that the file system has left for us.
pub(crate) fn free_bytes(folder: &std::path::Path) -> io::Result<u64> {
    let stat = nix::sys::statvfs::statvfs(folder)?;
    Ok(stat.blocks_available() * stat.fragment_size())
}

/// Bytes of the file system.
pub(crate) fn size_bytes(folder: &std::path::Path) -> io::Result<u64> {
    let stat = nix::sys::statvfs::statvfs(folder)?;
    Ok(stat.blocks() * stat.fragment_size())
}

pub(crate) fn sync_folder(folder: &std::path::Path) -> io::Result<()> {
    std::fs::File::open(folder)?.sync_all()
}
