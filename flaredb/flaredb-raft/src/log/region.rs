//! The in-memory state of a region's log: bounds, vote and recent entries.
//!
//! Entries are readable as soon as they are appended, and are never evicted before the writer thread has
//! written them. Reads of evicted entries go to the engine. The state changes only under its lock; the engine
//! is read without holding it.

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

/// The maximum number of entries retained for a peer that is catching up. The engine keeps 48 bytes in memory
/// for each.
const CATCH_UP_ENTRIES_MAX: u64 = 4_000_000;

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
    /// A cache of the newest entries, contiguous up to `last`.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    /// The sizes of all entries from `first` to `last`.
    sizes: Sizes,
    /// Entries below this index are in the engine.
    written_end: u64,
    /// Incremented on truncation, so that a late write report for removed entries is not attributed to their
    /// replacements.
    epoch: u64,
    /// The index of the oldest entry, or of the next one if the log is empty.
    first: u64,
    purged: Option<LogId>,
    last: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    committed_unwritten: bool,
    /// The end of the peers' log when this replica joined with an empty disk.
    catch_up_target: Option<LogId>,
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

/// The metadata that the engine stores for a region alongside its entries.
pub(super) struct RegionMetadata {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) catch_up_target: Option<LogId>,
}

/// A range of entries, split into its evicted and cached parts.
struct Split {
    /// The leading indexes, which must be read from the engine.
    evicted: std::ops::Range<u64>,
    recent: Vec<Entry>,
}

fn next_index(log_id: Option<&LogId>) -> u64 {
    log_id.map_or(0, |id| id.index + 1)
}

fn read_metadata<T: prost::Message + Default>(
    engine: &Engine,
    region: u64,
    key: &[u8],
) -> io::Result<Option<T>> {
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
    /// Loads a region's bounds and vote. An unknown region opens as an empty log.
    pub(crate) fn open(engine: Arc<Engine>, id: u64, cache_bytes_max: usize) -> io::Result<Self> {
        let purged: Option<LogId> = read_metadata::<v1::LogId>(&engine, id, PURGED_KEY)?.map(Into::into);
        let committed = read_metadata::<v1::LogId>(&engine, id, COMMITTED_KEY)?.map(Into::into);
        let vote = read_metadata::<v1::Vote>(&engine, id, VOTE_KEY)?.map(Into::into);
        let catch_up_target = read_metadata::<v1::LogId>(&engine, id, MISSED_KEY)?.map(Into::into);
        let last = match engine.last_index(id) {
            Some(index) if index >= next_index(purged.as_ref()) => {
                read_engine(&engine, id, index..index + 1, usize::MAX)?.pop().map(|entry| entry.log_id())
            }
            _ => purged,
        };
        let first = engine.first_index(id).unwrap_or_default();
        if purged.is_some() && last > purged && first > next_index(purged.as_ref()) {
            return Err(invalid("the log of a region has a hole after its purged part"));
        }
        let first = first.max(next_index(purged.as_ref()));
        let end = next_index(last.as_ref());
        let bounds = engine.bounds();
        // A node hosts one region, so nearly all of the engine's bytes belong to it.
        let sizes = Sizes::from_total(first..end, engine.used_bytes() as u64);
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
            catch_up_target,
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

    /// Returns the position up to which the log has been purged.
    pub(crate) fn purged_position(&self) -> u64 {
        next_index(self.read().purged.as_ref())
    }

    /// Returns the position up to which a purge must go to leave about `kept_bytes` at most.
    pub(crate) fn kept_position(&self) -> u64 {
        self.read().sizes.suffix_start(self.bounds.kept_bytes)
    }

    /// Whether the log is too long to be retained further for a lagging peer.
    pub(crate) fn is_overlong(&self) -> bool {
        let state = self.read();
        let entries = next_index(state.last.as_ref()).saturating_sub(state.first);
        state.sizes.bytes() > self.bounds.catch_up_bytes || entries > CATCH_UP_ENTRIES_MAX
    }

    /// The position up to which entries have been written.
    pub(crate) fn written_position(&self) -> u64 {
        self.read().written_end
    }

    /// Returns the commit position, which is updated before the entries are applied.
    pub(crate) fn committed_position(&self) -> u64 {
        next_index(self.read().committed.as_ref())
    }

    /// Returns the last persisted vote. Its `committed` flag may not be on disk yet.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.read().vote
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.write().vote = Some(vote);
    }

    /// Records the end of the peers' log for a replica that starts empty. It is persisted with the next vote.
    pub(crate) fn set_catch_up_target(&self, catch_up_target: Option<LogId>) {
        self.write().catch_up_target = catch_up_target;
    }

    /// Whether the log still lacks entries that the peers had when this replica joined, or that a lost tail
    /// may have held.
    pub(crate) fn is_catching_up(&self) -> bool {
        let state = self.read();
        state.last < state.catch_up_target || !state.tail.is_covered_by(state.last)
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
        let required_end = next_index(entry.as_ref()).min(next_index(state.last.as_ref()));
        state.last >= entry && state.written_end >= required_end
    }

    /// The index of the oldest entry, or of the next one if the log is empty.
    pub(crate) fn first_index(&self) -> u64 {
        self.read().first
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.read().committed
    }

    /// Records the commit position. It is persisted with the region's next write.
    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        let mut state = self.write();
        state.committed_unwritten |= state.committed != committed;
        state.committed = committed;
    }

    /// Takes the unpersisted commit position if all of its entries will be on disk after the current write,
    /// which covers the entries below `end` that were appended in `epoch`.
    ///
    /// The position can be ahead of the local disk if a quorum committed without this node. If it were
    /// persisted before its entries, after a crash it could refer to missing entries or to truncated ones at
    /// the same indexes.
    pub(super) fn take_committed(&self, epoch: u64, end: u64) -> Option<LogId> {
        let mut state = self.write();
        let end = if epoch == state.epoch { end.max(state.written_end) } else { state.written_end };
        let committed =
            state.committed.filter(|committed| state.committed_unwritten && committed.index < end)?;
        state.committed_unwritten = false;
        Some(committed)
    }

    pub(super) fn metadata(&self) -> RegionMetadata {
        let state = self.read();
        RegionMetadata {
            vote: state.vote,
            committed: state.committed,
            purged: state.purged,
            catch_up_target: state.catch_up_target,
        }
    }

    /// Makes entries readable. Returns the epoch that the writer must pass to `mark_written`.
    pub(super) fn append(&self, entries: &[Entry]) -> io::Result<u64> {
        let mut state = self.write();
        if let (Some(entry), None) = (entries.first(), &state.last) {
            // A log that has never had an entry may start at any index.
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

    /// Removes all entries after `last`.
    pub(super) fn truncate_after(&self, last: Option<LogId>) {
        let mut state = self.write();
        if last >= state.last {
            return;
        }
        let end = next_index(last.as_ref());
        while let Some(entry) = state.recent.pop_back_if(|entry| entry.index() >= end) {
            state.recent_bytes -= entry.record().len();
        }
        state.sizes.truncate(end);
        state.last = last.max(state.purged);
        state.written_end = state.written_end.min(end);
        state.epoch += 1;
    }

    /// Removes all entries up to and including `upto`. Returns true if that empties the log.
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
        let emptied = next_index(state.last.as_ref()) <= upto.index + 1;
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

    /// Records that the entries below `end` are written, unless `epoch` is stale.
    pub(super) fn mark_written(&self, epoch: u64, end: u64) {
        let mut state = self.write();
        if epoch == state.epoch {
            state.written_end = state.written_end.max(end);
            state.evict(self.cache_bytes_max);
        }
    }

    /// Reads the entries that exist in `range`, up to about `bytes_max` bytes. The first one is returned
    /// whatever its size.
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
        let is_complete = u64::try_from(entries.len()).ok() == Some(split.evicted.end - split.evicted.start);
        let bytes: usize = entries.iter().map(|entry| entry.record().len()).sum();
        if is_complete && bytes < bytes_max {
            entries.extend(take_within_bytes(split.recent.into_iter(), bytes_max - bytes));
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
        let end = range.end.min(next_index(self.last.as_ref())).max(start);
        let first_recent =
            self.recent.front().map_or_else(|| next_index(self.last.as_ref()), |entry| entry.index());
        let recent_start = first_recent.max(start);
        let skip_count = usize::try_from(recent_start - first_recent).unwrap_or(usize::MAX);
        let take_count = usize::try_from(end.saturating_sub(recent_start)).unwrap_or(usize::MAX);
        let recent = self.recent.iter().skip(skip_count).take(take_count).cloned();
        Split { evicted: start..first_recent.clamp(start, end), recent: take_within_bytes(recent, bytes_max) }
    }
}

/// Collects the first entry and as many more as fit in `bytes_max`.
fn take_within_bytes(entries: impl Iterator<Item = Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut bytes = 0;
    entries
        .take_while(|entry| {
            let is_first = bytes == 0;
            bytes += entry.record().len();
            is_first || bytes <= bytes_max
        })
        .collect()
}

/// Encodes a log ID for storage.
pub(super) fn encode_log_id(log_id: &LogId) -> Vec<u8> {
    v1::LogId::from(log_id).encode_to_vec()
}

/// Encodes a vote for storage.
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
    fn committed_position_is_not_written_with_truncated_entries() {
        let dir = tempfile::tempdir().unwrap();
        let log = region(&dir.path().join("log"));
        let old_epoch = log.append(&entries(1, 0..6)).unwrap();
        log.truncate_after(Some(log_id(1, 1)));
        let new_epoch = log.append(&entries(2, 2..6)).unwrap();
        log.set_committed(Some(log_id(2, 4)));
        assert_eq!(log.take_committed(old_epoch, 6), None);
        log.mark_written(new_epoch, 6);
        assert_eq!(log.take_committed(old_epoch, 6), Some(log_id(2, 4)));
    }
}
