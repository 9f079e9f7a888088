//! Sends an HTTP/1.1 body over an HTTP/2 stream.

use std::{
    io,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fiberlb_http::{Body, Framing, Part};
use h2::{Reason, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{invalid_data, to_io_error};

/// The maximum frame payload. With its header it fills one TLS record, and every peer accepts this size.
const FRAME_BYTES_MAX: usize = (16 << 10) - 9;

#[derive(Debug)]
pub(super) struct Outgoing {
    stream: SendStream<Bytes>,
    body: Body,
    has_ended: bool,
}

impl Outgoing {
    /// Wraps a stream whose headers have been sent, with END_STREAM if the body is empty.
    pub(super) fn new(stream: SendStream<Bytes>, framing: Framing) -> Self {
        let body = Body::new(framing);
        let has_ended = body.is_complete();
        Self { stream, body, has_ended }
    }

    /// Sends as much as flow control allows, and returns the number of bytes consumed.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut consumed = 0;
        while consumed < data.len() {
            let bytes = self.write_frame(&data[consumed..])?;
            if bytes == 0 {
                return Ok(consumed);
            }
            consumed += bytes;
        }
        if !self.has_ended {
            // Release the capacity reserved for HTTP/1.1 framing bytes to other streams.
            self.stream.reserve_capacity(0);
        }
        Ok(consumed)
    }

    /// Sends one frame. Small chunks are coalesced, because a frame's memory overhead far exceeds their data.
    fn write_frame(&mut self, data: &[u8]) -> io::Result<usize> {
        let requested = data.len().min(FRAME_BYTES_MAX);
        self.stream.reserve_capacity(requested);
        let capacity = self.stream.capacity().min(requested);
        let mut frame = Vec::with_capacity(capacity);
        let mut trailers = HeaderMap::new();
        let mut consumed = 0;
        while consumed < data.len() {
            let mut rest = &data[consumed..];
            if self.body.is_in_data() {
                rest = &rest[..rest.len().min(capacity - frame.len())];
                if rest.is_empty() {
                    break;
                }
            }
            let part = self.body.take_part(rest).map_err(invalid_data)?;
            let (part, bytes) = part.ok_or_else(|| invalid_data("data after the end of the message"))?;
            match part {
                Part::Framing => {}
                Part::Data => frame.extend_from_slice(&rest[..bytes]),
                Part::Trailers => trailers = read_trailers(&rest[..bytes])?,
            }
            consumed += bytes;
        }
        self.send(frame, trailers, self.body.is_complete())?;
        Ok(consumed)
    }

    /// Sends some of `data`, waiting for flow control capacity if necessary.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let consumed = self.write(data)?;
            if consumed > 0 || data.is_empty() {
                return Poll::Ready(Ok(consumed));
            }
            match ready!(self.stream.poll_capacity(cx)) {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(to_io_error(error))),
                None => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        }
    }

    /// Sends data and trailers, and ends the stream if `is_last`.
    fn send(&mut self, data: Vec<u8>, trailers: HeaderMap, is_last: bool) -> io::Result<()> {
        self.has_ended = is_last;
        let ends_with_data = is_last && trailers.is_empty();
        if ends_with_data || !data.is_empty() {
            self.stream.send_data(data.into(), ends_with_data).map_err(to_io_error)?;
        }
        if trailers.is_empty() { Ok(()) } else { self.stream.send_trailers(trailers).map_err(to_io_error) }
    }

    /// Handles EOF. Ends the stream only if the body may end here, so that a truncated body never gets
    /// END_STREAM.
    pub(super) fn end(&mut self) -> io::Result<()> {
        if self.has_ended || !self.body.may_end_here() {
            return Ok(());
        }
        self.send(Vec::new(), HeaderMap::new(), true)
    }

    /// Aborts an incomplete message with the given error trailers, or else with a reset.
    pub(super) fn abort(&mut self, trailers: Option<HeaderMap>) {
        if self.has_ended {
            return;
        }
        match trailers.map(|trailers| self.send(Vec::new(), trailers, true)) {
            Some(Ok(())) => {}
            _ => self.reset(Reason::INTERNAL_ERROR),
        }
    }

    pub(super) fn reset(&mut self, reason: Reason) {
        self.stream.send_reset(reason);
    }

    /// Fails if the peer has reset the stream. Otherwise registers the task to be woken on a reset.
    pub(super) fn check_reset(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.has_ended {
            return Ok(());
        }
        match self.stream.poll_reset(cx) {
            Poll::Pending => Ok(()),
            Poll::Ready(reset) => Err(to_io_error(reset.map_or_else(|error| error, h2::Error::from))),
        }
    }
}

fn read_trailers(part: &[u8]) -> io::Result<HeaderMap> {
    let mut trailers = HeaderMap::new();
    for (name, value) in Body::trailers(part) {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(invalid_data)?;
        trailers.append(name, HeaderValue::from_bytes(value).map_err(invalid_data)?);
    }
    Ok(trailers)
}
