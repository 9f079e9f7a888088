//! The benchmark's objects and requests. Requests are signed in advance, so they cost the client almost no
//! CPU under load.

use anyhow::Result;
use bytes::{Buf, Bytes};
use lightningstor_sigv4::Digest;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::s3::{Key, S3Request};

pub(super) const BUCKET: &str = "/bench";
/// The number of distinct payloads per size. Identical payloads would favor a store that compresses across
/// objects.
const PAYLOADS: u64 = 64;
/// An odd multiplier that maps consecutive numbers to distinct values spread over the whole range.
const SCATTER: u64 = 0x9E37_79B9_7F4A_7C15;

/// A signed request, valid for 15 minutes.
#[derive(Clone, Debug)]
pub(super) struct SignedRequest {
    head: Bytes,
    data: Bytes,
}

/// A request body and its hash.
#[derive(Debug)]
struct Payload {
    data: Bytes,
    sha256: String,
}

/// Objects of one size.
#[derive(Debug)]
pub(super) struct Objects {
    pub(super) bytes: usize,
    payloads: Vec<Payload>,
}

impl SignedRequest {
    /// The request as it is sent on the wire.
    pub(super) fn bytes(&self) -> impl Buf {
        Buf::chain(&self.head[..], &self.data[..])
    }
}

impl Payload {
    fn new(data: Bytes) -> Self {
        Self { sha256: Digest::of(&data).to_string(), data }
    }

    /// Signs a request with this body at the current time.
    fn sign(&self, key: &Key, method: &str, path: &str) -> Result<SignedRequest> {
        let head = key.sign(&S3Request::new(method, path), self.data.len(), &self.sha256)?;
        Ok(SignedRequest { head: head.into(), data: self.data.clone() })
    }
}

impl Objects {
    /// Creates incompressible objects of the given size.
    pub(super) fn with_size(bytes: usize) -> Self {
        let payload = |seed| {
            let mut data = vec![0_u8; bytes];
            StdRng::seed_from_u64(seed).fill(data.as_mut_slice());
            Payload::new(data.into())
        };
        Self { bytes, payloads: (0..PAYLOADS).map(payload).collect() }
    }

    /// Returns the put request for object `number` of `set`.
    pub(super) fn put(&self, key: &Key, set: &str, number: usize) -> Result<SignedRequest> {
        self.payloads[number % self.payloads.len()].sign(key, "PUT", &self.path(set, number))
    }

    /// Returns the get request for object `number` of `set`.
    pub(super) fn get(&self, key: &Key, set: &str, number: usize) -> Result<SignedRequest> {
        Payload::new(Bytes::new()).sign(key, "GET", &self.path(set, number))
    }

    /// Scatters the keys, because sequential keys would be unrealistically easy for a store.
    fn path(&self, set: &str, number: usize) -> String {
        format!("{BUCKET}/{:016x}-{}-{set}", (number as u64).wrapping_mul(SCATTER), self.bytes)
    }
}
