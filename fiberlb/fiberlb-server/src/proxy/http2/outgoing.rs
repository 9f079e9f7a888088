//! The data of a message that is written as HTTP/1.1, and goes over HTTP/2.

use std::{
    io,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fiberlb_http::{Body, Framing, Part};
use h2::{Reason, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{broken, invalid};

/// Data of one frame. With its head it fills a record of TLS, and every peer takes as much.
const FRAME_BYTES_MAX: usize = (16 << 10) - 9;

#[derive(Debug)]
pub(super) struct Outgoing {
    stream: SendStream<Bytes>,
    body: Body,
    has_ended: bool,
}

impl Outgoing {
    /// What follows a head. If that is nothing, the stream has ended with it.
    pub(super) fn new(stream: SendStream<Bytes>, framing: Framing) -> Self {
        let body = Body::new(framing);
        let has_ended = body.is_complete();
        Self { stream, body, has_ended }
    }

    /// Takes as much as can go at once.
    pub(super) fn take(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut taken = 0;
        while taken < data.len() {
            let bytes = self.take_frame(&data[taken..])?;
            if bytes == 0 {
                return Ok(taken);
            }
            taken += bytes;
        }
        if !self.has_ended {
            // What was reserved for the framing of HTTP/1.1 is for other streams.
            self.stream.reserve_capacity(0);
        }
        Ok(taken)
    }

    /// Takes what fits into one frame. Small chunks share it, as each frame costs far more memory than their data.
    fn take_frame(&mut self, data: &[u8]) -> io::Result<usize> {
        let wanted = data.len().min(FRAME_BYTES_MAX);
        self.stream.reserve_capacity(wanted);
        let room = self.stream.capacity().min(wanted);
        let (mut frame, mut trailers, mut taken) = (Vec::with_capacity(room), HeaderMap::new(), 0);
        while taken < data.len() {
            let mut rest = &data[taken..];
            if self.body.is_in_data() {
                rest = &rest[..rest.len().min(room - frame.len())];
                if rest.is_empty() {
                    break;
                }
            }
            let part = self.body.take_part(rest).map_err(invalid)?;
            let (part, bytes) = part.ok_or_else(|| invalid("data after the end of the message"))?;
            match part {
                Part::Framing => {}
                Part::Data => frame.extend_from_slice(&rest[..bytes]),
                Part::Trailers => trailers = read_trailers(&rest[..bytes])?,
            }
            taken += bytes;
        }
        self.send(frame, trailers, self.body.is_complete())?;
        Ok(taken)
    }

    /// Takes some data as soon as any can go.
    pub(super) fn poll_take(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let taken = self.take(data)?;
            if taken > 0 || data.is_empty() {
                return Poll::Ready(Ok(taken));
            }
            match ready!(self.stream.poll_capacity(cx)) {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(broken(error))),
                None => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        }
    }

    /// Sends data, and what ends the message if this is the last of it.
    fn send(&mut self, data: Vec<u8>, trailers: HeaderMap, is_last: bool) -> io::Result<()> {
        self.has_ended = is_last;
        let ends_with_data = is_last && trailers.is_empty();
        if ends_with_data || !data.is_empty() {
            self.stream.send_data(data.into(), ends_with_data).map_err(broken)?;
        }
        if trailers.is_empty() { Ok(()) } else { self.stream.send_trailers(trailers).map_err(broken) }
    }

    /// Nothing more comes. That may be how the message ends; otherwise it is left without an end.
    pub(super) fn end(&mut self) -> io::Result<()> {
        if self.has_ended || !self.body.may_end_here() {
            return Ok(());
        }
        self.send(Vec::new(), HeaderMap::new(), true)
    }

    /// Ends a message that is not whole: in an error, or with trailers that tell of one.
    pub(super) fn break_off(&mut self, trailers: Option<HeaderMap>) {
        if self.has_ended {
            return;
        }
        match trailers.map(|trailers| self.send(Vec::new(), trailers, true)) {
            Some(Ok(())) => {}
            _ => self.reset(Reason::INTERNAL_ERROR),
        }
    }

    /// Ends the stream in an error.
    pub(super) fn reset(&mut self, reason: Reason) {
        self.stream.send_reset(reason);
    }

    /// Fails if the other side wants no more of it. Otherwise the task is woken when that is so.
    pub(super) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.has_ended {
            return Ok(());
        }
        match self.stream.poll_reset(cx) {
            Poll::Pending => Ok(()),
            Poll::Ready(reset) => Err(broken(reset.map_or_else(|error| error, h2::Error::from))),
        }
    }
}

fn read_trailers(part: &[u8]) -> io::Result<HeaderMap> {
    let mut trailers = HeaderMap::new();
    for (name, value) in Body::trailers(part) {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(invalid)?;
        trailers.append(name, HeaderValue::from_bytes(value).map_err(invalid)?);
    }
    Ok(trailers)
}
