//! Implements openraft's log storage for one region.
//!
//! `append` returns as soon as the entries are readable; the writer thread reports when they are on disk.
//! Votes wait for the disk. The commit position and purges are piggybacked on later writes, because losing
//! them only costs a little work at the next start.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
};

use futures::{Stream, StreamExt as _, stream};
use openraft::{
    LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{
    region::RegionLog,
    writer::{Write, WriterHandle},
};
use crate::{
    entry::Entry,
    planted::{self, Bug},
    space::Space,
    types::{LogId, TypeConfig, Vote, position},
};

/// The maximum size of one read, for a peer or for the state machine.
const READ_BYTES_MAX: usize = 1 << 20;
/// The maximum number of entries in one read for the state machine.
const READ_ENTRIES_MAX: u64 = 1024;

/// The log of one region. Clones read the same log.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    region: Arc<RegionLog>,
    writer: WriterHandle,
    /// The position below which nothing may be truncated.
    applied: Option<watch::Receiver<u64>>,
}

impl LogStore {
    pub(crate) fn new(region: Arc<RegionLog>, writer: WriterHandle) -> Self {
        Self { region, writer, applied: None }
    }

    /// From now on, truncating an applied entry is an error, which stops the replica.
    pub(crate) fn protect_applied(&mut self, applied: watch::Receiver<u64>) {
        self.applied = Some(applied);
    }

    /// Returns the disk space state.
    pub(crate) fn space(&self) -> &Space {
        self.writer.space()
    }

    /// Persists the metadata that no write has carried yet. Called when the region closes.
    pub(crate) async fn flush_metadata(&self) -> io::Result<()> {
        let (done, completion) = oneshot::channel();
        self.writer.send(Write::SaveCommitted { region: Arc::clone(&self.region), done }).await?;
        completion.await.map_err(io::Error::other)?
    }
}

fn to_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.region.entries(to_range(&range), usize::MAX).await
    }

    /// Returns no entries if `start` was purged. openraft does not purge entries that it is sending, but a
    /// replication stream that it has just abandoned may read once more. That must neither stop this node nor
    /// send the peer a log with a gap.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let result = self.region.entries(start..end, READ_BYTES_MAX).await;
        if start < self.region.purged_position() { Ok(Vec::new()) } else { result }
    }

    /// Reads in chunks, so that a long catch-up never holds its whole range in memory.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let region = Arc::clone(&self.region);
        let chunks = stream::unfold(to_range(&range), move |remaining| {
            let region = Arc::clone(&region);
            async move { read_chunk(&region, remaining).await }
        });
        chunks.flat_map(stream::iter).boxed()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.region.vote())
    }
}

/// Implements the injected bug [`Bug::AcknowledgeEarly`]: acknowledges entries before they are on disk.
fn acknowledge_early(callback: IOFlushed<TypeConfig>) -> IOFlushed<TypeConfig> {
    callback.io_completed(Ok(()));
    IOFlushed::noop()
}

type Chunk = Vec<io::Result<Entry>>;

async fn read_chunk(region: &Arc<RegionLog>, remaining: Range<u64>) -> Option<(Chunk, Range<u64>)> {
    if remaining.is_empty() {
        return None;
    }
    let end = remaining.end.min(remaining.start.saturating_add(READ_ENTRIES_MAX));
    match region.entries(remaining.start..end, READ_BYTES_MAX).await {
        Ok(entries) if entries.is_empty() => None,
        Ok(entries) => {
            let start = remaining.start + entries.len() as u64;
            Some((entries.into_iter().map(Ok).collect(), start..remaining.end))
        }
        Err(error) => Some((vec![Err(error)], remaining.end..remaining.end)),
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (last_purged_log_id, last_log_id) = self.region.bounds();
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let started = Instant::now();
        let confirms_saved =
            vote.committed && self.region.vote().is_some_and(|saved| saved.leader_id == vote.leader_id);
        if confirms_saved {
            self.region.set_vote(*vote);
        }
        let (done, completion) = oneshot::channel();
        self.writer.send(Write::Vote { region: Arc::clone(&self.region), vote: *vote, done }).await?;
        // Marking the saved vote as committed is not a new promise, and it reaches the disk before any of
        // that leader's entries. Waiting would block the Raft core, and on a slow disk the new leader's lease
        // would expire before its first heartbeat.
        if !confirms_saved {
            completion.await.map_err(io::Error::other)??;
        }
        self.region.election.vote_saved(*vote, started.elapsed(), Instant::now());
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.region.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.region.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let epoch = self.region.append(&entries)?;
        let bytes: usize = entries.iter().map(|entry| entry.record().len()).sum();
        let budget = self.writer.reserve_budget(bytes).await?;
        let region = Arc::clone(&self.region);
        let callback = match planted::has(Bug::AcknowledgeEarly) {
            true => acknowledge_early(callback),
            false => callback,
        };
        self.writer.send(Write::Append { region, epoch, entries, done: callback, _budget: budget }).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let applied = self.applied.as_ref().map_or(0, |applied| *applied.borrow());
        let retained = position(last_log_id.as_ref());
        if retained < applied {
            return Err(io::Error::other(format!(
                "the leader's log differs after entry {retained}, but this replica has applied {applied} entries; keep \
                 its data directory, which may hold writes that the other nodes have lost"
            )));
        }
        // The engine drops the old tail when the next append overwrites it. If the node stops first, the tail
        // reappears as if the truncation had never arrived. That is safe, because nothing was acknowledged
        // after it.
        self.region.truncate_after(last_log_id);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let emptied = self.region.purge(log_id);
        self.writer.send(Write::Purge { region: Arc::clone(&self.region), emptied }).await
    }
}
