//! The on-disk log of each port's flows and denied packets.
//!
//! The eBPF program writes records to a ring buffer ([`prismnet_ebpf::Records`]), even while no process runs.
//! A thread owned by the reconciler drains it every 200 ms, adds the project, port and rule IDs, and appends
//! the records to JSON Lines files ([`Line`]). The API reads those files.
//!
//! # Invariants
//! - Lost records are counted, whether the ring buffer was full, the port was unknown or the disk was full.
//! - The files' total size is bounded. The oldest files are deleted first.

mod files;
mod line;
mod recorder;

use std::{io, path::PathBuf};

use prometheus_client::metrics::counter::Counter;

pub(crate) use self::{
    files::{Page, Position},
    line::{EventKind, Line},
    recorder::Recorder,
};

/// Read access to a node's flow log. Clones share the counter of lost records.
#[derive(Debug, Clone)]
pub(crate) struct FlowLog {
    dir: PathBuf,
    lost: Counter,
}

impl FlowLog {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir, lost: Counter::default() }
    }

    /// Returns the counter of lost records, which is also exported as a metric.
    pub(crate) fn lost(&self) -> &Counter {
        &self.lost
    }

    /// Reads one page of lines, starting at `from` or else at `since_unix_ms`. The page size is limited to
    /// bound latency.
    pub(crate) fn read(
        &self,
        from: Option<Position>,
        since_unix_ms: u64,
        filter: impl Fn(&Line) -> bool,
    ) -> io::Result<Page> {
        files::read(&self.dir, from, since_unix_ms, filter)
    }
}
