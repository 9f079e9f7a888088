//! Decodes HTTP/2 requests with the `h2` crate, in memory and without a runtime.

use std::{
    collections::BTreeMap,
    io, mem,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

use http::request::Parts;
use tokio::io::{self as async_io, AsyncRead, ReadBuf};

/// The client's preface and an empty SETTINGS frame.
pub(super) const HANDSHAKE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Returns the requests that `h2` accepts, by stream ID.
pub(super) fn decode(frames: &[Vec<u8>]) -> BTreeMap<u32, Parts> {
    let mut context = Context::from_waker(Waker::noop());
    let reader = FrameReader { current: HANDSHAKE, frames, is_paused: false };
    let handshake = pin!(h2::server::handshake(async_io::join(reader, async_io::sink())));
    let mut requests = BTreeMap::new();
    let Poll::Ready(Ok(mut connection)) = handshake.poll(&mut context) else { return requests };
    // Dropping these would reset their streams.
    let mut responders = Vec::new();
    for _ in 0..frames.len() + 2 {
        match connection.poll_accept(&mut context) {
            Poll::Ready(Some(Ok((request, responder)))) => {
                requests.insert(responder.stream_id().as_u32(), request.into_parts().0);
                responders.push(responder);
            }
            Poll::Ready(_) => break,
            Poll::Pending => {}
        }
    }
    requests
}

/// Pauses before each frame, so that `h2` yields a request before a later frame ends the connection.
struct FrameReader<'a> {
    current: &'a [u8],
    frames: &'a [Vec<u8>],
    is_paused: bool,
}

impl AsyncRead for FrameReader<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.current.is_empty() {
            if !mem::replace(&mut self.is_paused, true) {
                return Poll::Pending;
            }
            let Some(frame) = self.frames.split_off_first() else { return Poll::Pending };
            self.current = frame;
            self.is_paused = false;
        }
        let (data, rest) = self.current.split_at(self.current.len().min(buffer.remaining()));
        buffer.put_slice(data);
        self.current = rest;
        Poll::Ready(Ok(()))
    }
}
