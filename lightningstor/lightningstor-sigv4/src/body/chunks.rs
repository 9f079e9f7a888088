//! An incremental decoder for `aws-chunked`.
//!
//! A chunk is `<hexadecimal size>[;chunk-signature=<signature>]\r\n<data>\r\n`. The last chunk is empty and
//! is followed by the trailers. Unlike AWS, the decoder accepts chunks below 8 KiB, because streaming clients
//! send them.

use super::{BodyError, Chain, trailers};
use crate::{Algorithm, Checksum, Digest};

/// The maximum size of a signed chunk, which may have to be buffered until its signature is verified. The AWS
/// and MinIO SDKs send 64 to 128 KiB.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// 16 digits, `;chunk-signature=`, a signature and a line break.
const HEAD_BYTES_MAX: usize = 16 + 17 + 64 + 2;

/// All of S3's checksum trailers together need less than a quarter of this.
const TRAILERS_BYTES_MAX: usize = 4096;

/// The position of the next byte in the framing.
#[derive(Clone, Copy, Debug)]
enum State {
    /// In a chunk's header line.
    Head,
    /// In unsigned data, with this many bytes remaining.
    Data(u64),
    /// In a signed chunk.
    Signed { size: usize, signature: Digest },
    /// In the line break after the data.
    LineBreak,
    /// After the last chunk.
    Trailers,
    /// After an error. All further input is rejected.
    Failed,
}

/// The location of the next piece of data.
enum Piece<'input> {
    Input(&'input [u8]),
    Buffered,
}

/// The decoder's state for one payload.
#[derive(Debug)]
pub(super) struct Chunks {
    /// `Some` if the chunks are signed.
    chain: Option<Chain>,
    declared_trailers: Vec<Algorithm>,
    /// The declared length minus the sizes of the chunks so far.
    remaining_bytes: u64,
    state: State,
    /// The partial current line, or the trailers received so far.
    line: Vec<u8>,
    /// The data so far of a signed chunk that arrives in several pieces.
    buffer: Vec<u8>,
}

impl Chunks {
    pub(super) fn new(bytes: u64, declared_trailers: Vec<Algorithm>, chain: Option<Chain>) -> Self {
        Self {
            chain,
            declared_trailers,
            remaining_bytes: bytes,
            state: State::Head,
            line: Vec::new(),
            buffer: Vec::new(),
        }
    }

    pub(super) fn decode<'body, 'input: 'body>(
        &'body mut self,
        input: &mut &'input [u8],
    ) -> Result<Option<&'body [u8]>, BodyError> {
        match self.advance(input) {
            Ok(None) => Ok(None),
            Ok(Some(Piece::Input(data))) => Ok(Some(data)),
            Ok(Some(Piece::Buffered)) => Ok(Some(&self.buffer)),
            Err(error) => {
                self.state = State::Failed;
                Err(error)
            }
        }
    }

    /// Checks that the payload is complete, and returns the checksums in its trailers.
    pub(super) fn finish(mut self) -> Result<Vec<Checksum>, BodyError> {
        match self.state {
            State::Trailers => trailers::read(&self.line, &self.declared_trailers, self.chain.as_mut()),
            State::Failed => Err(BodyError::Framing),
            _ => Err(BodyError::Length),
        }
    }

    fn advance<'input>(&mut self, input: &mut &'input [u8]) -> Result<Option<Piece<'input>>, BodyError> {
        while !input.is_empty() {
            match self.state {
                State::Head => self.read_head(input)?,
                State::Data(remaining) => return Ok(Some(self.read_data(remaining, input))),
                State::Signed { size, signature } => {
                    if let Some(piece) = self.read_signed(size, signature, input)? {
                        return Ok(Some(piece));
                    }
                }
                State::LineBreak => self.read_break(input)?,
                State::Trailers => self.read_trailers(input)?,
                State::Failed => return Err(BodyError::Framing),
            }
        }
        Ok(None)
    }

    fn read_head(&mut self, input: &mut &[u8]) -> Result<(), BodyError> {
        if !self.read_line(input)? {
            return Ok(());
        }
        let (size, signature) = parse_head(&self.line).ok_or(BodyError::Framing)?;
        self.line.clear();
        self.remaining_bytes = self.remaining_bytes.checked_sub(size).ok_or(BodyError::Length)?;
        if size == 0 && self.remaining_bytes > 0 {
            return Err(BodyError::Length);
        }
        self.state = match (&mut self.chain, signature) {
            (None, None) if size == 0 => State::Trailers,
            (None, None) => State::Data(size),
            (Some(chain), Some(signature)) if size == 0 => {
                chain.verify_chunk(b"", signature)?;
                State::Trailers
            }
            (Some(_), Some(signature)) => {
                let valid_size = usize::try_from(size).ok().filter(|size| *size <= CHUNK_BYTES_MAX);
                State::Signed { size: valid_size.ok_or(BodyError::ChunkSize { bytes: size })?, signature }
            }
            _ => return Err(BodyError::Framing),
        };
        Ok(())
    }

    fn read_data<'input>(&mut self, remaining: u64, input: &mut &'input [u8]) -> Piece<'input> {
        let data = take(input, usize::try_from(remaining).unwrap_or(usize::MAX));
        let remaining = remaining - data.len() as u64;
        self.state = if remaining == 0 { State::LineBreak } else { State::Data(remaining) };
        Piece::Input(data)
    }

    /// A chunk that arrived whole is not copied.
    fn read_signed<'input>(
        &mut self,
        size: usize,
        signature: Digest,
        input: &mut &'input [u8],
    ) -> Result<Option<Piece<'input>>, BodyError> {
        let chain = self.chain.as_mut().ok_or(BodyError::Framing)?;
        let piece = if self.buffer.is_empty() && input.len() >= size {
            let data = take(input, size);
            chain.verify_chunk(data, signature)?;
            Piece::Input(data)
        } else {
            self.buffer.reserve_exact(size - self.buffer.len());
            self.buffer.extend_from_slice(take(input, size - self.buffer.len()));
            if self.buffer.len() < size {
                return Ok(None);
            }
            chain.verify_chunk(&self.buffer, signature)?;
            Piece::Buffered
        };
        self.state = State::LineBreak;
        Ok(Some(piece))
    }

    fn read_break(&mut self, input: &mut &[u8]) -> Result<(), BodyError> {
        // The caller has consumed the buffered chunk by now.
        self.buffer.clear();
        if !self.read_line(input)? {
            return Ok(());
        }
        if self.line != b"\r\n" {
            return Err(BodyError::Framing);
        }
        self.line.clear();
        self.state = State::Head;
        Ok(())
    }

    /// Appends input to the current line. Returns whether the line is complete.
    fn read_line(&mut self, input: &mut &[u8]) -> Result<bool, BodyError> {
        let capacity = HEAD_BYTES_MAX - self.line.len();
        let end = input.iter().take(capacity).position(|byte| *byte == b'\n');
        self.line.extend_from_slice(take(input, end.map_or(capacity, |end| end + 1)));
        if end.is_none() && self.line.len() == HEAD_BYTES_MAX {
            Err(BodyError::Framing)
        } else {
            Ok(end.is_some())
        }
    }

    fn read_trailers(&mut self, input: &mut &[u8]) -> Result<(), BodyError> {
        if self.line.len() + input.len() > TRAILERS_BYTES_MAX {
            return Err(BodyError::Trailers);
        }
        self.line.extend_from_slice(std::mem::take(input));
        Ok(())
    }
}

/// Splits up to `size` bytes off the front of `input`.
fn take<'input>(input: &mut &'input [u8], size: usize) -> &'input [u8] {
    let (taken, rest) = input.split_at(size.min(input.len()));
    *input = rest;
    taken
}

fn parse_head(line: &[u8]) -> Option<(u64, Option<Digest>)> {
    let line = std::str::from_utf8(line.strip_suffix(b"\r\n")?).ok()?;
    let (size, signature) = match line.split_once(";chunk-signature=") {
        Some((size, signature)) => (size, Some(Digest::parse(signature)?)),
        None => (line, None),
    };
    let is_hex = size.bytes().all(|byte| byte.is_ascii_hexdigit());
    let size = u64::from_str_radix(size, 16).ok().filter(|_| is_hex)?;
    Some((size, signature))
}
