//! Verifies the log before the engine opens it, and distinguishes a torn write from damage.
//!
//! Every batch of the append queue is synced before the next one is written, so a crash can tear only the
//! final batch. A bad batch anywhere else is damage: opening fails and no file changes. A bad final batch may
//! be either, so its bytes are saved as [`UNVERIFIED_TAIL`] before the log is truncated.

#[cfg(test)]
mod tests;

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use raft_engine::{
    env::{FileSystem as _, Handle as _, Permission},
    internals::{FileId, FileNameExt as _, LogQueue},
};

use super::{
    files::Files,
    segment::{HEADER_BYTES_MAX, HEADER_BYTES_MIN, Segment},
    sync_dir,
    tracked::file_id,
    watermarks::{Salt, Watermark, Watermarks},
};
use crate::damage::{ACCEPT_LOSS, UNVERIFIED_TAIL, damaged, remove_durably};

/// The bad sector of a final batch may also cover small batches before it. A longer loss is damage.
const TAIL_REACH_BYTES: usize = 8 << 10;

/// The classification of the bytes after a valid prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remainder {
    /// No acknowledged write depends on these bytes.
    Unused,
    /// A final batch that is torn or damaged.
    BadTail,
    Damaged,
}

/// The valid prefix of a queue.
struct Prefix {
    /// The file in which the prefix ends.
    file: FileId,
    end: usize,
    remainder: Remainder,
    later_files: Vec<FileId>,
}

/// Verifies both queues, truncates them to their valid prefixes and returns the new watermarks.
pub(super) fn recover(files: &Files, dir: &Path) -> io::Result<Watermarks> {
    let mut watermarks = Watermarks::read(files, dir)?;
    let accepts_loss = dir.join(ACCEPT_LOSS).exists();
    let mut prefixes = Vec::new();
    for queue in [LogQueue::Append, LogQueue::Rewrite] {
        prefixes.extend(scan_queue(files, dir, queue, &watermarks)?);
    }
    let damage = prefixes.iter().find(|prefix| prefix.remainder == Remainder::Damaged);
    if let Some(prefix) = damage.filter(|_| !accepts_loss) {
        return Err(damage_at(dir, prefix.file, prefix.end));
    }
    for prefix in prefixes {
        if prefix.remainder != Remainder::Unused {
            save_remainder(files, dir, &prefix)?;
        }
        truncate_to_prefix(files, dir, &prefix)?;
        let previous = watermarks.get(prefix.file.queue);
        if previous.sequence != prefix.file.seq || previous.end != prefix.end {
            let watermark = Watermark { sequence: prefix.file.seq, start: 0, end: prefix.end };
            watermarks.set(prefix.file.queue, watermark);
        }
    }
    remove_durably(&dir.join(ACCEPT_LOSS))?;
    Ok(watermarks)
}

/// Fails if [`recover`] would find damage.
pub(super) fn verify_all(files: &Files, dir: &Path) -> io::Result<()> {
    let watermarks = Watermarks::read(files, dir)?;
    for queue in [LogQueue::Append, LogQueue::Rewrite] {
        let prefix = scan_queue(files, dir, queue, &watermarks)?;
        if let Some(prefix) = prefix.filter(|prefix| prefix.remainder == Remainder::Damaged) {
            return Err(damage_at(dir, prefix.file, prefix.end));
        }
    }
    Ok(())
}

/// Verifies a file of an open log: all of it, or the first `synced_bytes` of the file that is being written.
pub(super) fn verify_file(
    files: &Files,
    dir: &Path,
    id: FileId,
    synced_bytes: Option<usize>,
) -> io::Result<()> {
    let bytes = match files.read(&id.build_file_path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(damage_at(dir, id, 0)),
        result => result?,
    };
    let end = Segment::new(&bytes, id.seq).valid_end();
    if end < synced_bytes.unwrap_or_else(|| bytes.len().max(HEADER_BYTES_MIN)) {
        return Err(damage_at(dir, id, end));
    }
    Ok(())
}

fn damage_at(dir: &Path, file: FileId, offset: usize) -> io::Error {
    let path = file.build_file_path(dir);
    damaged(format_args!("the Raft log is corrupt or incomplete from byte {offset} of {}", path.display()))
}

/// The files that the engine replays, oldest first. It ignores those before a gap, which a purge can leave.
pub(super) fn list_queue(dir: &Path, queue: LogQueue) -> io::Result<Vec<FileId>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(dir)? {
        ids.extend(file_id(&entry?.path()).filter(|id| id.queue == queue));
    }
    ids.sort_unstable_by_key(|id| id.seq);
    let last_gap = ids.windows(2).rposition(|pair| pair[0].seq + 1 != pair[1].seq);
    Ok(ids.split_off(last_gap.map_or(0, |index| index + 1)))
}

fn scan_queue(
    files: &Files,
    dir: &Path,
    queue: LogQueue,
    watermarks: &Watermarks,
) -> io::Result<Option<Prefix>> {
    let watermark = watermarks.get(queue);
    let ids = list_queue(dir, queue)?;
    let Some(mut active) = ids.last().copied() else {
        let missing = FileId { queue, seq: watermark.sequence };
        let had_batches = watermark.sequence > 1 || watermark.end > HEADER_BYTES_MAX;
        return if had_batches { Err(damage_at(dir, missing, 0)) } else { Ok(None) };
    };
    // A rotation that hit a full disk leaves an empty file, and the engine continues in the previous one.
    let newest_bytes = files.open(active.build_file_path(dir), Permission::ReadOnly)?.file_size()?;
    if ids.len() > 1 && newest_bytes < HEADER_BYTES_MIN {
        active.seq -= 1;
    }
    for (index, id) in ids.iter().copied().enumerate() {
        let bytes = files.read(&id.build_file_path(dir))?;
        let end = Segment::new(&bytes, id.seq).valid_end();
        let remainder = if id == active {
            classify(&bytes, id, end, watermark, watermarks.salt)
        } else if end == 0 || end < bytes.len() {
            Remainder::Damaged
        } else {
            continue;
        };
        return Ok(Some(Prefix { file: id, end, remainder, later_files: ids[index + 1..].to_vec() }));
    }
    Ok(None)
}

/// Whether the file that was being written ends at `end`, without a torn or lost batch after it.
pub(super) fn is_clean_end(bytes: &[u8], id: FileId, end: usize, watermarks: &Watermarks) -> bool {
    classify(bytes, id, end, watermarks.get(id.queue), watermarks.salt) == Remainder::Unused
}

/// Classifies the bytes from `end` on, in the file that was being written.
fn classify(bytes: &[u8], id: FileId, end: usize, watermark: Watermark, salt: Option<Salt>) -> Remainder {
    if watermark.sequence > id.seq && watermark.end > 0 {
        return Remainder::Damaged;
    }
    let synced = if watermark.sequence == id.seq { watermark } else { Watermark::default() };
    let segment = Segment::new(bytes, id.seq);
    if id.queue == LogQueue::Rewrite {
        // The originals of unsynced copies still exist.
        let is_damaged = match watermark.sequence {
            0 => segment.has_batch_after(end, |_| true),
            _ => end < synced.end && synced.end > HEADER_BYTES_MAX,
        };
        return if is_damaged { Remainder::Damaged } else { Remainder::Unused };
    }
    let is_marked = |offset: usize, salt: Salt| {
        let marker = salt.end_marker(id.seq, offset);
        bytes[offset..].iter().zip(marker).all(|(found, expected)| *found == expected)
    };
    let ends_here = match salt {
        Some(salt) => is_marked(end, salt),
        None => bytes[end..].iter().all(|byte| *byte == 0),
    };
    if ends_here && end >= synced.end {
        return Remainder::Unused;
    }
    let lost_whole_log = id.seq == 1 && end <= HEADER_BYTES_MAX && synced.end > HEADER_BYTES_MAX;
    let lost_more_than_tail = end + TAIL_REACH_BYTES < synced.start;
    // A stored value inside a torn batch can imitate a batch, but not a watermark or an end marker.
    let is_authentic =
        |batch_end| batch_end <= synced.end || salt.is_none_or(|salt| is_marked(batch_end, salt));
    if lost_whole_log || lost_more_than_tail || segment.has_batch_after(end, is_authentic) {
        Remainder::Damaged
    } else {
        Remainder::BadTail
    }
}

fn save_remainder(files: &Files, dir: &Path, prefix: &Prefix) -> io::Result<()> {
    let path = dir.join(UNVERIFIED_TAIL);
    let mut saved = fs::File::options().create(true).append(true).open(&path)?;
    let later_files = prefix.later_files.iter().map(|id| (*id, 0));
    for (id, start) in [(prefix.file, prefix.end)].into_iter().chain(later_files) {
        let bytes = files.read(&id.build_file_path(dir))?;
        let remainder = bytes.get(start..).unwrap_or_default();
        let used_bytes = remainder.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        match saved.write_all(&remainder[..used_bytes]) {
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull && prefix.remainder == Remainder::BadTail =>
            {
                tracing::warn!("the disk is too full to save the bad final batch of the Raft log");
            }
            result => result?,
        }
    }
    saved.sync_all()?;
    tracing::warn!(
        file = prefix.file.build_file_name(),
        offset = prefix.end,
        saved = %path.display(),
        "the end of the Raft log is torn or damaged, and is cut off"
    );
    sync_dir(dir)
}

fn truncate_to_prefix(files: &Files, dir: &Path, prefix: &Prefix) -> io::Result<()> {
    for id in prefix.later_files.iter().rev() {
        files.delete(id.build_file_path(dir))?;
    }
    let file = files.open(prefix.file.build_file_path(dir), Permission::ReadWrite)?;
    file.truncate(prefix.end)?;
    // This also covers a batch that a killed process wrote but did not sync.
    file.sync()
}
