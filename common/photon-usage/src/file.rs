//! Blocking access to one subject's file. The file is sparse, and a missing or short file reads as gaps.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::Path,
};

use crate::{
    Range,
    slot::{SLOT_BYTES, Slot, Summary},
};

/// Slots that are not yet in a file, by range and start time.
pub(crate) type Pending = BTreeMap<(Range, u64), Slot>;

/// Reads all slots of a range, whatever their time.
pub(crate) fn read(path: &Path, range: Range) -> io::Result<Vec<Slot>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        result => result?,
    };
    let slot_count = usize::try_from(range.slot_count()).map_err(io::Error::other)?;
    let mut bytes = vec![0; slot_count * SLOT_BYTES];
    read_padded(&file, &mut bytes, range.offset())?;
    Ok(Slot::decode_all(&bytes).collect())
}

/// Adds new samples to the file. Slots that could not be written stay in `pending`.
pub(crate) fn append(path: &Path, pending: &mut Pending) -> io::Result<()> {
    let file = open_for_writing(path)?;
    while let Some(entry) = pending.first_entry() {
        let new = entry.get();
        let stored = read_slot(&file, new.offset())?.filter(|stored| stored.start_unix_s == new.start_unix_s);
        let slot = stored.map_or(*new, |stored| stored.combine(new, Summary::extend));
        file.write_all_at(&slot.encode(), slot.offset())?;
        entry.remove();
    }
    Ok(())
}

/// Merges another node's slots into the file, durably. Returns whether the file changed.
pub(crate) fn merge(path: &Path, encoded: &[u8], now_unix_s: u64) -> io::Result<bool> {
    let file = open_for_writing(path)?;
    let age_s = |slot: &Slot| slot.start_unix_s.abs_diff(now_unix_s);
    let mut has_changed = false;
    for new in Slot::decode_all(encoded) {
        let stored = read_slot(&file, new.offset())?;
        let slot = match stored {
            Some(stored) if stored.start_unix_s == new.start_unix_s => stored.combine(&new, Summary::merge),
            // Not simply the later one, which may come from a clock that was years ahead.
            Some(stored) if age_s(&stored) < age_s(&new) => stored,
            _ => new,
        };
        if stored != Some(slot) {
            file.write_all_at(&slot.encode(), slot.offset())?;
            has_changed = true;
        }
    }
    file.sync_data()?;
    if let Some(dir) = path.parent() {
        File::open(dir)?.sync_all()?;
    }
    Ok(has_changed)
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Opens or creates a file, in a directory that only its owner can read.
pub(crate) fn open_for_writing(path: &Path) -> io::Result<File> {
    let open = || File::options().read(true).write(true).create(true).truncate(false).open(path);
    match (open(), path.parent()) {
        (Err(error), Some(dir)) if error.kind() == ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            open()
        }
        (result, _) => result,
    }
}

fn read_slot(file: &File, offset: u64) -> io::Result<Option<Slot>> {
    let mut bytes = [0; SLOT_BYTES];
    read_padded(file, &mut bytes, offset)?;
    Ok(Slot::decode_all(&bytes).find(|slot| slot.offset() == offset))
}

/// Fills `buffer` up to the end of the file, and leaves the rest unchanged.
fn read_padded(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(())
}
