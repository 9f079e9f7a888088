//! The structure of errors and fixes, which front ends read instead of their text.
//!
//! An [`ErrorDetail`] travels in the details of a gRPC status. A [`Fix`] is a kind and its arguments, from which
//! the suggested command is formatted. `photon-runtime` exports this crate as `advice`, so its API is released.
//!
//! # Invariants
//! - The server's code chooses a fix's kind. A user's text is only ever the value of an argument.
//! - The names of kinds, arguments and reasons are permanent once they are released.

mod detail;
mod fix;
mod kinds;

pub use self::{
    detail::{Reason, RpcStatus, from_service, invalid_field, invalid_request, not_found, reworded},
    fix::{shell_argument, shell_quote},
    kinds::FixKind,
    v1::{ErrorDetail, Fix},
};

/// The encoded `FileDescriptorSet` of the messages.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

#[allow(
    missing_docs,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated; documented in the protobuf file"
)]
mod v1 {
    tonic::include_proto!("photon.advice.v1");
}
