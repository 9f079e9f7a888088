//! The stored form of encrypted objects: their metadata, and the size of their pieces.

use prost::Message;
use serde::{Deserialize, Serialize};

/// The stored size of a piece, including its authentication tag.
pub const SEALED_BYTES: usize = 64 << 10;
pub const TAG_BYTES: usize = 16;
/// The plaintext size of a piece.
pub const PIECE_BYTES: usize = SEALED_BYTES - TAG_BYTES;

/// An object's encryption metadata. The fields are strings because upload records are JSON.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct EncryptionInfo {
    /// The encrypted object key. Empty if the client supplies the key with each request.
    #[prost(string, tag = "1")]
    pub key: String,
    /// A fingerprint for verifying a client-supplied key.
    #[prost(string, tag = "2")]
    pub proof: String,
    /// The salt from which the key for inline data is derived. It is unique per upload.
    #[prost(string, tag = "3")]
    pub salt: String,
}

impl EncryptionInfo {
    /// Whether data encrypted as `source` can be reused unchanged for an object encrypted as `target`.
    pub fn is_compatible(source: &Option<Self>, target: &Option<Self>) -> bool {
        match (source, target) {
            (None, None) => true,
            (Some(source), Some(target)) => {
                source.key.is_empty() == target.key.is_empty() && source.proof == target.proof
            }
            _ => false,
        }
    }
}

/// The ciphertext length for a plaintext length.
pub fn sealed_bytes(data_bytes: usize) -> usize {
    data_bytes + data_bytes.div_ceil(PIECE_BYTES) * TAG_BYTES
}
