//! Adapts an engine region to Raft's `StateMachine`, and reports its operations to the checker.

use std::{
    error::Error,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use flaredb_engine::{Entry, Install, Region, Snapshot};
use flaredb_raft::{Applied, CommandEntry, SnapshotChunk, SnapshotReader, SnapshotWriter, StateMachine};
use prost::Message as _;

use crate::{checker::Checker, disk::INJECTED_FAILURE, durable::DurabilityTracker};

/// Counts down the snapshot installation steps until an injected failure. `u64::MAX` disables it. Clones
/// share the counter.
#[derive(Clone, Debug)]
pub(crate) struct InstallFailpoint(Arc<AtomicU64>);

impl Default for InstallFailpoint {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }
}

impl InstallFailpoint {
    pub(crate) fn set(&self, remaining_steps: u64) {
        self.0.store(remaining_steps, Ordering::Relaxed);
    }

    /// True if a failure is pending.
    pub(crate) fn is_armed(&self) -> bool {
        self.0.load(Ordering::Relaxed) != u64::MAX
    }

    /// Counts one step, and fails if the countdown has reached zero.
    fn step(&self) -> io::Result<()> {
        match self.0.load(Ordering::Relaxed) {
            u64::MAX => Ok(()),
            0 => {
                self.set(u64::MAX);
                Err(io::Error::other(INJECTED_FAILURE))
            }
            remaining_steps => {
                self.set(remaining_steps - 1);
                Ok(())
            }
        }
    }
}

/// A node's replica.
pub(crate) struct Replica {
    pub(crate) node: u64,
    pub(crate) state: Region,
    pub(crate) checker: Checker,
    pub(crate) durability: DurabilityTracker,
    pub(crate) install_failpoint: InstallFailpoint,
}

impl StateMachine for Replica {
    fn applied(&self) -> io::Result<Applied> {
        Ok(to_host(self.state.applied()))
    }

    fn apply(&self, entries: Vec<CommandEntry>, applied: Applied) -> io::Result<Vec<Bytes>> {
        for entry in &entries {
            self.checker.check_apply(self.node, entry.index, crc32fast::hash(&entry.command));
        }
        let entries: Vec<Entry<'_>> = entries.iter().map(to_engine).collect();
        let responses = self.state.apply(&entries, from_host(applied)).map_err(to_io_error)?;
        Ok(responses.iter().map(|response| response.encode_to_vec().into()).collect())
    }

    /// Followers defer their entries, as FlareDB's do without watches.
    fn is_watched(&self) -> bool {
        false
    }

    fn flush(&self) -> io::Result<u64> {
        let index = self.state.flush().map_err(to_io_error)?;
        self.durability.record_flush(self.node, index);
        Ok(index)
    }

    fn flushed_index(&self) -> u64 {
        let index = self.state.flushed_index();
        self.durability.record_flush(self.node, index);
        index
    }

    fn snapshot(&self) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(SnapshotView(self.state.snapshot().map_err(to_io_error)?)))
    }

    fn install(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        self.install_failpoint.step()?;
        Ok(Box::new(Installation {
            install: self.state.install().map_err(to_io_error)?,
            install_failpoint: self.install_failpoint.clone(),
            node: self.node,
            checker: self.checker.clone(),
            durability: self.durability.clone(),
        }))
    }
}

struct SnapshotView(Snapshot);

impl SnapshotReader for SnapshotView {
    fn applied(&self) -> Applied {
        to_host(self.0.applied().clone())
    }

    fn read(&self, cursor: &[u8], bytes_max: usize) -> io::Result<SnapshotChunk> {
        // Use small chunks, so that a transfer needs several.
        let chunk = self.0.read(cursor, bytes_max.min(4 << 10)).map_err(to_io_error)?;
        Ok(SnapshotChunk { data: chunk.data, next: chunk.next })
    }
}

struct Installation {
    install: Install,
    install_failpoint: InstallFailpoint,
    node: u64,
    checker: Checker,
    durability: DurabilityTracker,
}

impl SnapshotWriter for Installation {
    fn write(&mut self, chunk: Bytes) -> io::Result<()> {
        self.install_failpoint.step()?;
        self.install.write(&chunk).map_err(to_io_error)
    }

    fn finish(self: Box<Self>, applied: Applied) -> io::Result<()> {
        self.install_failpoint.step()?;
        let index = applied.index;
        self.checker.check_snapshot_install(self.node, index);
        self.install.finish(from_host(applied)).map_err(to_io_error)?;
        self.durability.record_flush(self.node, index);
        // A crash here leaves the snapshot installed but not yet recorded in the log.
        self.install_failpoint.step()
    }
}

fn to_engine(entry: &CommandEntry) -> Entry<'_> {
    let command = (!entry.command.is_empty()).then_some(&entry.command);
    Entry { index: entry.index, command }
}

fn to_host(applied: flaredb_engine::Applied) -> Applied {
    Applied { index: applied.index, host: applied.host }
}

fn from_host(applied: Applied) -> flaredb_engine::Applied {
    flaredb_engine::Applied { index: applied.index, host: applied.host }
}

fn to_io_error(error: impl Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}
