//! The in-memory state of a region's log: bounds, vote and recent entries.
//!
//! Entries are readable from the moment they are handed over; those that the writer thread has not written yet
//! are never evicted. Reads of evicted entries go to the engine. The state changes only under its lock; the
//! engine is read outside of it.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use openraft::entry::RaftEntry as _;
use prost::Message as _;

use super::{Engine, engine::Bounds, sizes::Sizes};
use crate::{
    codec::invalid,
    election::ElectionBackoff,
    entry::Entry,
    proto::v1,
    simulation,
    types::{LogId, Vote},
};

pub(super) const VOTE_KEY: &[u8] = b"vote";
pub(super) const COMMITTED_KEY: &[u8] = b"committed";
pub(super) const PURGED_KEY: &[u8] = b"purged";
pub(super) const MISSED_KEY: &[u8] = b"missed";

/// Entries that a log may have while it is kept for a peer that catches up. The engine remembers 48 bytes of each.
const HELD_ENTRIES_MAX: u64 = 4_000_000;

/// One region's log.
#[derive(Debug)]
pub(crate) struct RegionLog {
    pub(super) id: u64,
    cache_bytes_max: usize,
    bounds: Bounds,
    state: RwLock<State>,
    /// Driven by the votes that this log saves.
    pub(crate) election: ElectionBackoff,
}

struct State {
    /// `None` once closed, so that the engine's files are released.
    engine: Option<Arc<Engine>>,
    /// The newest entries, without a gap, up to `last`.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    /// Of all entries, from `first` to `last`.
    sizes: Sizes,
    /// Entries below this index are in the engine.
    written_end: u64,
    /// Counts the times at which entries were taken back, so that a late report of the writer about entries
    /// that are gone is not taken for one about their successors.
    epoch: u64,
    /// Index of the oldest entry, or of the one that will be.
    first: u64,
    purged: Option<LogId>,
    last: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    committed_unwritten: bool,
    /// Where the others' log ended when this replica came to them with an empty disk.
    missed: Option<LogId>,
    tail: Tail,
}

/// Whether the log may have lost acknowledged writes at its end; see [`crate::group::lost_tail`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    Intact,
    /// The peers have not answered yet.
    Unchecked,
    /// No lost entry after this one was committed.
    Bounded(Option<LogId>),
}

impl Tail {
    /// Whether a log that ends at `last` has every committed entry of the lost tail.
    pub(crate) fn is_covered_by(self, last: Option<LogId>) -> bool {
        match self {
            Self::Intact => true,
            Self::Unchecked => false,
            Self::Bounded(bound) => last >= bound,
        }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("purged", &self.purged)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

/// What belongs to a region's row of values in the engine.
pub(super) struct Values {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) missed: Option<LogId>,
}

/// Part of a range of entries.
struct Split {
    /// Entries that must come from the engine first.
    evicted: std::ops::Range<u64>,
    recent: Vec<Entry>,
}

fn next(log_id: Option<&LogId>) -> u64 {
    log_id.map_or(0, |id| id.index + 1)
}

fn stored<T: prost::Message + Default>(engine: &Engine, region: u64, key: &[u8]) -> io::Result<Option<T>> {
    engine.value(region, key).map(|value| T::decode(&value[..]).map_err(io::Error::other)).transpose()
}

fn read_engine(
    engine: &Engine,
    region: u64,
    range: std::ops::Range<u64>,
    bytes_max: usize,
) -> io::Result<Vec<Entry>> {
    let records = engine.entries(region, range, bytes_max)?;
    records.into_iter().map(|record| Entry::decode(record.into_bytes())).collect()
}

impl RegionLog {
    /// Reads the bounds and the vote of a region; a region without any is an empty one.
    pub(crate) fn open(engine: Arc<Engine>, id: u64, cache_bytes_max: usize) -> io::Result<Self> {
        let purged: Option<LogId> = stored::<v1::LogId>(&engine, id, PURGED_KEY)?.map(Into::into);
        let committed = stored::<v1::LogId>(&engine, id, COMMITTED_KEY)?.map(Into::into);
        let vote = stored::<v1::Vote>(&engine, id, VOTE_KEY)?.map(Into::into);
        let missed = stored::<v1::LogId>(&engine, id, MISSED_KEY)?.map(Into::into);
        let last = match engine.last_index(id) {
            Some(index) if index >= next(purged.as_ref()) => {
                read_engine(&engine, id, index..index + 1, usize::MAX)?.pop().map(|entry| entry.log_id())
            }
            _ => purged,
        };
        let first = engine.first_index(id).unwrap_or_default();
        if purged.is_some() && last > purged && first > next(purged.as_ref()) {
            return Err(invalid("the log of a region has a hole after its purged part"));
        }
        let (first, end) = (first.max(next(purged.as_ref())), next(last.as_ref()));
        let bounds = engine.bounds();
        // Nearly all of the engine's bytes are of the one region that a node has.
        let sizes = Sizes::evenly(first..end, engine.used_bytes() as u64);
        let state = State {
            engine: Some(engine),
            recent: VecDeque::new(),
            recent_bytes: 0,
            sizes,
            written_end: end,
            epoch: 0,
            first,
            purged,
            last,
            vote,
            committed,
            committed_unwritten: false,
            missed,
            tail: Tail::Intact,
        };
        Ok(Self {
            id,
            cache_bytes_max,
            bounds,
            state: RwLock::new(state),
            election: ElectionBackoff::default(),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Releases the engine; reads of evicted entries fail from now on.
    pub(crate) fn close(&self) {
        self.write().engine = None;
    }

    pub(crate) fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        let state = self.read();
        (state.purged, state.last)
    }

    /// The position up to which the log is gone.
    pub(crate) fn purged_position(&self) -> u64 {
        next(self.read().purged.as_ref())
    }

    /// How many entries there must have been before those that a purge leaves, as far as their bytes are concerned.
    pub(crate) fn kept_position(&self) -> u64 {
        self.read().sizes.start_of_last(self.bounds.kept_bytes)
    }

    /// Whether the log is so long that nobody may hold it up any more.
    pub(crate) fn is_overlong(&self) -> bool {
        let state = self.read();
        let entries = next(state.last.as_ref()).saturating_sub(state.first);
        state.sizes.bytes() > self.bounds.held_bytes || entries > HELD_ENTRIES_MAX
    }

    /// The position up to which entries have been written.
    pub(crate) fn written_position(&self) -> u64 {
        self.read().written_end
    }

    /// The position up to which entries are known to be committed. Known before any of them is applied.
    pub(crate) fn committed_position(&self) -> u64 {
        next(self.read().committed.as_ref())
    }

    /// The last vote that is on disk. Its `committed` flag may still be on the way there.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.read().vote
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.write().vote = Some(vote);
    }

    /// Remembers where the others' log ends, for a replica that has none. The next vote takes it to the disk.
    pub(crate) fn set_missed(&self, missed: Option<LogId>) {
        self.write().missed = missed;
    }

    /// Whether the log still lacks entries that the others had when this replica came to them.
    pub(crate) fn lacks_missed(&self) -> bool {
        let state = self.read();
        state.last < state.missed || !state.tail.is_covered_by(state.last)
    }

    pub(crate) fn tail(&self) -> Tail {
        self.read().tail
    }

    pub(crate) fn set_tail(&self, tail: Tail) {
        self.write().tail = tail;
    }

    /// Whether the log on disk has reached `entry`, or a later leader's entries that replace it.
    pub(crate) fn has_written(&self, entry: Option<LogId>) -> bool {
        let state = self.read();
        state.last >= entry && state.written_end >= next(entry.as_ref()).min(next(state.last.as_ref()))
    }

    /// The index of the oldest entry, or of the next one if the log is empty.
    pub(crate) fn first_index(&self) -> u64 {
        self.read().first
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.read().committed
    }

    /// Remembers the committed position; the next write of this region takes it along.
    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        let mut state = self.write();
        state.committed_unwritten |= state.committed != committed;
        state.committed = committed;
    }

    /// The committed position, if it has not been written yet and all entries up to it are, once those below `end`
    /// that were handed over in `epoch` are written.
    ///
    /// The position may be ahead of this node's own disk, when a quorum without it has committed. Written before its
    /// entries, it would name ones that a crash has taken, or others in their place that were taken back since.
    pub(super) fn take_committed(&self, epoch: u64, end: u64) -> Option<LogId> {
        let mut state = self.write();
        let end = if epoch == state.epoch { end.max(state.written_end) } else { state.written_end };
        let committed =
            state.committed.filter(|committed| state.committed_unwritten && committed.index < end)?;
        state.committed_unwritten = false;
        Some(committed)
    }

    pub(super) fn values(&self) -> Values {
        let state = self.read();
        Values { vote: state.vote, committed: state.committed, purged: state.purged, missed: state.missed }
    }

    /// Makes entries readable; returns the epoch that the writer must report them under.
    pub(super) fn append(&self, entries: &[Entry]) -> io::Result<u64> {
        let mut state = self.write();
        if let (Some(entry), None) = (entries.first(), &state.last) {
            // A log that has never had an entry may begin anywhere.
            state.first = entry.index();
        }
        for entry in entries {
            if state.last.is_some_and(|last| last.index + 1 != entry.index()) {
                return Err(invalid("an append would leave a hole in the log"));
            }
            state.last = Some(entry.log_id());
            state.recent_bytes += entry.record().len();
            state.sizes.push(entry.index(), entry.record().len());
            state.recent.push_back(entry.clone());
        }
        state.evict(self.cache_bytes_max);
        Ok(state.epoch)
    }

    /// Takes back everything after `last`.
    pub(super) fn truncate_after(&self, last: Option<LogId>) {
        let mut state = self.write();
        if last >= state.last {
            return;
        }
        let end = next(last.as_ref());
        while let Some(entry) = state.recent.pop_back_if(|entry| entry.index() >= end) {
            state.recent_bytes -= entry.record().len();
        }
        state.sizes.truncate(end);
        state.last = last.max(state.purged);
        state.written_end = state.written_end.min(end);
        state.epoch += 1;
    }

    /// Forgets everything up to `upto`; true if nothing is left of the log.
    pub(super) fn purge(&self, upto: LogId) -> bool {
        let mut state = self.write();
        if Some(upto) <= state.purged {
            return false;
        }
        while let Some(entry) = state.recent.pop_front_if(|entry| entry.index() <= upto.index) {
            state.recent_bytes -= entry.record().len();
        }
        state.purged = Some(upto);
        state.first = upto.index + 1;
        state.sizes.purge(upto.index + 1);
        let emptied = next(state.last.as_ref()) <= upto.index + 1;
        if emptied {
            state.recent.clear();
            state.recent_bytes = 0;
            state.sizes = Sizes::default();
            state.last = Some(upto);
            state.written_end = upto.index + 1;
            state.epoch += 1;
        }
        emptied
    }

    /// The writer has written the entries below `end`.
    pub(super) fn mark_written(&self, epoch: u64, end: u64) {
        let mut state = self.write();
        if epoch == state.epoch {
            state.written_end = state.written_end.max(end);
            state.evict(self.cache_bytes_max);
        }
    }

    /// Reads entries of a range as far as they exist, at least one and at most about `bytes_max` bytes of them.
    pub(crate) async fn entries(
        self: &Arc<Self>,
        range: std::ops::Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let split = self.read().split(range.clone(), bytes_max);
        if split.evicted.is_empty() {
            return Ok(split.recent);
        }
        let log = Arc::clone(self);
        let evicted = split.evicted.clone();
        let read = simulation::blocking(move || log.read_evicted(evicted, bytes_max));
        let mut entries = read.await.map_err(io::Error::other)??;
        let complete = u64::try_from(entries.len()).ok() == Some(split.evicted.end - split.evicted.start);
        let bytes: usize = entries.iter().map(|entry| entry.record().len()).sum();
        if complete && bytes < bytes_max {
            entries.extend(limit(split.recent.into_iter(), bytes_max - bytes));
        }
        Ok(entries)
    }

    fn read_evicted(&self, range: std::ops::Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let engine = self.read().engine.clone();
        let engine = engine.ok_or_else(|| io::Error::other("the log is closed"))?;
        read_engine(&engine, self.id, range, bytes_max)
    }
}

impl State {
    fn evict(&mut self, bytes_max: usize) {
        while self.recent_bytes > bytes_max {
            let end = self.written_end;
            let Some(entry) = self.recent.pop_front_if(|entry| entry.index() < end) else { return };
            self.recent_bytes -= entry.record().len();
        }
    }

    fn split(&self, range: std::ops::Range<u64>, bytes_max: usize) -> Split {
        let start = range.start.max(self.first);
        let end = range.end.min(next(self.last.as_ref())).max(start);
        let first_recent =
            self.recent.front().map_or_else(|| next(self.last.as_ref()), |entry| entry.index());
        let recent_start = first_recent.max(start);
        let skipped = usize::try_from(recent_start - first_recent).unwrap_or(usize::MAX);
        let taken = usize::try_from(end.saturating_sub(recent_start)).unwrap_or(usize::MAX);
        let recent = self.recent.iter().skip(skipped).take(taken).cloned();
        Split { evicted: start..first_recent.clamp(start, end), recent: limit(recent, bytes_max) }
    }
}

/// The first entry and as many more as fit.
fn limit(entries: impl Iterator<Item = Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut bytes = 0;
    entries
        .take_while(|entry| {
            let first = bytes == 0;
            bytes += entry.record().len();
            first || bytes <= bytes_max
        })
        .collect()
}

/// The values of a row as they are written.
pub(super) fn encode_log_id(log_id: &LogId) -> Vec<u8> {
    v1::LogId::from(log_id).encode_to_vec()
}

/// The vote as it is written.
pub(super) fn encode_vote(vote: &Vote) -> Vec<u8> {
    v1::Vote::from(vote).encode_to_vec()
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftPayload as _;

    use super::*;
    use crate::{
        LogConfig,
        entry::{Command, Payload},
        types::CommittedLeaderId,
    };

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId { term, node_id: 1 }, index)
    }

    fn entries(term: u64, range: std::ops::Range<u64>) -> Vec<Entry> {
        range.map(|index| Entry::new(log_id(term, index), Payload::normal(Command::new(b"x")))).collect()
    }

    fn region(dir: &std::path::Path) -> RegionLog {
        RegionLog::open(super::super::open(dir, &LogConfig::default()).unwrap(), 1, 1 << 20).unwrap()
    }

    #[test]
    fn committed_position_waits_until_its_entries_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let log = region(&dir.path().join("log"));
        let epoch = log.append(&entries(1, 0..6)).unwrap();
        log.set_committed(Some(log_id(1, 4)));
        assert_eq!(log.take_committed(epoch, 3), None);
        assert_eq!(log.take_committed(epoch, 5), Some(log_id(1, 4)));
        assert_eq!(log.take_committed(epoch, 6), None);
    }

    #[test]
    fn committed_position_is_not_written_with_entries_that_were_taken_back() {
        let dir = tempfile::tempdir().unwrap();
        let log = region(&dir.path().join("log"));
        let old = log.append(&entries(1, 0..6)).unwrap();
        log.truncate_after(Some(log_id(1, 1)));
        let new = log.append(&entries(2, 2..6)).unwrap();
        log.set_committed(Some(log_id(2, 4)));
        assert_eq!(log.take_committed(old, 6), None);
        log.mark_written(new, 6);
        assert_eq!(log.take_committed(old, 6), Some(log_id(2, 4)));
    }
}
