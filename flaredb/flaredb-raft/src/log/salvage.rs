//! Opens copies of a stopped node's log, which may be damaged.
//!
//! The log engine accepts no holes. A damaged log is therefore opened twice: up to the first damage, and from
//! the last damage on. The second part is enough if the state machine has applied the entries before it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use prost::Message as _;
use raft_engine::internals::{FileId, FileNameExt as _, LogQueue};

use super::{
    Engine,
    files::Files,
    region::{COMMITTED_KEY, MISSED_KEY, PURGED_KEY, VOTE_KEY},
    segment::{HEADER_BYTES_MIN, Segment},
    tracked::file_id,
    verify,
    watermarks::{self, Watermarks},
};
use crate::{
    config::LogConfig,
    damage::{self, ACCEPT_LOSS, UNVERIFIED_TAIL},
    entry::Entry,
    proto::v1,
    types::{LogId, position},
};

/// An unreadable sector costs this many bytes of a file.
const PAGE_BYTES: usize = 4 << 10;
const READ_BYTES_MAX: usize = 1 << 20;
const BAD_TAIL: &str = "the last write to the Raft log is torn or damaged";

/// Consecutive entries of one region.
#[derive(Debug)]
pub(crate) struct Part {
    engine: Arc<Engine>,
    region: u64,
    pub(crate) indexes: Range<u64>,
    /// The number of entries that the node knew to be committed.
    pub(crate) committed: u64,
    /// Why later entries may have existed.
    pub(crate) cut: Option<String>,
}

impl Part {
    fn open(dir: &Path, region: u64) -> io::Result<Self> {
        let engine = super::open(dir, &LogConfig { prefill_bytes: 0, ..LogConfig::default() })?;
        let stored_position = |key| {
            let id = engine.value(region, key).map(|value| v1::LogId::decode(&value[..])).transpose();
            id.map(|id| position(id.map(LogId::from).as_ref())).map_err(io::Error::other)
        };
        let purged = stored_position(PURGED_KEY)?;
        let first = engine.first_index(region).unwrap_or_default().max(purged);
        let end = engine.last_index(region).map_or(first, |last| first.max(last + 1));
        let committed = stored_position(COMMITTED_KEY)?;
        let cut = if dir.join(UNVERIFIED_TAIL).exists() {
            Some(BAD_TAIL.to_owned())
        } else {
            (end < stored_position(MISSED_KEY)?)
                .then(|| "the node had not caught up with its cluster".to_owned())
        };
        Ok(Self { engine, region, indexes: first..end, committed, cut })
    }

    fn is_blank(&self) -> bool {
        self.indexes.end == 0 && self.engine.value(self.region, VOTE_KEY).is_none()
    }

    /// Reads at least one entry, starting at `index`.
    pub(crate) fn read(&self, index: u64) -> io::Result<Vec<Entry>> {
        let records = self.engine.entries(self.region, index..self.indexes.end, READ_BYTES_MAX)?;
        records.into_iter().map(|record| Entry::decode(record.into_bytes())).collect()
    }
}

/// Copies the log to `scratch` and returns its readable parts, newest first.
pub(crate) fn open(dir: &Path, scratch: &Path, region: u64) -> io::Result<Vec<Part>> {
    let whole = scratch.join("whole");
    copy(dir, &whole)?;
    let description = match Part::open(&whole, region) {
        Ok(part) => return Ok(Vec::from_iter((!part.is_blank()).then_some(part))),
        Err(error) => damage::description(&error).ok_or(error)?,
    };
    let description = description.replace(&*whole.to_string_lossy(), &dir.to_string_lossy());
    let mut parts = Vec::from_iter(open_end(&whole, &scratch.join("end"), region)?);
    File::create(whole.join(ACCEPT_LOSS))?;
    match Part::open(&whole, region) {
        Ok(part) => parts.push(Part { cut: Some(description), ..part }),
        Err(error) => drop(damage::description(&error).ok_or(error)?),
    }
    Ok(parts)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for (name, path) in list(from)? {
        if file_id(&path).is_some() || [watermarks::FILE, UNVERIFIED_TAIL].contains(&name.as_str()) {
            fs::write(to.join(name), read_around_errors(&path)?)?;
        }
    }
    Ok(())
}

fn list(dir: &Path) -> io::Result<BTreeMap<String, PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        result => result?,
    };
    entries
        .map(|entry| entry.map(|entry| (entry.file_name().to_string_lossy().into(), entry.path())))
        .collect()
}

/// Reads a file. An unreadable page is replaced by bytes that are neither a batch nor unused space.
fn read_around_errors(path: &Path) -> io::Result<Vec<u8>> {
    if let Ok(bytes) = fs::read(path) {
        return Ok(bytes);
    }
    let file = File::open(path)?;
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
    for (offset, page) in (0..).step_by(PAGE_BYTES).zip(bytes.chunks_mut(PAGE_BYTES)) {
        if file.read_exact_at(page, offset).is_err() {
            page.fill(0xa5);
        }
    }
    Ok(bytes)
}

/// Opens the batches of the append queue that follow its last damage, as a new log in `scratch`.
fn open_end(dir: &Path, scratch: &Path, region: u64) -> io::Result<Option<Part>> {
    fs::create_dir_all(scratch)?;
    let watermarks = Watermarks::read(&Files::real(), dir)?;
    let mut ends_cleanly = None;
    for id in verify::list_queue(dir, LogQueue::Append)?.into_iter().rev() {
        let bytes = fs::read(id.build_file_path(dir))?;
        let is_active = ends_cleanly.is_none();
        if is_active && bytes.len() < HEADER_BYTES_MIN {
            continue;
        }
        let segment = Segment::new(&bytes, id.seq);
        let run = segment.last_run();
        if is_active {
            ends_cleanly = Some(verify::is_clean_end(&bytes, id, run.end, &watermarks));
        } else if run.end < bytes.len() || run.end == 0 {
            break;
        }
        write_run(scratch, id, &bytes[run.clone()])?;
        if run.end == 0 || segment.valid_end() < run.end {
            break;
        }
    }
    let mut part = Part::open(scratch, region)?;
    if ends_cleanly != Some(true) || dir.join(UNVERIFIED_TAIL).exists() {
        part.cut = Some("the end of the Raft log is damaged or missing".to_owned());
    }
    Ok((!part.indexes.is_empty()).then_some(part))
}

fn write_run(dir: &Path, id: FileId, batches: &[u8]) -> io::Result<()> {
    fs::write(id.build_file_path(dir), [&Segment::header()[..], batches].concat())
}
