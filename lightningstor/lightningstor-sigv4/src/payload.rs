//! Payload signing modes.

use crate::{Algorithm, AuthError, Digest, Request};

/// The header that declares the mode. Its value is signed.
pub(crate) const HEADER: &str = "x-amz-content-sha256";

/// The mode for presigned URLs and forms, whose payload is unknown at signing time.
pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

const UNSIGNED_CHUNKS: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
const SIGNED_CHUNKS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
const SIGNED_CHUNKS_AND_TRAILERS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";

/// How a payload is framed and verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The signature does not cover the payload.
    Unsigned,
    /// The signature covers the payload's SHA-256.
    Signed(Digest),
    /// The payload is framed as `aws-chunked`.
    Chunked {
        /// Whether the chunks and trailers have chained signatures.
        signed: bool,
        /// The decoded length, without framing.
        bytes: u64,
        /// The algorithms of the checksums that follow the last chunk.
        trailers: Vec<Algorithm>,
    },
}

impl Payload {
    /// Parses the mode of a request without a Version 4 signature, which signed chunks need as their seed.
    pub(crate) fn without_seed(request: &Request<'_>) -> Result<Self, AuthError> {
        let declared = request.single_value(HEADER)?.unwrap_or(UNSIGNED);
        match Self::parse(declared, request)? {
            Self::Chunked { signed: true, .. } => {
                Err(AuthError::ContentSha256 { found: declared.to_owned() })
            }
            payload => Ok(payload),
        }
    }

    /// Parses the value of `x-amz-content-sha256` and the headers that go with it.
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
        let length = request.single_value("x-amz-decoded-content-length")?.unwrap_or_default();
        let is_digits = length.bytes().all(|byte| byte.is_ascii_digit());
        let bytes = length.parse().ok().filter(|_| is_digits).ok_or(AuthError::DecodedLength)?;
        Ok(Self::Chunked { signed, bytes, trailers })
    }
}

/// Parses `x-amz-trailer`. Only checksums are allowed, because other trailers could be used to inject
/// unsigned headers.
fn trailers(request: &Request<'_>, expects_trailers: bool) -> Result<Vec<Algorithm>, AuthError> {
    let lines: Vec<_> = request.values("x-amz-trailer").map(String::from_utf8_lossy).collect();
    let found = lines.join(",");
    let names = found.split(',').map(str::trim).filter(|name| !name.is_empty());
    let algorithms: Option<Vec<_>> = names.map(Algorithm::of_header).collect();
    let distinct = |algorithms: &Vec<_>| {
        algorithms.iter().enumerate().all(|(index, name)| !algorithms[..index].contains(name))
    };
    let algorithms =
        algorithms.filter(|algorithms| distinct(algorithms) && algorithms.is_empty() != expects_trailers);
    algorithms.ok_or(AuthError::Trailer { found })
}
