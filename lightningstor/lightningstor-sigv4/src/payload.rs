//! Payload signing modes.

use crate::{Algorithm, AuthError, Digest, Request};

/// The header that says it. Its value is part of what is signed.
pub(crate) const HEADER: &str = "x-amz-content-sha256";

/// What links and forms are signed with, whose payload nobody knows yet.
pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

const UNSIGNED_CHUNKS: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
const SIGNED_CHUNKS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
const SIGNED_CHUNKS_AND_TRAILERS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";

/// How the payload is to be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// Nothing but the connection protects it.
    Unsigned,
    /// Its SHA-256 was signed.
    Signed(Digest),
    /// It comes in chunks, framed as `aws-chunked`.
    Chunked {
        /// Whether each chunk, and the trailers, have a signature that follows from the one before.
        signed: bool,
        /// Bytes without the frames.
        bytes: u64,
        /// The checksums that stand behind the last chunk.
        trailers: Vec<Algorithm>,
    },
}

impl Payload {
    /// Reads what `x-amz-content-sha256` has declared, and the headers that belong to it.
    pub(crate) fn parse(declared: &str, request: &Request<'_>) -> Result<Self, AuthError> {
        let trailers = trailers(request, matches!(declared, UNSIGNED_CHUNKS | SIGNED_CHUNKS_AND_TRAILERS))?;
        let signed = match declared {
            UNSIGNED => return Ok(Self::Unsigned),
            UNSIGNED_CHUNKS => false,
            SIGNED_CHUNKS | SIGNED_CHUNKS_AND_TRAILERS => true,
            _ => {
                let hash = Digest::parse(declared).map(Self::Signed);
                return hash.ok_or_else(|| AuthError::ContentSha256 { found: declared.to_owned() });
            }
        };
        let length = request.only("x-amz-decoded-content-length")?.unwrap_or_default();
        let digits = length.bytes().all(|byte| byte.is_ascii_digit());
        let bytes = length.parse().ok().filter(|_| digits).ok_or(AuthError::DecodedLength)?;
        Ok(Self::Chunked { signed, bytes, trailers })
    }
}

/// Only checksums: other names could pass for headers that nobody signed.
fn trailers(request: &Request<'_>, expected: bool) -> Result<Vec<Algorithm>, AuthError> {
    let lines: Vec<_> = request.values("x-amz-trailer").map(String::from_utf8_lossy).collect();
    let found = lines.join(",");
    let names = found.split(',').map(str::trim).filter(|name| !name.is_empty());
    let known: Option<Vec<_>> = names.map(Algorithm::of_header).collect();
    let distinct = |known: &Vec<_>| known.iter().enumerate().all(|(at, name)| !known[..at].contains(name));
    let known = known.filter(|known| distinct(known) && known.is_empty() != expected);
    known.ok_or(AuthError::Trailer { found })
}
