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
    Budget, Trailers,
    frames::{Frames, Piece, SETTINGS},
    invalid,
    path_filter::PathFilter,
};
use crate::proxy::{buffer::Buffer, stream::Stream, timer::Timer, transport::Transport};

/// What a client says before its first frame, by which it is known.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long a client may take to end its side.
const LINGER_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(in crate::proxy) struct Wire {
    stream: Stream,
    /// What was read before anybody knew that it is HTTP/2.
    begun: Buffer,
    budget: Rc<Budget>,
    received: Frames,
    sent: Frames,
    /// Only for clients.
    filter: Option<PathFilter>,
    /// The type of the first frame that has come.
    first: Option<u8>,
    /// They are there if the other side is a client.
    trailers: Option<Rc<Trailers>>,
    /// When nobody waits for the other side any more. It is there from our last word on.
    ending: Option<(Timer, Instant)>,
}

impl Wire {
    /// The connection of a client.
    pub(in crate::proxy) fn of_client(line: Transport, budget: &Rc<Budget>, trailers: &Rc<Trailers>) -> Self {
        Self::new(line, budget, Some(Rc::clone(trailers)))
    }

    /// A connection to a member.
    pub(super) fn to_member(line: Transport, budget: &Rc<Budget>) -> Self {
        Self::new(line, budget, None)
    }

    fn new(line: Transport, budget: &Rc<Budget>, trailers: Option<Rc<Trailers>>) -> Self {
        let is_served = trailers.is_some();
        let (stream, begun) = line.into_parts();
        let preface = |is_there: bool| Frames::behind(if is_there { PREFACE.len() } else { 0 });
        let (received, sent) = (preface(is_served), preface(!is_served));
        Self {
            stream,
            begun,
            budget: Rc::clone(budget),
            received,
            sent,
            filter: is_served.then(|| PathFilter::after_preface(PREFACE.len())),
            first: None,
            trailers,
            ending: None,
        }
    }

    /// Whether these bytes begin a connection of HTTP/2 (RFC 9113 §3.4); `None` if there are too few to say.
    pub(in crate::proxy) fn is_begun_by(bytes: &[u8]) -> Option<bool> {
        // The rest is for the library to compare. No request of HTTP/1.1 begins like this.
        let first = &PREFACE[..b"PRI * HTTP/2.0".len()];
        match bytes.len() < first.len() {
            true if first.starts_with(bytes) => None,
            _ => Some(bytes.starts_with(first)),
        }
    }

    /// # Errors
    /// If the other side has not begun with its settings (RFC 9113 §3.4). The library would let that pass.
    fn count_received(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.received.follow(bytes, |piece| {
            if let Piece::Head(frame) = piece {
                self.first.get_or_insert(frame.kind);
                self.budget.received(frame);
            }
            if let Some(trailers) = &self.trailers {
                trailers.follow(piece);
            }
        });
        match self.first {
            None | Some(SETTINGS) => Ok(()),
            Some(_) => Err(invalid("the first frame of HTTP/2 is not SETTINGS")),
        }
    }

    fn poll_unfiltered(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.budget.is_spent() {
            // Whoever polls looks at that, and ends the connection.
            return Poll::Pending;
        }
        let before = room.filled().len();
        if self.begun.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, room))?;
        } else {
            let bytes = self.begun.bytes().len().min(room.remaining());
            room.put_slice(&self.begun.bytes()[..bytes]);
            self.begun.consume(bytes);
            self.begun.rest();
        }
        Poll::Ready(self.count_received(&room.filled()[before..]))
    }

    fn count_sent(&mut self, pieces: &[IoSlice<'_>], mut bytes: usize) {
        for piece in pieces {
            let part = &piece[..piece.len().min(bytes)];
            self.sent.follow(part, |piece| {
                if let Piece::Head(frame) = piece {
                    self.budget.sent(frame);
                }
            });
            bytes -= part.len();
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        while !this.filter.as_mut().is_some_and(|filter| filter.read(buffer)) {
            ready!(this.poll_unfiltered(cx, buffer))?;
            let read = &buffer.filled()[before..];
            if read.is_empty() || this.filter.as_mut().is_none_or(|filter| filter.passes(read)) {
                break;
            }
            buffer.set_filled(before);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bytes = ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, pieces))?;
        this.count_sent(pieces, bytes);
        Poll::Ready(Ok(bytes))
    }

    /// So that a frame goes with its head.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    /// Ends when the client has ended as well, or does not do so in time. If we closed the socket while something is still coming, it could lose
    /// the end of an answer.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ending.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let until = Instant::now() + LINGER_TIME;
        let (alarm, until) = this.ending.get_or_insert_with(|| (Timer::new(until), until));
        let mut ignored = [0; 1_024];
        while this.trailers.is_some() && alarm.poll(*until, cx).is_pending() {
            let mut room = ReadBuf::new(&mut ignored);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut room))?;
            if room.filled().is_empty() {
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
    fn http2_is_known_by_its_first_line() {
        assert_eq!(Wire::is_begun_by(b"PRI * HTTP/2"), None);
        assert_eq!(Wire::is_begun_by(PREFACE), Some(true));
        for other in ["POST / HTTP/1.1\r\n", "PRI * HTTP/1.1\r\n", "PR / "] {
            assert_eq!(Wire::is_begun_by(other.as_bytes()), Some(false), "{other}");
        }
    }
}
