//! The interface through which every service predicts the loss of nodes and reports problems of its resources.
//!
//! A service implements [`Checker`] with the logic that would really act, and registers it with [`serve`].
//! The control plane combines the answers for `photon node check` and `photon doctor`.

mod messages;
mod server;

pub use self::{
    server::{Checker, serve},
    v1::{Fix, Impact, Kind, Node, NodeLoss, Outcome, PublicPort, ResourceProblem},
};

/// The largest request or response, which holds about 100,000 impacts.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The most public ports that one process lists.
pub const PORTS_MAX: usize = 64;

/// Version 1 of the protocol.
#[allow(
    missing_docs,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated; documented in the protobuf file"
)]
pub mod v1 {
    tonic::include_proto!("photon.checks.v1");
}
