//! The interface of a replicated state machine.
//!
//! The Raft host is responsible for ordering, log durability, membership and snapshot transfer; the state
//! machine owns the data. `apply` must store the effects of its entries and the given [`Applied`] in one
//! atomic write, so that the data and the position agree after any crash. That write need not be durable when
//! `apply` returns: the log is retained until [`StateMachine::flush`] reports that the data is durable.
//!
//! All calls are made on threads that may block.

use std::{fmt, io};

use bytes::Bytes;

use crate::error::ProposeError;

/// How far a state machine has applied the log.
///
/// Indexes count entries: 0 is a state machine that has applied nothing, 1 the first entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Index of the last applied entry.
    pub index: u64,
    /// The Raft host's metadata (log ID and membership), opaque to the state machine.
    pub host: Bytes,
}

/// One committed entry to apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandEntry {
    /// The entry's index. Indexes are consecutive.
    pub index: u64,
    /// The proposed bytes; empty for the host's own entries (elections, membership).
    pub command: Bytes,
}

/// A deterministic state machine. Replicas that apply the same entries hold the same state.
pub trait StateMachine: Send + Sync + 'static {
    /// Returns the applied position, which is stored atomically with the data.
    fn applied(&self) -> io::Result<Applied>;

    /// Applies entries and stores `applied` in one atomic write; returns one response for each entry.
    ///
    /// An error means that the replica can no longer be trusted, and the host stops it. On a full disk, wait
    /// for space instead of returning an error.
    fn apply(&self, entries: Vec<CommandEntry>, applied: Applied) -> io::Result<Vec<Bytes>>;

    /// Whether a command must be the last of its `apply` batch. The state after that call then corresponds
    /// exactly to the command's log position, on every replica.
    fn ends_batch(&self, _command: &[u8]) -> bool {
        false
    }

    /// Whether a client may be waiting to see the next entries on this replica, other than through a read index
    /// or [`Group::wait_until_applied`](crate::Group::wait_until_applied). If not, a follower applies frequent
    /// entries a few milliseconds later, in larger batches. Must not block.
    fn is_watched(&self) -> bool {
        true
    }

    /// Runs admission checks on a command that another node forwarded to this leader. Local proposals are
    /// checked by this node's own server instead.
    ///
    /// # Errors
    /// The reason for the rejection. It must indicate that the command was definitely not proposed.
    fn admit(&self, _command: &[u8]) -> Result<(), ProposeError> {
        Ok(())
    }

    /// The command that the only voter appends after it has lost the end of its log. The lost entries may
    /// have been acknowledged, so the command should skip the versions that they could have used.
    fn command_after_loss(&self) -> Option<Bytes> {
        None
    }

    /// Makes all applied entries durable and returns the flushed index.
    ///
    /// A `StorageFull` error means that the disk was full and nothing has changed; the host retries later.
    fn flush(&self) -> io::Result<u64>;

    /// The index up to which applied entries are durable. The log is never purged beyond it.
    fn flushed_index(&self) -> u64;

    /// Returns a consistent view of the current state, which stays readable while later entries are applied.
    fn snapshot(&self) -> io::Result<Box<dyn SnapshotReader>>;

    /// Begins to replace the whole state. A crash before [`SnapshotWriter::finish`] must leave an empty state
    /// machine or the old one, never a mixture.
    fn install(&self) -> io::Result<Box<dyn SnapshotWriter>>;
}

/// A point-in-time view of a state machine, read in chunks.
pub trait SnapshotReader: Send + Sync {
    /// The applied position of this view.
    fn applied(&self) -> Applied;

    /// Reads the chunk at `cursor` (empty: the first one) of at most `bytes_max` bytes.
    fn read(&self, cursor: &[u8], bytes_max: usize) -> io::Result<SnapshotChunk>;
}

/// One piece of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The payload, in the state machine's own format.
    pub data: Bytes,
    /// Where the next chunk starts; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

/// Receives the chunks of a snapshot in the order in which they were read.
pub trait SnapshotWriter: Send {
    /// Writes the next chunk.
    fn write(&mut self, chunk: Bytes) -> io::Result<()>;

    /// Makes the new state durable and visible, at position `applied`.
    fn finish(self: Box<Self>, applied: Applied) -> io::Result<()>;
}

impl fmt::Debug for dyn StateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachine").field("flushed_index", &self.flushed_index()).finish_non_exhaustive()
    }
}

impl fmt::Debug for dyn SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("index", &self.applied().index).finish_non_exhaustive()
    }
}
