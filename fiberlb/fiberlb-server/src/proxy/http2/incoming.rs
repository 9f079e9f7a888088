//! Converts a received HTTP/2 body to HTTP/1.1.

use std::{
    io, mem,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fiberlb_http::{Body, Framing};
use h2::RecvStream;
use http::HeaderMap;
use tokio::io::ReadBuf;

use super::{TrailerCounts, invalid_data, queue::Queue, requests::is_trimmed, to_io_error};

#[derive(Debug)]
pub(super) struct Incoming {
    stream: RecvStream,
    /// The HTTP/1.1 framing. `Framing::Length` holds the remaining length.
    framing: Framing,
    /// The final data of a fixed-length body, held back until END_STREAM. Otherwise the reader would drop the
    /// stream early and so reset a complete message.
    final_data: Bytes,
    has_ended: bool,
    /// The trailer counts of a client connection. `None` for members.
    trailers: Option<Rc<TrailerCounts>>,
    /// The trailers were rejected.
    is_malformed: bool,
}

impl Incoming {
    pub(super) fn new(stream: RecvStream, framing: Framing, trailers: Option<Rc<TrailerCounts>>) -> Self {
        Self { stream, framing, final_data: Bytes::new(), has_ended: false, trailers, is_malformed: false }
    }

    pub(super) fn is_malformed(&self) -> bool {
        self.is_malformed
    }

    /// Reads the queue and then all available data that fits, so that small frames are coalesced. Reads
    /// nothing at the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        queue: &mut Queue,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let initial_capacity = buf.remaining();
        loop {
            queue.read(buf);
            if buf.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            match self.poll_more(cx, queue) {
                Poll::Ready(Ok(true)) => {}
                // The next call reports the end of the stream or the error again.
                _ if buf.remaining() < initial_capacity => return Poll::Ready(Ok(())),
                poll => return poll.map_ok(|_has_more| ()),
            }
        }
    }

    /// Waits for more data and queues it. Returns false at the end of the stream.
    fn poll_more(&mut self, cx: &mut Context<'_>, queue: &mut Queue) -> Poll<io::Result<bool>> {
        while !self.has_ended {
            let Some(data) = ready!(self.stream.poll_data(cx)).transpose().map_err(to_io_error)? else {
                ready!(self.poll_end_of_body(cx, queue))?;
                self.has_ended = true;
                return Poll::Ready(Ok(!queue.is_empty()));
            };
            // Releasing capacity now is safe, because at most one unread frame is queued.
            self.stream.flow_control().release_capacity(data.len()).map_err(to_io_error)?;
            if self.enqueue(data, queue) {
                return Poll::Ready(Ok(true));
            }
        }
        Poll::Ready(Ok(false))
    }

    /// Queues data with HTTP/1.1 framing. Returns false if nothing was queued.
    fn enqueue(&mut self, data: Bytes, queue: &mut Queue) -> bool {
        if data.is_empty() {
            return false;
        }
        match &mut self.framing {
            Framing::Chunked => {
                queue.push(format!("{:x}\r\n", data.len()));
                queue.push(data);
                queue.push(&b"\r\n"[..]);
            }
            Framing::Length(remaining) => {
                // `h2` rejects data beyond the `Content-Length`.
                *remaining = remaining.saturating_sub(data.len() as u64);
                if *remaining == 0 && !self.stream.is_end_stream() {
                    self.final_data = data;
                    return false;
                }
                queue.push(data);
            }
            Framing::UntilClose | Framing::Tunnel => queue.push(data),
        }
        true
    }

    /// Queues the end of the body: the last chunk with the trailers, or the data that was held back.
    fn poll_end_of_body(&mut self, cx: &mut Context<'_>, queue: &mut Queue) -> Poll<io::Result<()>> {
        let trailers = ready!(self.stream.poll_trailers(cx)).map_err(to_io_error)?;
        self.is_malformed |= trailers.as_ref().is_some_and(|trailers| !self.are_trailers_valid(trailers));
        if self.is_malformed {
            return Poll::Ready(Err(invalid_data("the trailers are malformed")));
        }
        if self.framing == Framing::Chunked {
            queue.push(encode_last_chunk(&trailers.unwrap_or_default()));
        } else if !self.final_data.is_empty() {
            queue.push(mem::take(&mut self.final_data));
        }
        Poll::Ready(Ok(()))
    }

    fn are_trailers_valid(&self, trailers: &HeaderMap) -> bool {
        let matches_count = |counter: &Rc<TrailerCounts>| {
            counter.matches_count(self.stream.stream_id().as_u32(), trailers.len())
        };
        // Members' trailers are trimmed instead: gRPC servers send messages that end in a space.
        self.trailers
            .as_ref()
            .is_none_or(|counter| matches_count(counter) && trailers.values().all(is_trimmed))
    }
}

/// Encodes the last chunk and the trailers, omitting fields that are not allowed in trailers.
fn encode_last_chunk(trailers: &HeaderMap) -> Vec<u8> {
    let mut text = b"0\r\n".to_vec();
    for (name, value) in trailers.iter().filter(|(name, _)| Body::may_trail(name.as_str())) {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes().trim_ascii(), b"\r\n"] {
            text.extend_from_slice(part);
        }
    }
    text.extend_from_slice(b"\r\n");
    text
}
