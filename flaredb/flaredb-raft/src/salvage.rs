//! Reads the log and the received snapshot of a stopped node, without changing its files. All calls block.

use std::{io, path::Path};

use bytes::Bytes;
use openraft::entry::RaftEntry as _;

use crate::{
    Applied, CommandEntry, RaftDir,
    codec::HostState,
    log::salvage::{self, Part},
    machine::spool::Sealed,
    types::position,
};

/// A copy of the readable parts of one region's log.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoppedLog {
    /// Newest first.
    parts: Vec<Part>,
}

/// The entries that follow a state machine's position, committed or not. Yields them in batches.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replay<'a> {
    part: &'a Part,
    /// The position of the last entry that was returned.
    position: u64,
    end: u64,
}

impl StoppedLog {
    /// Copies the log in `dir` to the new directory `scratch`. The caller must keep the node from starting.
    pub fn open(dir: &Path, region_id: u64, scratch: &Path) -> io::Result<Self> {
        Ok(Self { parts: salvage::open(dir, scratch, region_id)? })
    }

    /// The position that a state machine needs for the newest entries to follow. `None` if there is no log.
    pub fn start(&self) -> Option<u64> {
        self.parts.first().map(|part| part.indexes.start)
    }

    /// Returns the entries after `applied`, or `None` if the next one is not in the log.
    pub fn replay(&self, applied: &Applied) -> io::Result<Option<Replay<'_>>> {
        let Some(mut replay) = self.replay_from(applied.index) else { return Ok(None) };
        let last_applied = HostState::from_applied(applied)?.last_applied;
        if let Some(id) = last_applied.filter(|id| replay.part.indexes.contains(&id.index))
            && replay.part.read(id.index)?.first().is_some_and(|entry| entry.log_id() != id)
        {
            // A snapshot has replaced these entries.
            replay.end = replay.position;
        }
        Ok(Some(replay))
    }

    /// Like [`StoppedLog::replay`], without checking that the log belongs to the state machine's history.
    pub fn replay_from(&self, position: u64) -> Option<Replay<'_>> {
        let part = self.parts.iter().find(|part| part.indexes.start <= position)?;
        Some(Replay { part, position, end: part.indexes.end.max(position) })
    }
}

impl Replay<'_> {
    /// The position of the last entry.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The number of remaining entries that the node did not know to be committed.
    pub fn unconfirmed(&self) -> u64 {
        self.end.saturating_sub(self.part.committed.max(self.position))
    }

    /// Why the node may have acknowledged entries after [`Replay::end`].
    pub fn cut(&self) -> Option<&str> {
        self.part.cut.as_deref()
    }
}

impl Iterator for Replay<'_> {
    type Item = io::Result<Vec<CommandEntry>>;

    fn next(&mut self) -> Option<Self::Item> {
        let entries = (self.position < self.end).then(|| self.part.read(self.position))?;
        self.position = entries.as_ref().map_or(self.end, |entries| self.position + entries.len() as u64);
        Some(entries.map(|entries| {
            let commands = entries.iter().map(|entry| CommandEntry {
                index: position(Some(&entry.log_id())),
                command: entry.command(),
            });
            commands.collect()
        }))
    }
}

/// Whether a state machine at `applied` has had a log. One that was restored and never started has not.
pub fn has_had_log(applied: &Applied) -> bool {
    let state = HostState::from_applied(applied);
    state.map_or(true, |state| state.last_applied.is_some_and(|last| last.leader_id.term > 0))
}

/// A snapshot that the node had received completely, but may not have installed.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReceivedSnapshot(Sealed);

impl ReceivedSnapshot {
    /// Returns the region's snapshot in `dir`, if there is one.
    pub fn find(dir: &RaftDir, region_id: u64) -> io::Result<Option<Self>> {
        Ok(Sealed::find(&dir.incoming(), region_id)?.map(Self))
    }

    /// The snapshot's position.
    pub fn applied(&self) -> Applied {
        self.0.applied()
    }

    /// The verified chunks, in order.
    pub fn chunks(&self) -> io::Result<impl Iterator<Item = io::Result<Bytes>>> {
        self.0.chunks()
    }
}
