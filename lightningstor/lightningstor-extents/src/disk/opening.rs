//! Opens a disk: locks its directory and rebuilds the index.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use nix::fcntl::{Flock, FlockArg};

use super::body_bytes;
use crate::{
    BlockId, DiskId, OpenError,
    extent::{self, Extent},
    index::{BlockLocation, Index},
    summary::{Entry, Summary},
    writer::UNSYNCED_PAGES_MAX,
};

pub(super) const ID_FILE: &str = "id";

pub(super) fn lock_dir(dir: &Path) -> Result<Flock<File>, OpenError> {
    let path = dir.join("lock");
    let file = File::create(&path).map_err(|source| OpenError::Io { path, source })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_held| OpenError::InUse { path: dir.to_owned() })
}

pub(super) fn load_or_create_id(dir: &Path) -> io::Result<DiskId> {
    let path = dir.join(ID_FILE);
    match fs::read(&path) {
        Ok(contents) => {
            let id = contents.try_into().map_err(|_contents| io::Error::other("the file `id` is damaged"))?;
            Ok(DiskId(id))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let id = rand::random();
            let temp_path = dir.join("id.unfinished");
            fs::write(&temp_path, id)?;
            File::open(&temp_path)?.sync_all()?;
            fs::rename(&temp_path, &path)?;
            File::open(dir)?.sync_all()?;
            Ok(DiskId(id))
        }
        Err(error) => Err(error),
    }
}

/// Builds the index by replaying the extents in write order.
pub(super) fn load_index(dir: &Path, extent_pages_max: u32) -> Result<Index, OpenError> {
    let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
    let mut numbers = Vec::new();
    let mut index = Index::new(extent_pages_max);
    for entry in fs::read_dir(dir).map_err(io_error)? {
        let path = entry.map_err(io_error)?.path();
        numbers.extend(extent::number_from_path(&path));
        if path.extension().is_some_and(|extension| extension == "damaged") {
            index.damaged_files.push(path);
        }
    }
    numbers.sort_unstable();
    let mut holes = Vec::new();
    for number in numbers {
        let path = extent::path(dir, number);
        let io_error = |source| OpenError::Io { path: path.clone(), source };
        match Extent::open(dir, number)? {
            Some(extent) => {
                read_extent(&mut index, dir, &extent).map_err(io_error)?;
                holes.push((number, extent.unallocated_pages().map_err(io_error)?));
            }
            None if extent::is_zeroed_from(&path, 0).map_err(io_error)? => {
                tracing::warn!(file = %path.display(), "removing an extent that contains only zeros");
                fs::remove_file(&path).map_err(io_error)?;
            }
            None => {
                tracing::error!(file = %path.display(), "an extent cannot be read; keeping its file");
                index.damaged_files.push(path);
            }
        }
    }
    for (number, pages) in holes {
        index.extents.update(number, |state| state.holes = pages.min(state.punchable));
    }
    Ok(index)
}

/// Finds partly written blocks at the end of the last extent. Those writes were never acknowledged.
pub(super) fn find_torn_blocks(index: &Index) -> io::Result<Vec<BlockId>> {
    let mut ids = Vec::new();
    let Some((last, state)) = index.extents.last_with_records() else { return Ok(ids) };
    let last = last.clone().open()?;
    let synced_end = state.end.saturating_sub(UNSYNCED_PAGES_MAX);
    last.visit(|page, header| {
        let location = BlockLocation { extent: last.number, page, bytes: body_bytes(header) };
        if page >= synced_end && index.location(header.id) == Some(location) && last.is_torn(page, header) {
            ids.push(header.id);
        }
        Ok(())
    })?;
    Ok(ids)
}

fn read_extent(index: &mut Index, dir: &Path, extent: &Extent) -> io::Result<()> {
    let number = extent.number;
    let stored = Summary::load(dir, extent);
    let is_summarized = stored.is_some();
    let Summary { entries, end, gaps } = stored.map_or_else(|| Summary::scan(extent), Ok)?;
    index.extents.insert(extent.handle(), end, !is_summarized);
    let is_torn =
        |page| Ok::<_, io::Error>(extent.header(page)?.is_none_or(|header| extent.is_torn(page, &header)));
    for record in entries.chunk_by(|entry, next| entry.page == next.page) {
        match record[0] {
            Entry { bytes: 0, .. } => {
                index.add_tombstones(number, record.len());
                record.iter().for_each(|entry| index.delete(entry.id));
            }
            // A torn rewrite must not replace the existing copy of the block.
            Entry { id, page, bytes } if index.location(id).is_some() && is_torn(page)? => {
                index.add_dead_record(id, BlockLocation { extent: number, page, bytes })
            }
            Entry { id, page, bytes } => index.put(id, BlockLocation { extent: number, page, bytes }),
        }
    }
    if gaps > 0 {
        tracing::error!(extent = number, gaps, "records of an extent are damaged");
    }
    // Release the space that a killed process had preallocated. Unreadable content is kept.
    if !is_summarized && extent::is_zeroed_from(&extent::path(dir, number), end)? {
        extent.truncate(end)?;
    }
    Ok(())
}
