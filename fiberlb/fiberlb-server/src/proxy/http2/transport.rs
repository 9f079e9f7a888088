//! The transport of an HTTP/2 connection: a plain or TLS socket, plus any bytes already read.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::{
    Budget, TrailerCounts,
    frames::{FramePart, FrameScanner, SETTINGS},
    invalid_data,
    path_filter::PathFilter,
};
use crate::proxy::{buffer::Buffer, stream::Stream, timer::Timer, transport::Transport};

/// The connection preface, which a client sends before its first frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long to wait for the client to close its side.
const LINGER_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(in crate::proxy) struct Http2Transport {
    stream: Stream,
    /// Bytes that were read before the protocol was identified as HTTP/2.
    buffered: Buffer,
    budget: Rc<Budget>,
    received: FrameScanner,
    sent: FrameScanner,
    /// `None` for member connections.
    filter: Option<PathFilter>,
    /// The type of the first frame received.
    first_frame_type: Option<u8>,
    /// `None` for member connections.
    trailers: Option<Rc<TrailerCounts>>,
    /// The timer and deadline of the lingering close. Set once the write side is shut down.
    linger: Option<(Timer, Instant)>,
}

impl Http2Transport {
    pub(in crate::proxy) fn for_client(
        transport: Transport,
        budget: &Rc<Budget>,
        trailers: &Rc<TrailerCounts>,
    ) -> Self {
        Self::new(transport, budget, Some(Rc::clone(trailers)))
    }

    pub(super) fn for_member(transport: Transport, budget: &Rc<Budget>) -> Self {
        Self::new(transport, budget, None)
    }

    fn new(transport: Transport, budget: &Rc<Budget>, trailers: Option<Rc<TrailerCounts>>) -> Self {
        let is_client = trailers.is_some();
        let (stream, buffered) = transport.into_parts();
        let scanner =
            |has_preface: bool| FrameScanner::after_preface(if has_preface { PREFACE.len() } else { 0 });
        let received = scanner(is_client);
        let sent = scanner(!is_client);
        Self {
            stream,
            buffered,
            budget: Rc::clone(budget),
            received,
            sent,
            filter: is_client.then(|| PathFilter::after_preface(PREFACE.len())),
            first_frame_type: None,
            trailers,
            linger: None,
        }
    }

    /// Whether `bytes` start with the HTTP/2 preface (RFC 9113 §3.4). `None` if more bytes are needed.
    pub(in crate::proxy) fn starts_with_preface(bytes: &[u8]) -> Option<bool> {
        // The first line rules out HTTP/1.1, and `h2` checks the rest.
        let first_line = &PREFACE[..b"PRI * HTTP/2.0".len()];
        match bytes.len() < first_line.len() {
            true if first_line.starts_with(bytes) => None,
            _ => Some(bytes.starts_with(first_line)),
        }
    }

    /// Feeds received frames to the budget and the trailer counts. Fails if the first frame is not SETTINGS
    /// (RFC 9113 §3.4), which `h2` does not check.
    fn count_received(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.received.scan(bytes, |piece| {
            if let FramePart::Head(frame) = piece {
                self.first_frame_type.get_or_insert(frame.kind);
                self.budget.record_received(frame);
            }
            if let Some(trailers) = &self.trailers {
                trailers.observe(piece);
            }
        });
        match self.first_frame_type {
            None | Some(SETTINGS) => Ok(()),
            Some(_) => Err(invalid_data("the first HTTP/2 frame is not SETTINGS")),
        }
    }

    fn poll_unfiltered(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.budget.is_exhausted() {
            // No waker is needed: the polling task checks the budget and closes the connection.
            return Poll::Pending;
        }
        let start = buf.filled().len();
        if self.buffered.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            let bytes = self.buffered.bytes().len().min(buf.remaining());
            buf.put_slice(&self.buffered.bytes()[..bytes]);
            self.buffered.consume(bytes);
            self.buffered.release_if_empty();
        }
        Poll::Ready(self.count_received(&buf.filled()[start..]))
    }

    fn count_sent(&mut self, slices: &[IoSlice<'_>], mut bytes: usize) {
        for piece in slices {
            let part = &piece[..piece.len().min(bytes)];
            self.sent.scan(part, |piece| {
                if let FramePart::Head(frame) = piece {
                    self.budget.record_sent(frame);
                }
            });
            bytes -= part.len();
        }
    }
}

impl AsyncRead for Http2Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buffer.filled().len();
        while !this.filter.as_mut().is_some_and(|filter| filter.read(buffer)) {
            ready!(this.poll_unfiltered(cx, buffer))?;
            let read = &buffer.filled()[start..];
            if read.is_empty() || this.filter.as_mut().is_none_or(|filter| filter.feed(read)) {
                break;
            }
            buffer.set_filled(start);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Http2Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bytes = ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, slices))?;
        this.count_sent(slices, bytes);
        Poll::Ready(Ok(bytes))
    }

    /// Lets `h2` write a frame's header and payload in one call.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    /// Shuts down the write side, then drains a client's data until EOF or a timeout. Closing with unread
    /// data could make the client lose the end of a response.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let deadline = Instant::now() + LINGER_TIME;
        let (timer, deadline) = this.linger.get_or_insert_with(|| (Timer::new(deadline), deadline));
        let mut scratch = [0; 1_024];
        while this.trailers.is_some() && timer.poll(*deadline, cx).is_pending() {
            let mut buf = ReadBuf::new(&mut scratch);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut buf))?;
            if buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preface_is_detected_by_first_line() {
        assert_eq!(Http2Transport::starts_with_preface(b"PRI * HTTP/2"), None);
        assert_eq!(Http2Transport::starts_with_preface(PREFACE), Some(true));
        for other in ["POST / HTTP/1.1\r\n", "PRI * HTTP/1.1\r\n", "PR / "] {
            assert_eq!(Http2Transport::starts_with_preface(other.as_bytes()), Some(false), "{other}");
        }
    }
}
