//! Reads a payload as its request said that it comes, without ever holding all of it.
//!
//! What a reader may do with what it gets:
//! - Data of signed chunks is handed out when the signature of its chunk was right, and never before; a chunk that did not
//!   arrive in one piece is held until then, at most [`CHUNK_BYTES_MAX`] of it.
//! - All other data is handed out as it arrives. It may be written where nobody reads it.
//! - No data may become visible before [`Body::finish`] said that it was all: a signature over the whole, the announced
//!   length and the trailers are known only then, and who cuts a payload off between two chunks breaks none of their
//!   signatures.

mod chain;
mod chunks;
mod trailers;

use std::fmt;

use ring::digest::{Context, SHA256};

pub(crate) use self::chain::Chain;
pub use self::chunks::CHUNK_BYTES_MAX;
use self::chunks::Chunks;
use crate::{Checksum, Code, Digest, Mismatch, Payload};

/// Why a payload is not the one that was announced. Nothing of it may be kept.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It ended early, or went on.
    #[error("the payload is shorter or longer than announced")]
    Length,
    /// What should be the head of a chunk is something else.
    #[error(
        "the payload is not framed as aws-chunked: <hexadecimal size>[;chunk-signature=<signature>], data, line breaks"
    )]
    Framing,
    /// A signed chunk that nobody would hold.
    #[error("a signed chunk of {bytes} bytes; at most {CHUNK_BYTES_MAX} are allowed")]
    ChunkSize {
        /// As its head says.
        bytes: u64,
    },
    /// The data of a chunk, or the trailers, are not what was signed, or not in their place.
    #[error("the signature of a chunk or of the trailers does not match")]
    Signature(Box<Mismatch>),
    /// The whole is not what was signed.
    #[error("the payload's SHA-256 is {found}; {signed} was signed")]
    Hash {
        /// Of what arrived.
        found: Digest,
        /// In `x-amz-content-sha256`.
        signed: Digest,
    },
    /// Not the trailers that `x-amz-trailer` announced.
    #[error("the trailers do not match x-amz-trailer")]
    Trailers,
    /// A trailer that is no value of its function.
    #[error("{name} is not a valid Base64 checksum")]
    Checksum {
        /// The trailer.
        name: &'static str,
    },
}

impl BodyError {
    /// S3's code for it.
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

/// A payload on its way in.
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

/// Without what it holds of the payload.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").finish_non_exhaustive()
    }
}

/// What is known of a payload at its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// Its SHA-256, where that was signed, so that nobody has to compute it again.
    pub sha256: Option<Digest>,
    /// What the trailers say that its checksums are. Whoever reads the data compares them.
    pub checksums: Vec<Checksum>,
}

impl Body {
    /// `chain` is there if the chunks are signed.
    pub(crate) fn new(payload: &Payload, chain: Option<Chain>) -> Self {
        Self(match payload {
            Payload::Unsigned => Framing::Plain,
            Payload::Signed(digest) => Framing::Hashed(Box::new((Context::new(&SHA256), *digest))),
            Payload::Chunked { bytes, trailers, .. } => {
                Framing::Chunks(Box::new(Chunks::new(*bytes, trailers.clone(), chain)))
            }
        })
    }

    /// The next piece of the payload in what arrived; `input` is moved behind what was read. `None` when all of it was.
    ///
    /// # Errors
    /// When this cannot be the announced payload any more. Nothing more is read then.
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

    /// To be called when the request's body has ended.
    ///
    /// # Errors
    /// When it was not the announced payload.
    pub fn finish(self) -> Result<Received, BodyError> {
        match self.0 {
            Framing::Plain => Ok(Received { sha256: None, checksums: Vec::new() }),
            Framing::Chunks(chunks) => Ok(Received { sha256: None, checksums: chunks.finish()? }),
            Framing::Hashed(hashed) => {
                let (context, signed) = *hashed;
                let found = Digest::copied(context.finish().as_ref());
                if found != signed {
                    return Err(BodyError::Hash { found, signed });
                }
                Ok(Received { sha256: Some(found), checksums: Vec::new() })
            }
        }
    }
}
