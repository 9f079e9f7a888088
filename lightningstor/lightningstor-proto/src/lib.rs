//! LightningSTOR's wire contract: the code generated from `proto/`, and nothing written by hand.
//!
//! Start from the protobuf files; their comments are the documentation.

/// Version 1 of the API.
pub mod v1 {
    tonic::include_proto!("photon.lightningstor.v1");
}

/// The encoded `FileDescriptorSet` of the API, for gRPC reflection and for tests that list every RPC.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Precedes the sealed secret key in the record of a paused replication. Releases that know no pause cannot
/// decrypt such a key, so they leave the target alone too.
pub const PAUSED_REPLICATION_PREFIX: &str = "paused:";
