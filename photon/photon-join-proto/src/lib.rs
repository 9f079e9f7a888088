//! The node enrollment protocol, generated entirely from `proto/`.
//!
//! Start from the protobuf file; its comments are the documentation.

/// Version 1 of the API.
#[allow(missing_docs, clippy::all, reason = "generated; documented in the protobuf files")]
pub mod v1 {
    tonic::include_proto!("photon.join.v1");
}

/// The control API for projects, tokens and nodes.
#[allow(missing_docs, clippy::all, reason = "generated; documented in the protobuf files")]
pub mod cloud {
    tonic::include_proto!("photon.cloud.v1");
}

/// Logins, which need no credentials.
#[allow(missing_docs, clippy::all, reason = "generated; documented in the protobuf files")]
pub mod login {
    tonic::include_proto!("photon.login.v1");

    /// Starts the message of a login that must be repeated with a one-time code.
    pub const CODE_REQUIRED: &str = "code required";
    /// Starts the message of a login that must first set up a second factor.
    pub const SETUP_REQUIRED: &str = "setup required";
}

/// The encoded `FileDescriptorSet` of the API, for gRPC reflection and for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
