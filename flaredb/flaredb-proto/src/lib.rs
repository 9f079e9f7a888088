//! FlareDB's wire contract: the code generated from `proto/`, and the few rules that client, server and
//! embedded store must agree on to the byte ([`limits`], [`validate`], [`prefix_end`]).
//!
//! Start from the protobuf files; their comments are the documentation.

pub mod limits;
mod prefix;
mod ttl;
pub mod validate;

pub use prefix::prefix_end;

/// The namespace that every cluster has.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The request metadata of a client that follows `NotLeader` redirects and accepts responses of 64 MiB.
/// Followers do not forward its writes. The value is ignored.
pub const CLIENT_HEADER: &str = "flaredb-client";

/// Returns the namespace that a data call addresses: [`DEFAULT_NAMESPACE`] if the name is empty.
pub fn resolve_namespace(name: &str) -> &str {
    if name.is_empty() { DEFAULT_NAMESPACE } else { name }
}

/// Returns the full name of a project's namespace. No system namespace has a slash in its name.
pub fn project_namespace(project_id: &str, name: &str) -> String {
    format!("{project_id}/{name}")
}

/// Splits a full name into the project's ID and the name within it. Returns `None` for a system namespace.
pub fn split_project_namespace(full_name: &str) -> Option<(&str, &str)> {
    full_name.split_once('/')
}

/// Version 1 of the API.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated; documented in the protobuf files")]
pub mod v1 {
    tonic::include_proto!("photon.flaredb.v1");
}

/// The encoded `FileDescriptorSet` of the API, for gRPC reflection and for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
