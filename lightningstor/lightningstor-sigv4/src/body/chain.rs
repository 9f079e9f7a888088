//! The signature chain of chunks and trailers. Each signature covers the previous one, so chunks cannot be
//! dropped, repeated or reordered.

use time::OffsetDateTime;

use super::BodyError;
use crate::{Digest, Mismatch, Scope, SigningKey, timestamp};

/// The SHA-256 of the empty string, which is part of each chunk's string to sign.
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// The most recent signature, and the key and scope for verifying the next one.
#[derive(Debug)]
pub(crate) struct Chain {
    key: SigningKey,
    /// The timestamp and scope lines of each string to sign.
    time_and_scope: String,
    previous: Digest,
}

impl Chain {
    /// Starts a chain with the request's signature as its seed.
    pub(crate) fn new(key: &SigningKey, signed_at: OffsetDateTime, scope: &Scope, signature: Digest) -> Self {
        let time_and_scope = format!("{}\n{scope}", timestamp::print(signed_at));
        Self { key: key.clone(), time_and_scope, previous: signature }
    }

    /// See "Signature calculations … transferring payload in multiple chunks" in the S3 API reference.
    pub(super) fn verify_chunk(&mut self, data: &[u8], signature: Digest) -> Result<(), BodyError> {
        let hashes = format!("{EMPTY_SHA256}\n{}", Digest::of(data));
        self.verify_next("AWS4-HMAC-SHA256-PAYLOAD", &hashes, signature)
    }

    /// See "Signature calculations … including trailing headers" in the S3 API reference. Each of `lines`
    /// must end with `\n`, regardless of the line ending on the wire.
    pub(super) fn verify_trailers(&mut self, lines: &str, signature: Digest) -> Result<(), BodyError> {
        self.verify_next("AWS4-HMAC-SHA256-TRAILER", &Digest::of(lines.as_bytes()).to_string(), signature)
    }

    fn verify_next(&mut self, algorithm: &str, hashes: &str, signature: Digest) -> Result<(), BodyError> {
        let string_to_sign = format!("{algorithm}\n{}\n{}\n{hashes}", self.time_and_scope, self.previous);
        if !self.key.verify(&string_to_sign, &signature) {
            let canonical_request = String::new();
            return Err(BodyError::Signature(Box::new(Mismatch { string_to_sign, canonical_request })));
        }
        self.previous = signature;
        Ok(())
    }
}
