//! A TLS connection to a client or a member.
//!
//! To the rest of the proxy it behaves like a TCP socket: a completed write has reached the kernel, and an
//! idle connection holds only rustls's few KiB of buffers. A head and the body data after it are encrypted
//! together, into as few records as possible, and sent with one system call.
//!
//! # Invariants
//! - A read never waits for the socket while data is buffered. Plaintext is read first, then buffered
//!   ciphertext, then the socket.
//! - Before waiting for the peer, pending ciphertext is flushed as far as the socket accepts it.

use std::{
    cell::Cell,
    io::{self, IoSlice, Read as _, Write},
    mem,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{ClientConnection, Connection, ProtocolVersion, ServerConfig, ServerConnection};
use tokio::{
    io::{AsyncWrite as _, ReadBuf},
    net::TcpStream,
};

use super::buffer::{Buffer, BufferPool};

/// The maximum data encrypted per write: two records. A client that reads less than this within its timeout
/// is disconnected.
const WRITE_BYTES_MAX: usize = 32 << 10;

#[derive(Debug)]
pub(super) struct TlsStream {
    socket: TcpStream,
    session: Connection,
    /// Received data that has not been decrypted yet.
    ciphertext: Buffer,
    /// The number of bytes of the pending [`poll_write`](Self::poll_write) that are encrypted but not yet
    /// flushed.
    unflushed_bytes: usize,
    is_aborted: Cell<bool>,
    is_shut_down: bool,
}

/// Adapts a socket's non-blocking writes to `io::Write`.
struct NonBlockingWriter<'a>(&'a TcpStream);

impl Write for NonBlockingWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.try_write(data)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl TlsStream {
    /// Wraps a client connection, before the handshake.
    pub(super) fn new(
        socket: TcpStream,
        config: &Arc<ServerConfig>,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<Self> {
        let session = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        Ok(Self::with_session(socket, session.into(), buffers))
    }

    /// Wraps a member connection, before the handshake.
    pub(super) fn for_member(socket: TcpStream, session: ClientConnection, buffers: &Rc<BufferPool>) -> Self {
        Self::with_session(socket, session.into(), buffers)
    }

    fn with_session(socket: TcpStream, session: Connection, buffers: &Rc<BufferPool>) -> Self {
        let ciphertext = Buffer::new(buffers);
        Self {
            socket,
            session,
            ciphertext,
            unflushed_bytes: 0,
            is_aborted: Cell::default(),
            is_shut_down: false,
        }
    }

    /// Drives the handshake to completion.
    pub(super) fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.is_handshaking() {
            if !ready!(self.poll_read_tls(cx))? {
                let awaits_client_hello = matches!(self.session, Connection::Server(_))
                    && self.session.protocol_version().is_none();
                let kind = if awaits_client_hello {
                    io::ErrorKind::NotConnected
                } else {
                    io::ErrorKind::UnexpectedEof
                };
                return Poll::Ready(Err(kind.into()));
            }
        }
        // TLS 1.3 session tickets can be sent with the first response, but a TLS 1.2 client waits for the
        // server's Finished message.
        if self.session.protocol_version() == Some(ProtocolVersion::TLSv1_2) {
            ready!(self.poll_flush(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads and processes more TLS records. Returns false at EOF, or if the session accepts no more data.
    fn poll_read_tls(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.ciphertext.is_empty() {
            match self.ciphertext.poll_fill(&mut self.socket, cx) {
                // EOF must also be passed to the session, as an empty read.
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    // The peer may be waiting for pending output.
                    if let Poll::Ready(Err(error)) = self.poll_flush(cx) {
                        return Poll::Ready(Err(error));
                    }
                    return Poll::Pending;
                }
            }
        }
        let consumed = self.session.read_tls(&mut self.ciphertext.bytes())?;
        self.ciphertext.consume(consumed);
        // Do not hold a read buffer during a long download.
        self.ciphertext.release_if_empty();
        if let Err(error) = self.session.process_new_packets() {
            // Try to send the TLS alert.
            drop(self.try_flush());
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
        }
        Poll::Ready(Ok(consumed > 0))
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.session.reader().read(buf.initialize_unfilled()) {
                Ok(bytes) => {
                    buf.advance(bytes);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
            // After EOF, the next read reports whether the peer sent `close_notify`.
            ready!(self.poll_read_tls(cx))?;
        }
    }

    /// Writes pending ciphertext until the socket would block.
    fn try_flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut NonBlockingWriter(&self.socket))?;
        }
        Ok(())
    }

    pub(super) fn try_write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let consumed = self.session.writer().write_vectored(slices)?;
        match self.try_flush() {
            // Encrypted data counts as written even if the socket would block.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(consumed),
        }
    }

    /// Encrypts some of `data`, and completes once it is flushed. After `Pending`, the caller must pass the
    /// same data again.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if self.unflushed_bytes == 0 {
            ready!(self.poll_flush(cx))?;
            self.unflushed_bytes = self.session.writer().write(&data[..data.len().min(WRITE_BYTES_MAX)])?;
        }
        ready!(self.poll_flush(cx))?;
        Poll::Ready(Ok(mem::take(&mut self.unflushed_bytes).min(data.len())))
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.try_flush() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.socket.poll_write_ready(cx))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    /// Sends `close_notify` and shuts down the write side.
    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !mem::replace(&mut self.is_shut_down, true) {
            self.session.send_close_notify();
        }
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }

    /// Whether ALPN selected HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        self.session.alpn_protocol() == Some(b"h2")
    }

    /// The peer's end-entity certificate.
    pub(super) fn peer_certificate(&self) -> Option<&[u8]> {
        self.session.peer_certificates()?.first().map(|certificate| &certificate[..])
    }

    /// Whether a member has sent nothing since its last response. Always false for a client, which still
    /// replies to `close_notify`.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.session, Connection::Client(_))
            && self.ciphertext.is_empty()
            && self.session.wants_read()
            && self.socket.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub(super) fn is_flushed(&self) -> bool {
        !self.session.wants_write()
    }

    pub(super) fn abort(&self) -> io::Result<()> {
        self.is_aborted.set(true);
        self.socket.set_zero_linger()
    }

    pub(super) fn needs_close_notify(&self) -> bool {
        !self.is_shut_down && !self.is_aborted.get() && !self.session.is_handshaking()
    }
}
