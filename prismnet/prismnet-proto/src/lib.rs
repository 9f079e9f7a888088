//! PrismNET's wire contract: the code generated from `proto/`, and the addresses that PrismNET and its
//! callers agree on.
//!
//! Start from the protobuf file; its comments are the documentation.

pub mod hosts;

/// Version 1 of the API.
#[allow(missing_docs, clippy::all, reason = "generated; documented in the protobuf file")]
pub mod v1 {
    tonic::include_proto!("photon.prismnet.v1");
}

/// The encoded `FileDescriptorSet` of the API, for gRPC reflection and for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
