//! The data of a message while it passes: which of the bytes that arrive belong to it. Nothing is copied or changed.

mod parts;
mod transcode;

use httparse::{EMPTY_HEADER, Status};
use memchr::memchr;

pub use self::parts::Part;
use crate::{Fault, head, known_headers, name::Name};

/// A chunk's first line: its size, and extensions that nobody reads.
pub const CHUNK_LINE_BYTES_MAX: usize = 256;

/// All trailers of a message. Those of gRPC tell what went wrong, in as many bytes as its servers let pass.
pub const TRAILERS_BYTES_MAX: usize = 16 << 10;

/// Trailers of a message.
const TRAILERS_MAX: usize = 64;

/// Where the data behind a head ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// After so many bytes; none, if nothing says that there are any.
    Length(u64),
    /// Behind the last chunk and the trailers.
    Chunked,
    /// With the connection. Only answers can.
    UntilClose,
    /// What follows is another protocol, in both directions.
    Tunnel,
}

/// How much of a message's data is still to come.
///
/// ```
/// use fiberlb_http::{Body, Framing};
///
/// # fn main() -> Result<(), fiberlb_http::Fault> {
/// let mut body = Body::new(Framing::Chunked);
/// // The line of the next chunk is not complete: it stays in the buffer, and is offered again with what arrives next.
/// assert_eq!(body.take(b"3\r\nabc\r\n1")?, 8);
/// assert_eq!(body.take(b"11\r\nabcdefghijklmnopq\r\n0\r\n\r\nHTTP/1.1 200 OK")?, 28);
/// assert!(body.is_complete());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body(Place);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// In front of the last bytes; with none of them, behind the message.
    Last(u64),
    ChunkLine,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
}

impl Body {
    /// The data behind a head.
    pub fn new(framing: Framing) -> Self {
        Self(match framing {
            Framing::Length(bytes) => Place::Last(bytes),
            Framing::Chunked => Place::ChunkLine,
            Framing::UntilClose | Framing::Tunnel => Place::UntilClose,
        })
    }

    /// How many bytes of what has arrived belong to this message and can be passed on.
    ///
    /// Of chunked data, a line or trailers that have not arrived whole are left. The caller keeps them in front of what arrives
    /// next, so its buffer needs room for [`TRAILERS_BYTES_MAX`].
    ///
    /// # Errors
    /// If chunks or trailers are malformed, behind which nothing on the connection can be understood. What was in front of
    /// them in `arrived` is not to be passed on either.
    pub fn take(&mut self, arrived: &[u8]) -> Result<usize, Fault> {
        let mut taken = 0;
        while let Some(bytes) = self.step(&arrived[taken..])? {
            taken += bytes;
        }
        Ok(taken)
    }

    /// Whether the message is over.
    pub fn is_complete(&self) -> bool {
        self.0 == Place::Last(0)
    }

    /// Whether the message is whole if its connection ends here.
    pub fn may_end_here(&self) -> bool {
        self.is_complete() || self.0 == Place::UntilClose
    }

    /// Takes the next part of what is left, or of it what is there; `None` if that is nothing.
    fn step(&mut self, rest: &[u8]) -> Result<Option<usize>, Fault> {
        let (place, bytes) = match self.0 {
            Place::Last(left) => {
                let bytes = available(left, rest);
                (Place::Last(left - bytes as u64), bytes)
            }
            Place::Chunk(left) => {
                let bytes = available(left, rest);
                let left = left - bytes as u64;
                (if left == 0 { Place::ChunkEnd } else { Place::Chunk(left) }, bytes)
            }
            Place::UntilClose => (Place::UntilClose, rest.len()),
            Place::ChunkLine => match chunk_line(rest)? {
                Some((0, bytes)) => (Place::Trailers, bytes),
                Some((size, bytes)) => (Place::Chunk(size), bytes),
                None => return Ok(None),
            },
            Place::ChunkEnd => match rest {
                [b'\r', b'\n', ..] => (Place::ChunkLine, 2),
                [] | [b'\r'] => return Ok(None),
                _ => return Err(Fault::ChunkEnd),
            },
            Place::Trailers => match trailers(rest)? {
                Some(bytes) => (Place::Last(0), bytes),
                None => return Ok(None),
            },
        };
        self.0 = place;
        Ok((bytes > 0).then_some(bytes))
    }
}

/// How many of the bytes that are left are there.
fn available(left: u64, rest: &[u8]) -> usize {
    usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()))
}

/// The size of a chunk, and the length of the line that says so (RFC 9112 §7.1); `None` if it is not there whole.
fn chunk_line(rest: &[u8]) -> Result<Option<(u64, usize)>, Fault> {
    let window = &rest[..rest.len().min(CHUNK_LINE_BYTES_MAX)];
    let Some(end) = memchr(b'\n', window) else {
        return if window.len() < CHUNK_LINE_BYTES_MAX { Ok(None) } else { Err(Fault::ChunkLine) };
    };
    let line = window[..end].strip_suffix(b"\r").ok_or(Fault::ChunkLine)?;
    let (digits, extensions) = line.split_at(memchr(b';', line).unwrap_or(line.len()));
    let is_text = extensions.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    let size = known_headers::number(digits, 16).filter(|_| is_text).ok_or(Fault::ChunkLine)?;
    Ok(Some((size, end + 1)))
}

/// The length of the trailers and the empty line behind them; `None` if they are not there whole.
fn trailers(rest: &[u8]) -> Result<Option<usize>, Fault> {
    if rest.starts_with(b"\r\n") {
        return Ok(Some(2));
    }
    let window = &rest[..rest.len().min(TRAILERS_BYTES_MAX)];
    let mut room = [EMPTY_HEADER; TRAILERS_MAX];
    match httparse::parse_headers(window, &mut room) {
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

    /// Takes all at once, and byte by byte; both must agree.
    fn taken(framing: Framing, arrived: &str) -> Result<(usize, bool), Fault> {
        let mut body = Body::new(framing);
        let at_once = body.take(arrived.as_bytes()).map(|bytes| (bytes, body.is_complete()));
        let mut body = Body::new(framing);
        let (mut from, mut slowly) = (0, Ok(()));
        for end in 1..=arrived.len() {
            slowly =
                slowly.and_then(|()| body.take(&arrived.as_bytes()[from..end]).map(|bytes| from += bytes));
        }
        assert_eq!(slowly.map(|()| (from, body.is_complete())), at_once, "{arrived:?}");
        at_once
    }

    #[test]
    fn data_of_known_length_ends_after_it() {
        assert_eq!(taken(Framing::Length(3), "abcdef"), Ok((3, true)));
        assert_eq!(taken(Framing::Length(7), "abcdef"), Ok((6, false)));
        assert_eq!(taken(Framing::Length(0), "abcdef"), Ok((0, true)));
        assert_eq!(taken(Framing::UntilClose, "abcdef"), Ok((6, false)));
    }

    #[test]
    fn only_a_whole_message_may_end_with_its_connection() {
        assert!(Body::new(Framing::UntilClose).may_end_here());
        assert!(Body::new(Framing::Length(0)).may_end_here());
        assert!(!Body::new(Framing::Length(1)).may_end_here());
        assert!(!Body::new(Framing::Chunked).may_end_here());
    }

    #[test]
    fn chunks_end_behind_their_trailers() {
        for whole in [
            "0\r\n\r\n",
            "3\r\nabc\r\n0\r\n\r\n",
            "0003\r\nabc\r\n000\r\n\r\n",
            "A\r\n0\r\n\r\n0\r\n\r\n\r\n0\r\n\r\n",
            "3;name=value;other=\"a b\"\r\nabc\r\n0;last\r\n\r\n",
            "0\r\nServer-Timing: a;dur=1\r\nX-Sum: 1\r\n\r\n",
        ] {
            assert_eq!(
                taken(Framing::Chunked, &format!("{whole}GET / ")),
                Ok((whole.len(), true)),
                "{whole:?}"
            );
        }
    }

    #[test]
    fn what_is_not_whole_is_left() {
        assert_eq!(taken(Framing::Chunked, "3\r\nab"), Ok((5, false)));
        assert_eq!(taken(Framing::Chunked, "3\r\nabc\r"), Ok((6, false)));
        assert_eq!(taken(Framing::Chunked, "3\r\nabc\r\n1;a"), Ok((8, false)));
        assert_eq!(taken(Framing::Chunked, "0\r\nX-Sum: 1\r\n"), Ok((3, false)));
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
            assert_eq!(taken(Framing::Chunked, line), Err(Fault::ChunkLine), "{line:?}");
        }
        for data in ["3\r\nabcd\r\n", "3\r\nabc\n0\r\n\r\n", "3\r\nabc\rX", "3\r\nabc0\r\n\r\n"] {
            assert_eq!(taken(Framing::Chunked, data), Err(Fault::ChunkEnd), "{data:?}");
        }
    }

    #[test]
    fn trailers_that_would_change_the_head_are_refused() {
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
            assert_eq!(taken(Framing::Chunked, &data), Err(Fault::Trailers), "{data:?}");
        }
    }
}
