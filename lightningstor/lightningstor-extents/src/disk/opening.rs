//! Opens a disk: claims its folder, and reads what is in it.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use nix::fcntl::{Flock, FlockArg};

use super::bytes;
use crate::{
    BlockId, DiskId, OpenError,
    extent::{self, Extent},
    index::{Filled, Index, Place},
    summary::{Entry, Summary},
    writer::{UNSYNCED_MAX, sync_folder},
};

pub(super) fn claim(folder: &Path) -> Result<Flock<File>, OpenError> {
    let path = folder.join("lock");
    let file = File::create(&path).map_err(|source| OpenError::Io { path, source })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_held| OpenError::InUse { path: folder.to_owned() })
}

/// The id in the folder, made when there is none.
pub(super) fn own_id(folder: &Path) -> io::Result<DiskId> {
    let path = folder.join("id");
    match fs::read(&path) {
        Ok(found) => {
            let id = found.try_into().map_err(|_wrong| io::Error::other("the file `id` is damaged"))?;
            Ok(DiskId(id))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (id, unfinished) = (rand::random(), folder.join("id.unfinished"));
            fs::write(&unfinished, id)?;
            File::open(&unfinished)?.sync_all()?;
            fs::rename(&unfinished, &path)?;
            sync_folder(folder)?;
            Ok(DiskId(id))
        }
        Err(error) => Err(error),
    }
}

/// Reads what is on the disk, in the order in which it was written.
pub(super) fn read(folder: &Path) -> Result<Index, OpenError> {
    let failed = |source| OpenError::Io { path: folder.to_owned(), source };
    let (mut numbers, mut index) = (Vec::new(), Index::default());
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        numbers.extend(extent::number_of(&path));
        if path.extension().is_some_and(|extension| extension == "damaged") {
            index.damaged_files.push(path);
        }
    }
    numbers.sort_unstable();
    for number in numbers {
        let path = extent::path(folder, number);
        let failed = |source| OpenError::Io { path: path.clone(), source };
        match Extent::open(folder, number)? {
            Some(extent) => read_extent(&mut index, folder, &extent).map_err(failed)?,
            None if extent::is_blank_from(&path, 0).map_err(failed)? => {
                tracing::warn!(file = %path.display(), "an extent has nothing but zeros, and is removed");
                fs::remove_file(&path).map_err(failed)?;
            }
            None => {
                tracing::error!(file = %path.display(), "an extent cannot be read; keeping its file");
                index.damaged_files.push(path);
            }
        }
    }
    Ok(index)
}

/// Blocks whose writing was cut off, at the end of all: nobody has been told that they are there.
pub(super) fn unfinished(index: &Index) -> io::Result<Vec<BlockId>> {
    let mut ids = Vec::new();
    let Some(last) = index.extents.values().rev().find(|filled| filled.end > 1) else { return Ok(ids) };
    let synced = last.end.saturating_sub(UNSYNCED_MAX);
    last.extent.visit(|at, header| {
        let place = Place { extent: last.extent.number, at, bytes: bytes(header) };
        if at >= synced && index.place(header.id) == Some(place) && last.extent.is_unfinished(at, header) {
            ids.push(header.id);
        }
        Ok(())
    })?;
    Ok(ids)
}

fn read_extent(index: &mut Index, folder: &Path, extent: &Extent) -> io::Result<()> {
    let (number, stored) = (extent.number, Summary::load(folder, extent));
    let is_summarized = stored.is_some();
    let Summary { entries, end, gaps } = stored.map_or_else(|| Summary::scan(extent), Ok)?;
    index.extents.insert(number, Filled { end, is_summarized, ..Filled::empty(extent.clone()) });
    let is_unfinished =
        |at| Ok::<_, io::Error>(extent.header(at)?.is_none_or(|header| extent.is_unfinished(at, &header)));
    for record in entries.chunk_by(|one, next| one.at == next.at) {
        match record[0] {
            Entry { bytes: 0, .. } => {
                index.note(number, record.len());
                record.iter().for_each(|entry| index.delete(entry.id));
            }
            // Where there is the block already, it was being written again.
            Entry { id, at, .. } if index.place(id).is_some() && is_unfinished(at)? => index.pass_over(id),
            Entry { id, at, bytes } => index.put(id, Place { extent: number, at, bytes }),
        }
    }
    if gaps > 0 {
        tracing::error!(extent = number, gaps, "records of an extent are damaged");
    }
    // A process that was killed leaves the room that it had set aside. What cannot be read stays.
    if !is_summarized && extent::is_blank_from(&extent::path(folder, number), end)? {
        extent.cut(end)?;
    }
    Ok(())
}
