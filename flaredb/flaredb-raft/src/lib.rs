//! A host for replicated state machines, built on openraft.
//!
//! Each process has one [`Node`]. It owns the gRPC service that peers call and one on-disk log, which a
//! single thread writes for all regions so that they share syncs. A [`Group`] is this node's replica of one
//! region: a [`StateMachine`] that applies the same commands in the same order as every other replica.
//!
//! ```text
//!  propose ─▶ Raft core ─┬▶ log (memory) ─▶ writer thread ─▶ one write, one sync for all regions
//!                        └▶ append streams to the peers          │ flushed
//!                                     commit ◀───────────────────┘
//!                                       └▶ apply, in batches, during the next append ─▶ responses
//! ```
//!
//! # Invariants
//! - A write is acknowledged only after a quorum has it on disk.
//! - The applied position is stored atomically with the data.
//! - The log is purged only up to the index that the state machine has flushed.
//! - Nothing is acknowledged after a disk error.
//!
//! This is the only crate that uses openraft directly, and it is independent of any particular state machine.

#[cfg(test)]
extern crate self as flaredb_raft;

mod codec;
mod config;
mod damage;
mod election;
mod entry;
mod error;
mod fatal;
mod group;
#[cfg(test)]
#[path = "../tests/it/journal.rs"]
mod journal;
mod log;
mod machine;
mod metrics;
mod node;
pub mod planted;
mod recovery;
pub mod salvage;
pub mod simulation;
mod space;
mod state_machine;
mod sync_latency;
mod transport;
mod types;

pub use config::{CheckpointConfig, Connector, LogConfig, NodeConfig, Timing};
pub use damage::{DamagedPart, RaftDir};
pub use entry::CommandGroup;
pub use error::{ChangeError, InitializeError, OpenError, ProposeError, ReadError};
pub use fatal::{FatalError, FatalHook};
pub use group::{EntrySummary, Group, GroupStatus, Leadership, LogSummary, MemberStatus, Role};
pub use metrics::{Metrics, Values as MetricValues};
pub use node::{Node, TransportServer};
pub use space::Space;
pub use state_machine::{Applied, CommandEntry, SnapshotChunk, SnapshotReader, SnapshotWriter, StateMachine};

/// Largest command that may be proposed, in bytes.
pub const COMMAND_BYTES_MAX: usize = entry::COMMAND_BYTES_MAX;

/// The encoded `FileDescriptorSet` of the transport, for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

mod proto {
    /// Version 1 of the transport.
    #[expect(
        unreachable_pub,
        unused_qualifications,
        clippy::allow_attributes_without_reason,
        clippy::too_many_lines,
        reason = "generated; documented in the protobuf file"
    )]
    pub mod v1 {
        tonic::include_proto!("photon.raft.v1");
    }
}
