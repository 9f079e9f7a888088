//! Decodes and verifies a payload as a stream, in the format that its request declared.
//!
//! Guarantees and obligations:
//! - A signed chunk's data is returned only after its signature is verified. A chunk that arrives in several
//!   pieces is buffered until then, up to [`CHUNK_BYTES_MAX`] bytes.
//! - All other data is returned as it arrives. The caller may store it where readers cannot see it.
//! - No data may become visible before [`Body::finish`] succeeds. Only then are the payload's hash, its
//!   declared length and the trailers verified, and truncating a payload between two chunks does not
//!   invalidate their signatures.

mod chain;
mod chunks;
mod trailers;

use std::fmt;

use ring::digest::{Context, SHA256};

pub(crate) use self::chain::Chain;
pub use self::chunks::CHUNK_BYTES_MAX;
use self::chunks::Chunks;
use crate::{Checksum, Code, Digest, Mismatch, Payload};

/// A mismatch between a payload and what its request declared. The whole payload must be discarded.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The payload is shorter or longer than declared.
    #[error("the payload is shorter or longer than announced")]
    Length,
    /// The `aws-chunked` framing is malformed.
    #[error(
        "the payload is not framed as aws-chunked: <hexadecimal size>[;chunk-signature=<signature>], data, line breaks"
    )]
    Framing,
    /// A signed chunk is too large to buffer.
    #[error("a signed chunk of {bytes} bytes; at most {CHUNK_BYTES_MAX} are allowed")]
    ChunkSize {
        /// The size in the chunk header.
        bytes: u64,
    },
    /// A chunk or the trailers do not match their signature, or are out of order.
    #[error("the signature of a chunk or of the trailers does not match")]
    Signature(Box<Mismatch>),
    /// The payload does not match the signed SHA-256.
    #[error("the payload's SHA-256 is {found}; {signed} was signed")]
    Hash {
        /// The hash of the received payload.
        found: Digest,
        /// The hash in `x-amz-content-sha256`.
        signed: Digest,
    },
    /// The trailers are not those declared in `x-amz-trailer`.
    #[error("the trailers do not match x-amz-trailer")]
    Trailers,
    /// A trailer's value is not a valid checksum for its algorithm.
    #[error("{name} is not a valid Base64 checksum")]
    Checksum {
        /// The trailer's name.
        name: &'static str,
    },
}

impl BodyError {
    /// The S3 error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Length | Self::Framing => Code::IncompleteBody,
            Self::ChunkSize { .. } => Code::InvalidChunkSizeError,
            Self::Signature(_) => Code::SignatureDoesNotMatch,
            Self::Hash { .. } => Code::XAmzContentSha256Mismatch,
            Self::Trailers => Code::MalformedTrailerError,
            Self::Checksum { .. } => Code::InvalidRequest,
        }
    }
}

/// A streaming decoder and verifier for a request's payload.
///
/// ```
/// # use lightningstor_sigv4::{Body, BodyError, Received};
/// fn receive(mut body: Body, frames: &[&[u8]]) -> Result<(Vec<u8>, Received), BodyError> {
///     let mut stored = Vec::new();
///     for frame in frames {
///         let mut rest = *frame;
///         while let Some(data) = body.decode(&mut rest)? {
///             stored.extend_from_slice(data);
///         }
///     }
///     Ok((stored, body.finish()?))
/// }
/// ```
pub struct Body(Framing);

enum Framing {
    Plain,
    Hashed(Box<(Context, Digest)>),
    Chunks(Box<Chunks>),
}

/// Omits buffered payload data.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").finish_non_exhaustive()
    }
}

/// The digests of a completely received payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The payload's SHA-256, if it was signed. Saves the caller from computing it again.
    pub sha256: Option<Digest>,
    /// The checksums declared in the trailers. The caller must compare them with the data.
    pub checksums: Vec<Checksum>,
}

impl Body {
    /// `chain` is `Some` if the chunks are signed.
    pub(crate) fn new(payload: &Payload, chain: Option<Chain>) -> Self {
        Self(match payload {
            Payload::Unsigned => Framing::Plain,
            Payload::Signed(digest) => Framing::Hashed(Box::new((Context::new(&SHA256), *digest))),
            Payload::Chunked { bytes, trailers, .. } => {
                Framing::Chunks(Box::new(Chunks::new(*bytes, trailers.clone(), chain)))
            }
        })
    }

    /// Returns the next piece of payload data and advances `input` past the consumed bytes. Returns `None`
    /// when `input` is exhausted.
    ///
    /// # Errors
    /// If the framing, the length or a chunk's signature is invalid. No more data is returned after an error.
    pub fn decode<'body, 'input: 'body>(
        &'body mut self,
        input: &mut &'input [u8],
    ) -> Result<Option<&'body [u8]>, BodyError> {
        let data = match &mut self.0 {
            Framing::Chunks(chunks) => return chunks.decode(input),
            Framing::Plain => std::mem::take(input),
            Framing::Hashed(hashed) => {
                let data = std::mem::take(input);
                hashed.0.update(data);
                data
            }
        };
        Ok(Some(data).filter(|data| !data.is_empty()))
    }

    /// Completes verification. Call it at the end of the request body.
    ///
    /// # Errors
    /// If the payload is incomplete, or its hash or trailers do not match the request.
    pub fn finish(self) -> Result<Received, BodyError> {
        match self.0 {
            Framing::Plain => Ok(Received { sha256: None, checksums: Vec::new() }),
            Framing::Chunks(chunks) => Ok(Received { sha256: None, checksums: chunks.finish()? }),
            Framing::Hashed(hashed) => {
                let (context, signed) = *hashed;
                let found = Digest::from_slice(context.finish().as_ref());
                if found != signed {
                    return Err(BodyError::Hash { found, signed });
                }
                Ok(Received { sha256: Some(found), checksums: Vec::new() })
            }
        }
    }
}
