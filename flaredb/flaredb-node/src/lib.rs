//! Hosts a replicated state machine: everything that the process needs besides consensus.
//!
//! flaredb-raft replicates a log, flaredb-engine stores the resulting state and photon-runtime runs a
//! process. This crate adds the parts that all such processes share: data directory ownership, cluster
//! bootstrap and joining, disk space monitoring, replica audits, admission control and leadership transfer at
//! shutdown. The FlareDB and ChainFire servers add their own request semantics on top.
//!
//! # Invariants
//! - A data directory is not read until it is known to belong to this node.
//! - A rejected write was never proposed. A proposal without a response is never reported as failed.
//! - A replica found to be damaged or divergent serves no requests.
//! - A repair gives up nothing until its replacement is complete, or a majority has verified its own copies.
//!
//! # Non-goals
//! This crate handles no client requests and builds no gRPC statuses for them. It returns typed errors, which
//! each service translates for its callers. Its only RPCs are the node-to-node requests about replicas.

mod admission;
pub mod audit;
mod background;
mod bootstrap;
pub mod config;
mod damage_notice;
mod deprecated;
mod files;
mod formats;
mod freshness;
mod host;
mod hub;
mod identity;
mod membership;
mod metrics;
mod moved_members;
mod peers;
mod prefetch;
mod preflight;
mod proposals;
mod quarantine;
pub mod reads;
mod repair;
mod replica;
pub mod salvage;
mod scrub;
mod space;
mod stall;

pub use admission::{Admission, Busy, WriteLimits};
pub use background::{BackgroundTasks, until};
pub use files::TooFewFiles;
pub use freshness::REMOVED;
pub use host::{Host, Hosted, OpenError, Settings};
pub use hub::{Hub, Subscription};
pub use identity::{Claim, ClaimError, Identity};
pub use membership::{PromoteError, promote};
pub use metrics::{GaugeGuard, MemoryUse, Metrics};
pub use peers::{
    FINISHING as PEER_FINISHING, STREAMS as PEER_STREAMS, VITAL as PEER_VITAL, dial, peers_only,
};
pub use preflight::examine;
pub use proposals::{NotProposed, Proposals};
pub use quarantine::{Quarantine, Quarantined};
pub use repair::{
    consent::{RepairsHandler, RepairsService},
    start::open_or_rebuild,
};
pub use replica::{Commands, Replica, pause_after_heavy_command};
pub use space::{Disk, DiskUsage, FreeSpace, Mib, SpaceError};

#[expect(deprecated, reason = "re-exports released names")]
pub use deprecated::{Beside, Closed, Counted, Free, Room};

mod proto {
    /// The node-to-node API, version 1.
    #[expect(
        unreachable_pub,
        unused_qualifications,
        clippy::allow_attributes_without_reason,
        clippy::too_many_lines,
        reason = "generated; documented in the protobuf file"
    )]
    pub mod v1 {
        tonic::include_proto!("photon.node.v1");
    }
}

/// The encoded `FileDescriptorSet` of the node-to-node API, for gRPC reflection and for tests that list every
/// RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
