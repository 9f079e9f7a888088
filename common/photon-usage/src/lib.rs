//! Usage history of instances, nodes and load balancers, kept on each node's own disk.
//!
//! A service takes a [`Sample`] of each subject at every tick of a [`Ticker`], and records it in an
//! [`Archive`]. The archive has one file per subject, with a ring of slots for each [`Range`]. A slot holds the
//! mean and the peak of up to [`SERIES_MAX`] series. Reading a [`Window`] gives a [`History`], which nodes can
//! exchange and combine.
//!
//! # Invariants
//! - A file never exceeds [`FILE_BYTES_MAX`].
//! - Each slot has its own time and checksum, and a file has no header. A torn write loses one slot. A wrong
//!   clock damages only the slots that are written while it is wrong.
//! - A period without samples is a gap, never a zero.
//! - Recording a sample does no I/O, and a hung disk occupies one thread.

mod archive;
mod file;
mod history;
mod range;
mod slot;
mod ticker;

pub use self::{
    archive::{Archive, SWEEP_INTERVAL},
    history::{History, Point},
    range::{FILE_BYTES_MAX, Range, Window},
    slot::{SERIES_MAX, Sample, Values},
    ticker::{SAMPLE_INTERVAL, Tick, Ticker, unix_s},
};
