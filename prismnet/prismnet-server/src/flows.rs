//! The on-disk log of each port's flows and denied packets.
//!
//! The program in the kernel notes it ([`prismnet_ebpf::Records`]), also while there is no process. A thread of the reconciler's takes the notes every fifth
//! of a second, gives them the names that people know, and appends them to files: one JSON object a line ([`Line`]). The API reads these files.
//!
//! # Invariants
//! - What is missing is counted, whether the kernel had no room for it, nobody knows the port any more, or the disk was full.
//! - The files take so much room and no more; the oldest ones go first.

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

/// What a machine has written down, for who reads it. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Archive {
    folder: PathBuf,
    /// Records that are missing.
    lost: Counter,
}

impl Archive {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, lost: Counter::default() }
    }

    /// How many records are missing, for metrics as well.
    pub(crate) fn lost(&self) -> &Counter {
        &self.lost
    }

    /// Lines from a position on, or from a time on if there is none. It reads so much at a time that nobody waits long.
    ///
    /// # Errors
    /// The files cannot be read.
    pub(crate) fn read(
        &self,
        from: Option<Position>,
        since_unix_ms: u64,
        is_wanted: impl Fn(&Line) -> bool,
    ) -> io::Result<Page> {
        files::read(&self.folder, from, since_unix_ms, is_wanted)
    }
}
