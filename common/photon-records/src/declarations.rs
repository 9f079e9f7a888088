//! The server side of project files: the origin of resources, preconditions and dry runs.
//!
//! All three run a service's ordinary handlers, and [intercept](metadata_store::LazyStore::intercept) their
//! store. A service lists its kinds and methods in a [`Schema`], and calls [`serve`].
//!
//! - A *declared call* has [`PATH_PREFIX`] before its path and a [`v1::Declaration`] in a header. The records
//!   that it creates get a [`Mark`].
//! - A [`dry_run`] is a stream of calls whose commits go to an overlay in memory.
//! - An [`Assessor`] derives from those commits what a call would interrupt, and a client collects the answers
//!   of all services with [`interruptions`].
//!
//! # Invariants
//! - A mark is part of its resource's record, so both are created, restored and deleted together. Updates keep
//!   it as an unknown field, also in earlier releases.
//! - An earlier release knows neither the prefix nor the stream, so it changes nothing.
//! - A dry run's handlers, and the tasks that they spawn, run where [`photon_grpc::dry_run`] refuses commits to a
//!   real store, HTTP requests other than `GET` and `HEAD`, and every RPC that the module `reads` does not list.
//!   A handler that forgets to ask [`dry_run::is_active`] before such a call fails, and changes nothing.
//! - Effects within the node are not refused. A handler must ask before it writes a file or a shared cache, starts
//!   a process or a thread, or queues work for a task that real calls share.

mod assessment;
mod client;
pub mod dry_run;
pub mod interruptions;
mod listing;
mod marks;
mod reads;
mod schema;
mod scope;
mod server;
mod store;
mod transfers;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

pub use self::{
    assessment::{Assessor, RecordChange},
    client::Checker,
    listing::{Lister, Listing},
    marks::Mark,
    schema::{ResourceKind, Schema},
    scope::{current_mark, propagate, written_version},
    server::serve,
};

/// Precedes the path of a declared call.
pub const PATH_PREFIX: &str = "/declared";
/// The header that holds a declared call's encoded [`v1::Declaration`].
pub const HEADER: &str = "photon-declaration-bin";

/// Returns the digest of a write-only field, as in [`v1::Resource::digests`].
pub fn digest(value: impl AsRef<[u8]>) -> String {
    HEXLOWER.encode(&Sha256::digest(value))
}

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
    tonic::include_proto!("photon.declarations.v1");
}
