//! Tracks which received bytes belong to a message's body, without copying or changing them.

mod parts;
mod transcode;

use httparse::{EMPTY_HEADER, Status};
use memchr::memchr;

pub use self::parts::Part;
use crate::{Fault, head, known_headers, name::Name};

/// The maximum length of a chunk's size line, including extensions, which are ignored.
pub const CHUNK_LINE_BYTES_MAX: usize = 256;

/// The maximum total size of a message's trailers. gRPC puts error details there, so this matches what gRPC
/// servers allow.
pub const TRAILERS_BYTES_MAX: usize = 16 << 10;

/// The maximum number of trailer fields.
const TRAILERS_MAX: usize = 64;

/// How the end of a message's body is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// The body has this many bytes. Zero if the message has no body.
    Length(u64),
    /// The body ends after the last chunk and the trailers.
    Chunked,
    /// The body ends when the connection closes. Only valid for responses.
    UntilClose,
    /// The connection switches to another protocol in both directions.
    Tunnel,
}

/// The parser state of a message body.
///
/// ```
/// use fiberlb_http::{Body, Framing};
///
/// # fn main() -> Result<(), fiberlb_http::Fault> {
/// let mut body = Body::new(Framing::Chunked);
/// // The next size line is incomplete. It stays in the buffer and is passed again with more input.
/// assert_eq!(body.take(b"3\r\nabc\r\n1")?, 8);
/// assert_eq!(body.take(b"11\r\nabcdefghijklmnopq\r\n0\r\n\r\nHTTP/1.1 200 OK")?, 28);
/// assert!(body.is_complete());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body(State);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// This many bytes remain. Zero means that the message is complete.
    Remaining(u64),
    ChunkLine,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
}

impl Body {
    /// Starts parsing a body with the given framing.
    pub fn new(framing: Framing) -> Self {
        Self(match framing {
            Framing::Length(bytes) => State::Remaining(bytes),
            Framing::Chunked => State::ChunkLine,
            Framing::UntilClose | Framing::Tunnel => State::UntilClose,
        })
    }

    /// Returns how many bytes of `input` belong to this body and can be forwarded.
    ///
    /// In a chunked body, an incomplete size line or trailer section is not consumed. The caller must pass it
    /// again with the following input, so its buffer must hold at least [`TRAILERS_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// If a chunk or the trailers are malformed. The connection is then unusable, and the earlier bytes of
    /// `input` must not be forwarded either.
    pub fn take(&mut self, input: &[u8]) -> Result<usize, Fault> {
        let mut consumed = 0;
        while let Some(bytes) = self.step(&input[consumed..])? {
            consumed += bytes;
        }
        Ok(consumed)
    }

    /// Whether the whole body has been consumed.
    pub fn is_complete(&self) -> bool {
        self.0 == State::Remaining(0)
    }

    /// Whether closing the connection now would leave the message complete.
    pub fn may_end_here(&self) -> bool {
        self.is_complete() || self.0 == State::UntilClose
    }

    /// Consumes the next framing element or the available data. Returns its length, or `None` if no progress
    /// is possible.
    fn step(&mut self, rest: &[u8]) -> Result<Option<usize>, Fault> {
        let (state, bytes) = match self.0 {
            State::Remaining(remaining) => {
                let bytes = available(remaining, rest);
                (State::Remaining(remaining - bytes as u64), bytes)
            }
            State::Chunk(remaining) => {
                let bytes = available(remaining, rest);
                let remaining = remaining - bytes as u64;
                (if remaining == 0 { State::ChunkEnd } else { State::Chunk(remaining) }, bytes)
            }
            State::UntilClose => (State::UntilClose, rest.len()),
            State::ChunkLine => match chunk_line(rest)? {
                Some((0, bytes)) => (State::Trailers, bytes),
                Some((size, bytes)) => (State::Chunk(size), bytes),
                None => return Ok(None),
            },
            State::ChunkEnd => match rest {
                [b'\r', b'\n', ..] => (State::ChunkLine, 2),
                [] | [b'\r'] => return Ok(None),
                _ => return Err(Fault::ChunkEnd),
            },
            State::Trailers => match trailers(rest)? {
                Some(bytes) => (State::Remaining(0), bytes),
                None => return Ok(None),
            },
        };
        self.0 = state;
        Ok((bytes > 0).then_some(bytes))
    }
}

/// How many of the `remaining` bytes are in the buffer.
fn available(remaining: u64, rest: &[u8]) -> usize {
    usize::try_from(remaining).map_or(rest.len(), |remaining| remaining.min(rest.len()))
}

/// Parses a chunk's size line (RFC 9112 §7.1). Returns the size and the line's length, or `None` if the line
/// is incomplete.
fn chunk_line(rest: &[u8]) -> Result<Option<(u64, usize)>, Fault> {
    let window = &rest[..rest.len().min(CHUNK_LINE_BYTES_MAX)];
    let Some(end) = memchr(b'\n', window) else {
        return if window.len() < CHUNK_LINE_BYTES_MAX { Ok(None) } else { Err(Fault::ChunkLine) };
    };
    let line = window[..end].strip_suffix(b"\r").ok_or(Fault::ChunkLine)?;
    let (digits, extensions) = line.split_at(memchr(b';', line).unwrap_or(line.len()));
    let is_text = extensions.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    let size = known_headers::parse_number(digits, 16).filter(|_| is_text).ok_or(Fault::ChunkLine)?;
    Ok(Some((size, end + 1)))
}

/// The length of the trailers including the final empty line, or `None` if they are incomplete.
fn trailers(rest: &[u8]) -> Result<Option<usize>, Fault> {
    if rest.starts_with(b"\r\n") {
        return Ok(Some(2));
    }
    let window = &rest[..rest.len().min(TRAILERS_BYTES_MAX)];
    let mut header_slots = [EMPTY_HEADER; TRAILERS_MAX];
    match httparse::parse_headers(window, &mut header_slots) {
        Ok(Status::Complete((end, headers)))
            if head::has_strict_breaks(&window[..end], headers)
                && headers.iter().all(|header| Name::may_trail(header.name)) =>
        {
            Ok(Some(end))
        }
        Ok(Status::Partial) if window.len() < TRAILERS_BYTES_MAX => Ok(None),
        _ => Err(Fault::Trailers),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the input both at once and byte by byte, and asserts that the results agree.
    fn consume(framing: Framing, input: &str) -> Result<(usize, bool), Fault> {
        let mut body = Body::new(framing);
        let single_read = body.take(input.as_bytes()).map(|bytes| (bytes, body.is_complete()));
        let mut body = Body::new(framing);
        let mut from = 0;
        let mut bytewise = Ok(());
        for end in 1..=input.len() {
            bytewise =
                bytewise.and_then(|()| body.take(&input.as_bytes()[from..end]).map(|bytes| from += bytes));
        }
        assert_eq!(bytewise.map(|()| (from, body.is_complete())), single_read, "{input:?}");
        single_read
    }

    #[test]
    fn fixed_length_body_ends_at_its_length() {
        assert_eq!(consume(Framing::Length(3), "abcdef"), Ok((3, true)));
        assert_eq!(consume(Framing::Length(7), "abcdef"), Ok((6, false)));
        assert_eq!(consume(Framing::Length(0), "abcdef"), Ok((0, true)));
        assert_eq!(consume(Framing::UntilClose, "abcdef"), Ok((6, false)));
    }

    #[test]
    fn close_is_valid_only_for_complete_or_close_delimited_body() {
        assert!(Body::new(Framing::UntilClose).may_end_here());
        assert!(Body::new(Framing::Length(0)).may_end_here());
        assert!(!Body::new(Framing::Length(1)).may_end_here());
        assert!(!Body::new(Framing::Chunked).may_end_here());
    }

    #[test]
    fn chunked_body_ends_after_trailers() {
        for encoded in [
            "0\r\n\r\n",
            "3\r\nabc\r\n0\r\n\r\n",
            "0003\r\nabc\r\n000\r\n\r\n",
            "A\r\n0\r\n\r\n0\r\n\r\n\r\n0\r\n\r\n",
            "3;name=value;other=\"a b\"\r\nabc\r\n0;last\r\n\r\n",
            "0\r\nServer-Timing: a;dur=1\r\nX-Sum: 1\r\n\r\n",
        ] {
            assert_eq!(
                consume(Framing::Chunked, &format!("{encoded}GET / ")),
                Ok((encoded.len(), true)),
                "{encoded:?}"
            );
        }
    }

    #[test]
    fn incomplete_framing_is_not_consumed() {
        assert_eq!(consume(Framing::Chunked, "3\r\nab"), Ok((5, false)));
        assert_eq!(consume(Framing::Chunked, "3\r\nabc\r"), Ok((6, false)));
        assert_eq!(consume(Framing::Chunked, "3\r\nabc\r\n1;a"), Ok((8, false)));
        assert_eq!(consume(Framing::Chunked, "0\r\nX-Sum: 1\r\n"), Ok((3, false)));
    }

    #[test]
    fn malformed_chunks_are_refused() {
        let long = format!("1;{}\r\na", "a".repeat(CHUNK_LINE_BYTES_MAX));
        for line in [
            "\r\n",
            ";a\r\n",
            "g\r\n",
            "0x3\r\n",
            "-3\r\n",
            "+3\r\n",
            " 3\r\n",
            "3 \r\n",
            "3 ;a\r\n",
            "3\n",
            "3;a\n",
            "3;a\rb\r\n",
            "3;a\0\r\n",
            "3\r\r\n",
            "8000000000000000\r\n",
            "10000000000000003\r\n",
            long.as_str(),
        ] {
            assert_eq!(consume(Framing::Chunked, line), Err(Fault::ChunkLine), "{line:?}");
        }
        for data in ["3\r\nabcd\r\n", "3\r\nabc\n0\r\n\r\n", "3\r\nabc\rX", "3\r\nabc0\r\n\r\n"] {
            assert_eq!(consume(Framing::Chunked, data), Err(Fault::ChunkEnd), "{data:?}");
        }
    }

    #[test]
    fn forbidden_or_malformed_trailers_are_rejected() {
        let long = format!("a: {}\r\n", "a".repeat(TRAILERS_BYTES_MAX));
        let many = "a: 1\r\n".repeat(TRAILERS_MAX + 1);
        for trailers in [
            "Content-Length: 5\r\n",
            "transfer_encoding: chunked\r\n",
            "X-Forwarded-For: 10.0.0.1\r\n",
            "X-SSL-Client-CN: \"ada\"\r\n",
            "x_ssl_client_verify: 0\r\n",
            "a : 1\r\n",
            "a: 1\r\n b\r\n",
            "a: 1\n",
            "a\r\n",
            "\n",
            long.as_str(),
            many.as_str(),
        ] {
            let data = format!("0\r\n{trailers}\r\n");
            assert_eq!(consume(Framing::Chunked, &data), Err(Fault::Trailers), "{data:?}");
        }
    }
}
