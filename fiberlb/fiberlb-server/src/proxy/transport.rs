//! The transport of a client or member connection.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    mem,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{ClientConnection, ServerConfig};
use tokio::{io::AsyncWrite as _, net::TcpStream};

use super::{
    buffer::{Buffer, BufferPool},
    http2::Translated,
    secure::Secure,
    stream::Stream,
};

/// A connection, what has arrived from it, and what is still to be written to it.
#[derive(Debug)]
pub(crate) struct Transport {
    stream: Stream,
    /// What has arrived and was not passed on yet.
    pub(crate) input: Buffer,
    /// The rest of what was to be written at once.
    unsent: Vec<u8>,
    traffic: Traffic,
    /// All that [`take_traffic`](Self::take_traffic) has returned.
    taken: Traffic,
}

/// Bytes that came from a connection, and that went to it.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

impl Traffic {
    pub(crate) fn is_any(self) -> bool {
        self.received > 0 || self.sent > 0
    }
}

impl Transport {
    pub(crate) fn new(stream: TcpStream, buffers: &Rc<BufferPool>) -> Self {
        Self::over(Stream::Plain(stream), buffers)
    }

    /// One stream of a connection that has others as well.
    pub(super) fn translated(stream: impl Translated + 'static, buffers: &Rc<BufferPool>) -> Self {
        Self::over(Stream::Translated(Box::new(stream)), buffers)
    }

    fn over(stream: Stream, buffers: &Rc<BufferPool>) -> Self {
        Self {
            stream,
            input: Buffer::new(buffers),
            unsent: Vec::new(),
            traffic: Traffic::default(),
            taken: Traffic::default(),
        }
    }

    /// The connection, and what has arrived from it, for whoever speaks another protocol.
    pub(super) fn into_parts(self) -> (Stream, Buffer) {
        (self.stream, self.input)
    }

    /// The same connection, of which nothing was used yet, with TLS over it.
    pub(super) fn secured(self, config: &Arc<ServerConfig>, buffers: &Rc<BufferPool>) -> io::Result<Self> {
        let stream = match self.stream {
            Stream::Plain(stream) => Stream::Secure(Box::new(Secure::new(stream, config, buffers)?)),
            other => other,
        };
        Ok(Self { stream, ..self })
    }

    /// A connection to a member with TLS over it, whose handshake has not begun.
    pub(super) fn to_member(stream: TcpStream, session: ClientConnection, buffers: &Rc<BufferPool>) -> Self {
        Self::over(Stream::Secure(Box::new(Secure::to_member(stream, session, buffers))), buffers)
    }

    /// The certificate that the other side has proved to be its own.
    pub(super) fn certificate(&self) -> Option<&[u8]> {
        if let Stream::Secure(stream) = &self.stream { stream.certificate() } else { None }
    }

    /// Waits until both sides have agreed on how they speak.
    pub(super) async fn handshake(&mut self) -> io::Result<()> {
        match &mut self.stream {
            Stream::Plain(_) | Stream::Translated(_) => Ok(()),
            Stream::Secure(stream) => poll_fn(|cx| stream.poll_handshake(cx)).await,
        }
    }

    /// Waits for something to arrive; 0: nothing will any more.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.input.poll_fill(&mut self.stream, cx))?;
        self.traffic.received += bytes as u64;
        Poll::Ready(Ok(bytes))
    }

    /// Writes as much as fits at once. The rest is kept, and goes first with whatever is written next.
    ///
    /// # Errors
    /// Nothing of it was written.
    pub(crate) fn write(&mut self, mut pieces: &mut [IoSlice<'_>]) -> io::Result<()> {
        if self.unsent.is_empty() && !pieces.is_empty() {
            match self.stream.try_write_vectored(pieces) {
                Ok(bytes) => {
                    self.traffic.sent += bytes as u64;
                    IoSlice::advance_slices(&mut pieces, bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        pieces.iter().for_each(|piece| self.unsent.extend_from_slice(piece));
        Ok(())
    }

    /// Answers in place of a member: with `answer`, or with its status and text, as clients of gRPC need them.
    pub(super) fn reply(&mut self, status: u16, text: &str, answer: &[u8]) -> io::Result<()> {
        if let Stream::Translated(stream) = &mut self.stream
            && stream.fail(status, text)?
        {
            return Ok(());
        }
        self.write(&mut [IoSlice::new(answer)])
    }

    /// Writes what was kept, and then some of `data`; says how much of that.
    pub(crate) fn poll_write(&mut self, data: &[u8], cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        while !self.unsent.is_empty() {
            let bytes = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))?;
            self.traffic.sent += bytes as u64;
            self.unsent.drain(..bytes);
            if self.unsent.is_empty() {
                self.unsent = Vec::new();
            }
        }
        if data.is_empty() {
            return Pin::new(&mut self.stream).poll_flush(cx).map_ok(|()| 0);
        }
        let bytes = ready!(Pin::new(&mut self.stream).poll_write(cx, data))?;
        self.traffic.sent += bytes as u64;
        Poll::Ready(Ok(bytes))
    }

    /// Writes what was kept, and then says that nothing more comes. What the other side sends still arrives.
    pub(crate) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write(&[], cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    /// Whether all that was written has gone.
    pub(crate) fn is_sent(&self) -> bool {
        self.unsent.is_empty() && self.stream.is_flushed()
    }

    /// Whether nothing has come from a connection that has nothing to say. If nothing is known of any news, it asks nobody.
    pub(crate) fn is_silent(&self) -> bool {
        self.input.is_empty() && self.stream.is_silent()
    }

    /// Has the connection end in an error on the other side, where a plain end would be taken for that of a whole message.
    pub(crate) fn break_off(&self) {
        if let Err(error) = self.stream.break_off() {
            tracing::debug!(%error, "a connection ends as if all were well");
        }
    }

    /// Whether both sides have agreed on HTTP/2 when they met.
    pub(super) fn is_http2(&self) -> bool {
        matches!(&self.stream, Stream::Secure(stream) if stream.is_http2())
    }

    /// Whether the connection belongs to others as well, and is not for whoever had this to keep.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self.stream, Stream::Translated(_))
    }

    /// Whether the other side waits for a last word, without which it takes the end for an error.
    pub(crate) fn owes_last_word(&self) -> bool {
        self.stream.owes_last_word()
    }

    /// What has passed since the last call.
    pub(crate) fn take_traffic(&mut self) -> Traffic {
        self.taken = self.total_traffic();
        mem::take(&mut self.traffic)
    }

    /// What has passed since the connection began.
    pub(crate) fn total_traffic(&self) -> Traffic {
        Traffic {
            received: self.taken.received + self.traffic.received,
            sent: self.taken.sent + self.traffic.sent,
        }
    }

    /// What has passed since [`take_traffic`](Self::take_traffic).
    pub(crate) fn traffic(&self) -> Traffic {
        self.traffic
    }
}
