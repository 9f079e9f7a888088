//! The slow path for chunked responses: copies the body to correct its framing, or to remove it for an
//! HTTP/1.0 client.

use memchr::memchr;

use super::{Body, CHUNK_LINE_BYTES_MAX, State};
use crate::Fault;

impl Body {
    /// Like [`take`](Self::take), but tolerates white space after a chunk size and bare LF line ends. Appends
    /// the body to `output`, in canonical chunks if `is_chunked`, and returns how many bytes it consumed.
    ///
    /// # Errors
    /// If chunks or trailers are malformed in any other way.
    pub fn transcode(
        &mut self,
        received: &[u8],
        is_chunked: bool,
        output: &mut Vec<u8>,
    ) -> Result<usize, Fault> {
        let mut consumed = 0;
        loop {
            let rest = &received[consumed..];
            let is_data = self.is_in_data();
            let line = self.canonical_line(rest);
            let input = line.as_ref().map_or(rest, |(line, _)| line);
            let Some(bytes) = self.step(input)? else { return Ok(consumed) };
            if is_data || is_chunked {
                output.extend_from_slice(&input[..bytes]);
            }
            consumed += line.map_or(bytes, |(_, original)| original);
        }
    }

    /// The framing line at the start of `rest` in canonical form, and its original length.
    fn canonical_line(&self, rest: &[u8]) -> Option<(Vec<u8>, usize)> {
        match self.0 {
            State::ChunkLine => {
                let end = memchr(b'\n', &rest[..rest.len().min(CHUNK_LINE_BYTES_MAX)])?;
                let size = rest[..end].split(|byte| *byte == b';').next()?.trim_ascii_end();
                Some(([size, b"\r\n"].concat(), end + 1))
            }
            State::ChunkEnd | State::Trailers if rest.starts_with(b"\n") => Some((b"\r\n".to_vec(), 1)),
            _ => None,
        }
    }
}
