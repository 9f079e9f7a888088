//! The data of a message that comes over HTTP/2, written as HTTP/1.1.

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

use super::{Trailers, broken, invalid, queue::Queue, requests::is_trimmed};

#[derive(Debug)]
pub(super) struct Incoming {
    stream: RecvStream,
    /// Where HTTP/1.1 has it end. Of a known length, it is what is left.
    framing: Framing,
    /// The last data of a known length. It waits for END_STREAM: who has it all would let the stream go, and take back a request or an answer
    /// that is whole.
    last: Bytes,
    has_ended: bool,
    /// What a client has sent of them.
    trailers: Option<Rc<Trailers>>,
    /// The trailers were refused.
    is_malformed: bool,
}

impl Incoming {
    pub(super) fn new(stream: RecvStream, framing: Framing, trailers: Option<Rc<Trailers>>) -> Self {
        Self { stream, framing, last: Bytes::new(), has_ended: false, trailers, is_malformed: false }
    }

    pub(super) fn is_malformed(&self) -> bool {
        self.is_malformed
    }

    /// Reads the queue, and then as much as is there and fits, so that small frames go on together. It reads nothing if nothing comes any more.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        queue: &mut Queue,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = room.remaining();
        loop {
            queue.read(room);
            if room.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            match self.poll_more(cx, queue) {
                Poll::Ready(Ok(true)) => {}
                // An end or an error is still there at the next call.
                _ if room.remaining() < before => return Poll::Ready(Ok(())),
                nothing => return nothing.map_ok(|_is_more| ()),
            }
        }
    }

    /// Waits for more, and writes it into the queue; false if nothing comes any more.
    fn poll_more(&mut self, cx: &mut Context<'_>, queue: &mut Queue) -> Poll<io::Result<bool>> {
        while !self.has_ended {
            let Some(data) = ready!(self.stream.poll_data(cx)).transpose().map_err(broken)? else {
                ready!(self.poll_last(cx, queue))?;
                self.has_ended = true;
                return Poll::Ready(Ok(!queue.is_empty()));
            };
            // One frame lies here at most, until it is read.
            self.stream.flow_control().release_capacity(data.len()).map_err(broken)?;
            if self.take(data, queue) {
                return Poll::Ready(Ok(true));
            }
        }
        Poll::Ready(Ok(false))
    }

    /// Writes data; false if there is nothing to read yet.
    fn take(&mut self, data: Bytes, queue: &mut Queue) -> bool {
        if data.is_empty() {
            return false;
        }
        match &mut self.framing {
            Framing::Chunked => {
                queue.push(format!("{:x}\r\n", data.len()));
                queue.push(data);
                queue.push(&b"\r\n"[..]);
            }
            Framing::Length(left) => {
                // The library refuses more than was announced.
                *left = left.saturating_sub(data.len() as u64);
                if *left == 0 && !self.stream.is_end_stream() {
                    self.last = data;
                    return false;
                }
                queue.push(data);
            }
            Framing::UntilClose | Framing::Tunnel => queue.push(data),
        }
        true
    }

    /// Writes what comes behind the data.
    fn poll_last(&mut self, cx: &mut Context<'_>, queue: &mut Queue) -> Poll<io::Result<()>> {
        let trailers = ready!(self.stream.poll_trailers(cx)).map_err(broken)?;
        self.is_malformed |= trailers.as_ref().is_some_and(|trailers| !self.are_sound(trailers));
        if self.is_malformed {
            return Poll::Ready(Err(invalid("the trailers are malformed")));
        }
        if self.framing == Framing::Chunked {
            queue.push(end(&trailers.unwrap_or_default()));
        } else if !self.last.is_empty() {
            queue.push(mem::take(&mut self.last));
        }
        Poll::Ready(Ok(()))
    }

    fn are_sound(&self, trailers: &HeaderMap) -> bool {
        let are_all = |sent: &Rc<Trailers>| sent.are_all(self.stream.stream_id().as_u32(), trailers.len());
        // Members' trailers are trimmed instead: gRPC servers send messages that end in a space.
        self.trailers.as_ref().is_none_or(|sent| are_all(sent) && trailers.values().all(is_trimmed))
    }
}

/// The last chunk, and trailers without those that would mean something to the next hop.
fn end(trailers: &HeaderMap) -> Vec<u8> {
    let mut text = b"0\r\n".to_vec();
    for (name, value) in trailers.iter().filter(|(name, _)| Body::may_trail(name.as_str())) {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes().trim_ascii(), b"\r\n"] {
            text.extend_from_slice(part);
        }
    }
    text.extend_from_slice(b"\r\n");
    text
}
