//! ChainFire's wire contract: the generated etcd v3 API, and [`KeyRange`], which the client, server and state
//! machine must interpret identically.
//!
//! The protobuf files hold the documentation. Modules are named after etcd's packages; ChainFire's additions
//! are in [`v1`].
//!
//! ```
//! use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
//!
//! // With `..Default::default()`, this still compiles when the message gains a field.
//! let request = RangeRequest { key: "/a/".into(), range_end: "/a0".into(), ..Default::default() };
//! let range = KeyRange::new(request.key, request.range_end);
//! assert!(range.contains(b"/a/b"));
//! assert_eq!(range, KeyRange::prefix("/a/"));
//! ```

mod range;

pub use range::KeyRange;

/// A metadata key, and an extension of etcd's API. If a `LeaseKeepAlive` request has it, the response has it
/// too, with the voters' client URLs separated by spaces.
pub const VOTERS_METADATA: &str = "chainfire-voters";

/// Suffix of a migration gate key, which marks the keys under its prefix as moved to another store. While the
/// gate exists, only transactions that compare it may write under that prefix.
pub const GATE: &str = ".photon-moved";

/// Records and events.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Users, roles and permissions.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// Leases in snapshots.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod leasepb {
    tonic::include_proto!("leasepb");
}

/// The services of etcd's v3 API.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Locks.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// Elections.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// ChainFire's own services.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf files"
)]
pub mod v1 {
    tonic::include_proto!("chainfire.v1");
}

/// The encoded `FileDescriptorSet` of ChainFire's own services, for gRPC reflection and for tests that list
/// every RPC.
pub const OWN_FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/own-descriptors.bin"));

/// The encoded `FileDescriptorSet` of etcd's API, for gRPC reflection and for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
