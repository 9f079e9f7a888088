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
    http2::StreamAdapter,
    stream::Stream,
    tls_stream::TlsStream,
};

/// A connection with its input and output buffers.
#[derive(Debug)]
pub(crate) struct Transport {
    stream: Stream,
    /// Received data that has not been forwarded yet.
    pub(crate) input: Buffer,
    /// The data that [`write`](Self::write) could not send immediately.
    unsent: Vec<u8>,
    traffic: Traffic,
    /// The sum of all that [`take_traffic`](Self::take_traffic) has returned.
    reported_traffic: Traffic,
}

/// The bytes received and sent on a connection.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

impl Traffic {
    pub(crate) fn is_nonzero(self) -> bool {
        self.received > 0 || self.sent > 0
    }
}

impl Transport {
    pub(crate) fn new(stream: TcpStream, buffers: &Rc<BufferPool>) -> Self {
        Self::from_stream(Stream::Plain(stream), buffers)
    }

    /// Wraps one stream of an HTTP/2 connection, or another adapter that carries one request.
    pub(super) fn from_http2(stream: impl StreamAdapter + 'static, buffers: &Rc<BufferPool>) -> Self {
        Self::from_stream(Stream::Http2(Box::new(stream)), buffers)
    }

    fn from_stream(stream: Stream, buffers: &Rc<BufferPool>) -> Self {
        Self {
            stream,
            input: Buffer::new(buffers),
            unsent: Vec::new(),
            traffic: Traffic::default(),
            reported_traffic: Traffic::default(),
        }
    }

    /// Returns the stream and its buffered input, for use by another protocol.
    pub(super) fn into_parts(self) -> (Stream, Buffer) {
        (self.stream, self.input)
    }

    /// Adds server-side TLS to a connection that has not been read or written yet.
    pub(super) fn into_tls(self, config: &Arc<ServerConfig>, buffers: &Rc<BufferPool>) -> io::Result<Self> {
        let stream = match self.stream {
            Stream::Plain(stream) => Stream::Tls(Box::new(TlsStream::new(stream, config, buffers)?)),
            other => other,
        };
        Ok(Self { stream, ..self })
    }

    /// Creates a TLS transport to a member, before the handshake.
    pub(super) fn tls_to_member(
        stream: TcpStream,
        session: ClientConnection,
        buffers: &Rc<BufferPool>,
    ) -> Self {
        let tls = TlsStream::for_member(stream, session, buffers);
        Self::from_stream(Stream::Tls(Box::new(tls)), buffers)
    }

    /// The peer's end-entity certificate.
    pub(super) fn peer_certificate(&self) -> Option<&[u8]> {
        if let Stream::Tls(stream) = &self.stream { stream.peer_certificate() } else { None }
    }

    /// Completes the TLS handshake, if the transport uses TLS.
    pub(super) async fn handshake(&mut self) -> io::Result<()> {
        match &mut self.stream {
            Stream::Plain(_) | Stream::Http2(_) => Ok(()),
            Stream::Tls(stream) => poll_fn(|cx| stream.poll_handshake(cx)).await,
        }
    }

    /// Reads into `input` and returns the number of bytes, or 0 at EOF.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.input.poll_fill(&mut self.stream, cx))?;
        self.traffic.received += bytes as u64;
        Poll::Ready(Ok(bytes))
    }

    /// Writes as much as possible without waiting, and buffers the rest for the next write. An error means
    /// that nothing was written.
    pub(crate) fn write(&mut self, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        if self.unsent.is_empty() && !slices.is_empty() {
            match self.stream.try_write_vectored(slices) {
                Ok(bytes) => {
                    self.traffic.sent += bytes as u64;
                    IoSlice::advance_slices(&mut slices, bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        slices.iter().for_each(|slice| self.unsent.extend_from_slice(slice));
        Ok(())
    }

    /// Sends a locally generated `response`. A gRPC client gets `status` and `text` as a gRPC error instead.
    pub(super) fn reply(&mut self, status: u16, text: &str, response: &[u8]) -> io::Result<()> {
        if let Stream::Http2(stream) = &mut self.stream
            && stream.try_send_error(status, text)?
        {
            return Ok(());
        }
        self.write(&mut [IoSlice::new(response)])
    }

    /// Writes the buffered output and then some of `data`. Returns the number of bytes written from `data`.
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

    /// Flushes and shuts down the write side. Reading remains possible.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write(&[], cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    /// Whether no written data is still buffered.
    pub(crate) fn is_flushed(&self) -> bool {
        self.unsent.is_empty() && self.stream.is_flushed()
    }

    /// Whether the connection is open and has no unread data. This needs no system call unless the socket is
    /// marked readable.
    pub(crate) fn is_idle(&self) -> bool {
        self.input.is_empty() && self.stream.is_idle()
    }

    /// Makes the connection end with a reset, for cases where a clean close would look like the end of a
    /// complete message.
    pub(crate) fn abort(&self) {
        if let Err(error) = self.stream.abort() {
            tracing::debug!(%error, "could not set SO_LINGER; the connection will close without a reset");
        }
    }

    /// Whether ALPN selected HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        matches!(&self.stream, Stream::Tls(stream) if stream.is_http2())
    }

    /// Whether this is one stream of an HTTP/2 connection, which cannot be reused for another request.
    pub(super) fn is_multiplexed(&self) -> bool {
        matches!(self.stream, Stream::Http2(_))
    }

    /// Whether a TLS `close_notify` is still required for a clean close.
    pub(crate) fn needs_close_notify(&self) -> bool {
        self.stream.needs_close_notify()
    }

    /// Returns the traffic since the last call.
    pub(crate) fn take_traffic(&mut self) -> Traffic {
        self.reported_traffic = self.total_traffic();
        mem::take(&mut self.traffic)
    }

    /// The traffic since the connection was opened.
    pub(crate) fn total_traffic(&self) -> Traffic {
        Traffic {
            received: self.reported_traffic.received + self.traffic.received,
            sent: self.reported_traffic.sent + self.traffic.sent,
        }
    }

    /// The traffic since the last [`take_traffic`](Self::take_traffic).
    pub(crate) fn traffic(&self) -> Traffic {
        self.traffic
    }
}
